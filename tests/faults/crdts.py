#!/usr/bin/env python3
"""Changes counters, sets and maps through each of five nodes, under partitions and kill -9.

At the end each element must be what its calls leave. A remove or put must have replaced an earlier
write if both were strict. It cannot have replaced a later one, or one beyond a partition. Where
neither holds, or an outcome is unknown, the oracle allows both results.
"""

import argparse
import math
import random
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from threading import Lock
from typing import NamedTuple

import dynamokv as kv
from failures import ZONES

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.network import Site, isolate, partitioned, site
from harness.processes import PATIENCE_S, await_that

NODES = range(len(ZONES))
NAMES = {"counter": [""], "set": list("abcd"), "map": ["milk", "eggs", "note", "name"]}
NUMBERS = {"", "milk", "eggs"}
# The n-th addition to an element is ±4^n, so its number tells how often each one counts.
BASE = 4
ADDITIONS_MAX = 30
# The clients move on to new keys, so that later writes do not cover up a mistake.
CALLS_A_KEY = 50
KEYS_AT_ONCE = 8
TIMEOUT_S = 1.0
# A put that has taken longer may have had a second attempt.
HEDGE_AFTER_S = 0.05
# A key remembers so many replaced requests, whose further attempts it drops.
REQUESTS_REMEMBERED = 4


class Element(NamedTuple):
    kind: str
    key: str
    name: str


# This counter gets additions of 1 throughout the run, and is never deleted.
LASTING = Element("counter", "lasting", "")


@dataclass(eq=False)
class Call:
    """An addition of a number, a put of bytes, or with `None` a remove."""

    value: int | bytes | None
    node: int
    is_strict: bool
    began: float
    acknowledged: float = math.inf
    outcome: str = "unknown"

    def is_slow(self) -> bool:
        return self.acknowledged - self.began >= HEDGE_AFTER_S


@dataclass
class Cut:
    side: list[int]
    began: float
    ended: float

    def hides(self, write: Call, call: Call) -> bool:
        is_across = (write.node in self.side) != (call.node in self.side)
        return is_across and self.began < write.began and call.acknowledged < self.ended


class Workload:
    def __init__(self, operations: int, seed: int) -> None:
        self.calls: defaultdict[Element, list[Call]] = defaultdict(list)
        self.left = operations
        self._dice = random.Random(seed)
        self._lock = Lock()

    def run(self, nodes: Site, node: int, is_strict: bool) -> None:
        client = kv.Client([nodes.machines[node].http])
        client = client.with_options(strict=is_strict, timeout=TIMEOUT_S)

        while True:
            with self._lock:
                if self.left <= 0:
                    return
                self.left -= 1
                element = self._draw_element()
                call = Call(
                    self._draw_value(element), node, is_strict, time.monotonic()
                )
                self.calls[element].append(call)

            try:
                send(client, element, call.value)
                call.acknowledged = time.monotonic()
                call.outcome = "acknowledged"
            except kv.NotAppliedError:
                call.outcome = "refused"
            except kv.UnknownOutcomeError:
                pass

    def _draw_element(self) -> Element:
        if self._dice.random() < 0.1:
            return LASTING

        kind = self._dice.choice(list(NAMES))
        number = self.left // CALLS_A_KEY + self._dice.randrange(KEYS_AT_ONCE)
        return Element(kind, f"{kind}-{number}", self._dice.choice(NAMES[kind]))

    def _draw_value(self, element: Element) -> int | bytes | None:
        if element == LASTING:
            return 1

        if element.name not in NUMBERS:
            value = b"" if element.kind == "set" else f"value {self.left}".encode()
            return None if self._dice.random() < 0.35 else value

        earlier = sum(call.value is not None for call in self.calls[element])
        removes = 0.03 if element.kind == "counter" else 0.2
        if earlier == ADDITIONS_MAX or self._dice.random() < removes:
            return None
        return self._dice.choice([1, 1, -1]) * int(BASE**earlier)


def send(client: kv.Client, element: Element, value: int | bytes | None) -> None:
    kind, key, name = element
    if kind == "counter" and isinstance(value, int):
        client.counter(key).add(value)
    elif kind == "counter":
        client.counter(key).delete()
    elif kind == "set" and value is None:
        client.set(key).remove(name)
    elif kind == "set":
        client.set(key).add(name)
    elif value is None:
        client.map(key).remove(name)
    elif isinstance(value, int):
        client.map(key).add(name, value)
    else:
        client.map(key).set(name, value)


def read(client: kv.Client, element: Element) -> int | bytes | None:
    kind, key, name = element
    if kind == "counter":
        return client.counter(key).get()
    if kind == "set":
        return b"" if client.set(key).contains(name) else None

    field = client.map(key).get(name)
    if field is None:
        return None
    return field.number if field.data is None else field.data


