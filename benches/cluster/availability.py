#!/usr/bin/env python3
"""Measures what applications see of a fault in five nodes with the default settings.

Puts, updates and gets begin at a fixed rate from the moment of the fault: by plain HTTP, plain gRPC
and the three clients, at healthy nodes and through a gateway. Ends with an error if a write is lost
or a request fails, except a get or update on a side that has no copy of its key.
"""

import argparse
import math
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from itertools import count, cycle, islice, product
from pathlib import Path

import dynamokv as kv
from availability_callers import ROOT, Caller, Failed, Grpc, Http, Library, words

sys.path.extend([str(ROOT / "tests"), str(ROOT / "tests/clients")])
from conformance import Driver, driver_commands
from harness.network import (
    GRPC_PORT,
    Machine,
    Site,
    dropped,
    isolate,
    partitioned,
    site,
)
from harness.processes import PATIENCE_S, await_that, running

CALLS = ("put", "update", "get")
NODES = range(5)
THREE = (0, 1, 2)
TWO = (3, 4)
HEALTHY = (0, 1, 2, 3)
SICK = 4
SHARED_KEYS = 300
FIRST_WORD = "first"
# Large enough for puts to fill the write buffer of a node with a slow disk.
PUT_BYTES = 8192
DISK_DELAY = "3s"
SETTLED_S = 5
IN_FLIGHT_MAX = 1000


@dataclass
class Route:
    """A way into the cluster, and the nodes that its caller knows."""

    name: str
    caller: Caller
    nodes: Sequence[int]


@dataclass
class Request:
    route: Route
    call: str
    key: str
    word: str
    due_s: float
    took_s: float = 0.0
    error: str | None = None


class Application:
    """A machine with a gateway and the three clients, which know only the given nodes."""

    def __init__(self, nodes: Site, known: Sequence[int], rust_driver: str) -> None:
        self.machine = Machine()
        self._cluster = nodes.cluster
        self._start_gateway(nodes.machines_of(known))

        commands = driver_commands(Path(nodes.cluster.program))
        python = self._start_driver(commands["asyncio"])
        typescript = self._start_driver(commands["typescript"])
        rust = self._start_driver([rust_driver])

        self.routes: list[Route] = []
        doors = {"nodes": nodes.machines_of(known), "gateway": [self.machine]}
        for door, machines in doors.items():
            http = [machine.http for machine in machines]
            grpc = [machine.grpc for machine in machines]
            callers: dict[str, Caller] = {
                "HTTP": Http(http),
                "gRPC": Grpc(grpc),
                "Python": Library(python, http),
                "TypeScript": Library(typescript, http),
                "Rust": Library(rust, grpc),
            }
            for name, caller in callers.items():
                self.routes.append(Route(f"{name}, {door}", caller, known))

    def _start_gateway(self, seeds: list[Machine]) -> None:
        own = self.machine
        command = [*own.prefix, self._cluster.program, "gateway", "--insecure"]
        command += ["--seeds", ",".join(seed.grpc for seed in seeds)]
        command += ["--http-listen", own.http, "--grpc-listen", own.grpc]
        log = self._cluster.folder / f"gateway-{own.host}.log"
        self._cluster.stack.enter_context(running(command, log))
        await_that("the gateway answers", lambda: self._cluster.answers(own.grpc))

    def _start_driver(self, command: list[str]) -> Driver:
        pipe = subprocess.PIPE
        process = subprocess.Popen(
            [*self.machine.prefix, *command], stdin=pipe, stdout=pipe
        )
        self._cluster.stack.callback(process.kill)
        return Driver(process)


@contextmanager
def frozen(nodes: Site) -> Iterator[None]:
    nodes.cluster.nodes[SICK].send_signal(signal.SIGSTOP)
    yield
    nodes.cluster.nodes[SICK].send_signal(signal.SIGCONT)