@dataclass
class Oracle:
    """Says what the calls of one element leave."""

    calls: list[Call]
    cuts: list[Cut]

    def allows(self, found: int | bytes | None, is_number: bool) -> bool:
        if not is_number:
            return found in self.values()
        if isinstance(found, bytes):
            return False

        rest = found or 0
        for call in self.calls:
            if isinstance(call.value, int):
                times = rest // call.value % BASE
                rest -= times * call.value
                if times not in self.times(call):
                    return False
        return rest == 0

    def is_exact(self, is_number: bool) -> bool:
        """Returns whether it allows only one result."""
        if is_number:
            return all(len(self.times(call)) == 1 for call in self.calls if call.value)
        return len(self.values()) == 1

    def times(self, addition: Call) -> set[int]:
        if self._is_gone(addition):
            return {0}
        return {1} if self._lasts(addition) else {0, 1}

    def values(self) -> set[int | bytes | None]:
        puts = [call for call in self.calls if call.value is not None]
        lasting = [put.began for put in puts if self._lasts(put)]
        last = max(lasting, default=-math.inf)

        # All nodes have the clock of this machine, by which the last put wins.
        values = {
            put.value
            for put in puts
            if not self._is_gone(put)
            and (put.is_slow() or put.acknowledged + HEDGE_AFTER_S > last)
        }
        return values if lasting else values | {None}

    def _successors(self, write: Call) -> list[Call]:
        """Returns the puts and removes that may have seen a write."""
        return [
            call
            for call in self.calls
            if call is not write
            and not isinstance(call.value, int)
            and call.outcome != "refused"
            and write.began < call.acknowledged
            and not any(cut.hides(write, call) for cut in self.cuts)
        ]

    def _lasts(self, write: Call) -> bool:
        is_removable = any(call.value is None for call in self._successors(write))
        return write.outcome == "acknowledged" and not is_removable

    def _is_gone(self, write: Call) -> bool:
        if write.outcome == "refused":
            return True

        may_be_forgotten = len(self.calls) > REQUESTS_REMEMBERED + 1
        if isinstance(write.value, bytes) and write.is_slow() and may_be_forgotten:
            return False
        return write.is_strict and any(
            call.is_strict
            and call.outcome == "acknowledged"
            and write.acknowledged < call.began
            for call in self._successors(write)
        )


@contextmanager
def cut_off(nodes: Site, side: list[int], cuts: list[Cut]) -> Iterator[None]:
    others = [node for node in NODES if node not in side]
    with partitioned(nodes.machines_of(side), nodes.machines_of(others)):
        began = time.monotonic()
        yield
        cuts.append(Cut(side, began, time.monotonic()))


def run_under_faults(nodes: Site, workload: Workload, seed: int) -> list[Cut]:
    """Runs a strict and a sloppy client at each node, and returns the partitions."""
    dice = random.Random(seed)
    cuts: list[Cut] = []
    kills = 0

    with ThreadPoolExecutor(2 * len(NODES)) as threads, ExitStack() as ending:
        # If a fault cannot be made, the clients must end before the error is seen.
        ending.callback(setattr, workload, "left", 0)
        clients = [
            threads.submit(workload.run, nodes, node, is_strict)
            for node, is_strict in product(NODES, (False, True))
        ]

        def work_for(most_s: float) -> bool:
            done, working = wait(clients, dice.uniform(0.5, most_s))
            for client in done:
                client.result()
            return bool(working)

        while work_for(3):
            with ExitStack() as faults:
                if dice.random() < 0.7:
                    side = dice.sample(NODES, dice.randint(1, 2))
                    faults.enter_context(cut_off(nodes, side, cuts))
                    work_for(8)

                victims = dice.sample(NODES, dice.randint(0, 2))
                kills += len(victims)
                faults.enter_context(nodes.killed(victims))
                work_for(4)

    print(f"{len(cuts)} partitions, {kills} kills")
    return cuts


def await_handoff(nodes: Site) -> None:
    def is_done() -> bool:
        hints = nodes.cluster.json("hints")
        targets = [target for node in hints["nodes"] for target in node["targets"]]
        left = sum(target["objects"] + target["dirty_ranges"] for target in targets)
        return not left and not hints["unreachable"]

    nodes.await_health()
    await_that("all hints are delivered", is_done)


def check(client: kv.Client, workload: Workload, cuts: list[Cut]) -> list[str]:
    """Returns what differs from the oracle."""
    findings = []

    outcomes = Counter(call.outcome for call in workload.calls.pop(LASTING, []))
    total = client.counter(LASTING.key).get()
    print(f"the lasting counter is {total} after {dict(outcomes)}")
    if not 0 <= total - outcomes["acknowledged"] <= outcomes["unknown"]:
        findings.append("the lasting counter is wrong")

    exact = 0
    for element, calls in workload.calls.items():
        oracle = Oracle(calls, cuts)
        is_number = element.name in NUMBERS
        exact += oracle.is_exact(is_number)

        found = read(client, element)
        if not oracle.allows(found, is_number):
            findings.append(
                "\n  ".join([f"{element} is {found!r} after", *map(str, calls)])
            )

    print(f"{len(workload.calls)} elements, {exact} of them with only one right result")
    return findings


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the program `dynamokv`")
    parser.add_argument("--operations", type=int, default=100_000)
    parser.add_argument(
        "--seed", type=int, default=1, help="repeats the choices, not their moments"
    )
    options = parser.parse_args()
    isolate()

    with site(options.program, ZONES) as nodes:
        workload = Workload(options.operations, options.seed)
        cuts = run_under_faults(nodes, workload, options.seed)
        outcomes = Counter(
            call.outcome for calls in workload.calls.values() for call in calls
        )
        print(f"calls: {dict(outcomes)}")

        await_handoff(nodes)
        client = kv.Client(machine.http for machine in nodes.machines)
        client = client.with_options(r=3, strict=True, timeout=PATIENCE_S)
        findings = check(client, workload, cuts)

    if outcomes["acknowledged"] < options.operations / 2:
        findings.append("fewer than half of the calls were acknowledged")
    if findings:
        raise SystemExit("\n".join(f"FAILED: {finding}" for finding in findings))
    print("passed")


if __name__ == "__main__":
    main()