@contextmanager
def slow_disk(nodes: Site) -> Iterator[None]:
    calls = "fsync,fdatasync,pwrite64,pwritev"
    command = ["strace", "--follow-forks", f"--attach={nodes.cluster.nodes[SICK].pid}"]
    command += [f"--trace={calls}", f"--inject={calls}:delay_enter={DISK_DELAY}"]
    log = nodes.cluster.folder / "strace.log"
    with running(command, log):
        await_that("strace is attached", lambda: "attached" in log.read_text())
        yield
    if "DELAYED" not in log.read_text():
        raise SystemExit("FAILED: no write was delayed: make more requests")


@dataclass
class Row:
    fault: Callable[[], AbstractContextManager[None]]
    routes: list[Route]


def rows(nodes: Site, rust_driver: str) -> dict[str, Row]:
    of_four = Application(nodes, HEALTHY, rust_driver)
    of_three = Application(nodes, THREE, rust_driver)
    of_two = Application(nodes, TWO, rust_driver)

    larger = [*nodes.machines_of(THREE), of_three.machine]
    smaller = [*nodes.machines_of(TWO), of_two.machine]
    healthy = nodes.machines_of(HEALTHY)
    sick = [nodes.machines[SICK]]
    return {
        "none": Row(nullcontext, of_four.routes),
        "two-dead": Row(lambda: nodes.killed(TWO), of_three.routes),
        "partition": Row(
            lambda: partitioned(larger, smaller), of_three.routes + of_two.routes
        ),
        "frozen": Row(lambda: frozen(nodes), of_four.routes),
        "no-calls-out": Row(lambda: dropped(sick, healthy, GRPC_PORT), of_four.routes),
        "cut-from-two": Row(lambda: partitioned(sick, healthy[:2]), of_four.routes),
        "slow-disk": Row(lambda: slow_disk(nodes), of_four.routes),
    }


class Workload:
    """Each put has a key of its own. Updates and gets share keys that all owners have."""

    def __init__(self, nodes: Site, rate: float) -> None:
        self._rate = rate
        self._numbers = count()
        addresses = [machine.http for machine in nodes.machines]
        self._all_owners = kv.Client(
            addresses, r=3, w=3, strict=True, timeout=PATIENCE_S
        )

        self._shared = [f"shared{number}" for number in range(SHARED_KEYS)]
        self._owners = {key: nodes.owners("default", key) for key in self._shared}
        self._all_owners.batch(kv.ops.put(key, FIRST_WORD) for key in self._shared)

    def run(self, routes: list[Route], total: int) -> list[Request]:
        requests = []
        for turn, (route, call) in enumerate(
            islice(cycle(product(routes, CALLS)), total)
        ):
            word = f"w{next(self._numbers)}"
            key = word if call == "put" else random.choice(self._shared)
            requests.append(Request(route, call, key, word, turn / self._rate))

        began = time.monotonic()
        with ThreadPoolExecutor(IN_FLIGHT_MAX) as threads:
            sent = []
            for request in requests:
                due = began + request.due_s
                time.sleep(max(due - time.monotonic(), 0))
                sent.append(threads.submit(perform, request, due))
            return [future.result() for future in sent]

    def has_no_copy(self, request: Request) -> bool:
        """A stand-in gets a shared key only by an update, which needs a copy on its side."""
        return request.call != "put" and self._owners[request.key].isdisjoint(
            request.route.nodes
        )

    def lost(self, writes: list[Request]) -> list[Request]:
        """Returns the writes that no owner has, after hinted handoff has had its time."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            keys = list({write.key for write in writes})
            entries = self._all_owners.batch(map(kv.ops.get, keys))
            found = {
                key: words(value.text for value in entry.values)
                for key, entry in zip(keys, entries)
            }
            writes = [write for write in writes if write.word not in found[write.key]]
            if not writes or time.monotonic() > deadline:
                return writes
            time.sleep(0.5)


def perform(request: Request, due: float) -> Request:
    caller = request.route.caller
    try:
        if request.call == "put":
            caller.put(request.key, request.word.ljust(PUT_BYTES))
        elif request.call == "update":
            caller.update(request.key, request.word)
        elif FIRST_WORD not in words(caller.get(request.key)):
            raise SystemExit(
                f"FAILED: {request.route.name}: {request.key} was not found"
            )
    except Failed as error:
        request.error = str(error)

    # From when it was due, so that a stall of this script hides no wait.
    request.took_s = time.monotonic() - due
    return request


def p99_ms(requests: list[Request], since_s: float, until_s: float = math.inf) -> float:
    times = sorted(each.took_s for each in requests if since_s <= each.due_s < until_s)
    return 1000 * times[math.ceil(0.99 * len(times)) - 1] if times else math.nan


def print_table(requests: list[Request], no_copy: Callable[[Request], bool]) -> None:
    """The percentiles leave out the requests whose side has no copy."""
    line = "{:20}" + "{:>14}" * 6
    times = [f"p99 ms {sign} {SETTLED_S} s" for sign in "<>"]
    print(line.format("failed", *CALLS, "with no copy", *times))

    for name in [*dict.fromkeys(each.route.name for each in requests), "all"]:
        own = [each for each in requests if name in (each.route.name, "all")]
        made = Counter(each.call for each in own)
        failed = Counter(each.call for each in own if each.error)
        excused = sum(no_copy(each) for each in own if each.error)
        timed = [each for each in own if not no_copy(each)]

        shares = [f"{failed[call]}/{made[call]}" for call in CALLS]
        early = p99_ms(timed, 0, SETTLED_S)
        late = p99_ms(timed, SETTLED_S)
        print(line.format(name, *shares, excused, f"{early:.1f}", f"{late:.1f}"))


@dataclass
class Result:
    failed: int
    lost: int
    p99_ms: float


def measure(nodes: Site, workload: Workload, row: Row, total: int) -> Result:
    # Opens the connections, and lets callers see that the last fault has ended.
    workload.run(row.routes, total // 10)
    with row.fault():
        requests = workload.run(row.routes, total)
    print_table(requests, workload.has_no_copy)

    possible = [each for each in requests if not workload.has_no_copy(each)]
    failed = [each for each in possible if each.error]
    for each in failed[:: len(failed) // 8 + 1]:
        print(f"at {each.due_s:.1f} s, {each.route.name}, {each.call}: {each.error}")

    nodes.await_health()
    writes = [each for each in requests if each.call != "get" and not each.error]
    lost = workload.lost(writes)
    print(f"lost: {len(lost)} of {len(writes)} acknowledged writes")
    return Result(len(failed), len(lost), p99_ms(possible, SETTLED_S))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the program `dynamokv`")
    parser.add_argument("--requests", type=int, default=5000, help="for each fault")
    parser.add_argument("--rate", type=float, default=250, help="requests a second")
    parser.add_argument("--fault", action="append", help="by default all")
    parser.add_argument(
        "--rust-driver",
        default=str(ROOT / "target/debug/examples/conformance-driver"),
        help="by default the one that `make client-drivers` builds",
    )
    options = parser.parse_args()
    isolate()

    results = {}
    with site(options.program, ["default" for _ in NODES]) as nodes:
        faults = rows(nodes, options.rust_driver)
        if unknown := set(options.fault or ()) - set(faults):
            parser.error(f"--fault: {unknown.pop()}, but must be one of {list(faults)}")

        workload = Workload(nodes, options.rate)
        for name in dict.fromkeys(["none", *(options.fault or faults)]):
            print(f"\nfault: {name}")
            results[name] = measure(nodes, workload, faults[name], options.requests)

    print(f"\n| fault | failed | lost | p99 after {SETTLED_S} s | times the usual |")
    print("|---|--:|--:|--:|--:|")
    for name, result in results.items():
        ratio = result.p99_ms / results["none"].p99_ms
        print(
            f"| {name} | {result.failed} | {result.lost} | {result.p99_ms:.1f} ms | {ratio:.1f} |"
        )
    if any(result.failed or result.lost for result in results.values()):
        raise SystemExit("FAILED: requests have failed, or writes are lost")


if __name__ == "__main__":
    main()
