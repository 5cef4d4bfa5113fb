#!/usr/bin/env python3
"""Times a join and a leave in seven nodes under load, with all up and with one dead.

The runs alternate, each in a new cluster. The time begins once all nodes have noticed the death,
and ends when the node that leaves has stopped. Ends with an error if a request fails, a write is
lost, the replicas differ after the return of the dead node, or the median takes 1.5 times as long.
"""

import argparse
import random
import sys
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from threading import Event

import dynamokv as kv

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.network import Machine, Site, isolate, site
from harness.processes import PATIENCE_S, Place, await_that

STAYING = range(5)
DEAD = 5
LEAVING = 6
JOINING = 7
NODES = 7
REPLICAS = 3
VALUE_BYTES = 4096
READ_KEYS = 300
IN_FLIGHT_MAX = 200
RATIO_MAX = 1.5


class Load:
    """Puts of new keys and gets of old ones, at a fixed rate. The value of a key is its name."""

    def __init__(self, nodes: Site, rate: float) -> None:
        self._rate = rate
        self._client = kv.Client(each.http for each in nodes.machines_of(STAYING))
        self._all_owners = self._client.with_options(
            r=REPLICAS, w=REPLICAS, strict=True, timeout=PATIENCE_S
        )
        self._old = [f"old{number}" for number in range(READ_KEYS)]
        self._all_owners.batch(kv.ops.put(key, key) for key in self._old)

        self.written = list(self._old)
        self.requests: list[Future[None]] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        stop = Event()
        with ThreadPoolExecutor(IN_FLIGHT_MAX) as threads:
            pacing = threads.submit(self._pace, threads, stop)
            try:
                yield
            finally:
                stop.set()
                pacing.result()

    def _pace(self, threads: ThreadPoolExecutor, stop: Event) -> None:
        due = time.monotonic()
        while not stop.wait(max(due - time.monotonic(), 0)):
            self.requests.append(threads.submit(self._put, f"new{len(self.requests)}"))
            self.requests.append(threads.submit(self._get, random.choice(self._old)))
            due += 2 / self._rate

    def _put(self, key: str) -> None:
        self._client.put(key, key)
        self.written.append(key)

    def _get(self, key: str) -> None:
        if not has_value(self._client.get(key), key):
            raise LookupError(f"{key} was not found")

    def failures(self) -> list[BaseException]:
        return [error for request in self.requests if (error := request.exception())]

    def lost(self) -> list[str]:
        entries = self._all_owners.batch(map(kv.ops.get, self.written))
        found = zip(self.written, entries)
        return [key for key, entry in found if not has_value(entry, key)]


def has_value(entry: kv.Entry, text: str) -> bool:
    return [value.text for value in entry.values] == [text]


def await_ring(nodes: Site, members: int) -> None:
    """Asks one node at a time, since the questions compete with the transfers for the CPU."""
    waiting = [nodes.cluster.addresses[node] for node in (JOINING, *STAYING)]

    def all_have_it() -> bool:
        while waiting:
            ring = nodes.cluster.json(f"ring --node {waiting[-1]}")
            if ring["open"] or len(ring["members"]) != members:
                return False
            waiting.pop()
        return True

    await_that(f"the ring has {members} members", all_have_it)


def join(nodes: Site) -> float:
    """Returns its duration in seconds, as `leave` does."""
    machine = Machine()
    place = Place(machine.grpc, machine.prefix, "--insecure --zone default")

    began = time.monotonic()
    nodes.cluster.add(place, f"--engine log --seed {nodes.cluster.addresses[0]}")
    await_ring(nodes, NODES + 1)
    return time.monotonic() - began


def leave(nodes: Site) -> float:
    process = nodes.cluster.nodes[LEAVING]

    began = time.monotonic()
    nodes.cluster.run(f"leave --yes --node {nodes.cluster.addresses[LEAVING]}")
    await_ring(nodes, NODES)
    await_that("the node that leaves has stopped", lambda: process.poll() is not None)
    return time.monotonic() - began


def await_agreement(nodes: Site, keys: int) -> None:
    """Waits until each key has its copies, and anti-entropy has since found no difference."""
    began = time.monotonic()

    def agree() -> bool:
        waited_ms = 1000 * (time.monotonic() - began)
        reports = nodes.cluster.json("exchanges --all")["nodes"]
        is_equal = all(
            peer["partitions_new"] == peer["partitions_differing"] == 0
            and peer["compared_ms_ago"] < waited_ms
            for report in reports
            for peer in report["peers"]
        )
        copies = sum(report["keys"] for report in reports)
        return is_equal and len(reports) == NODES and copies == REPLICAS * keys

    await_that(f"all replicas of {keys} keys agree", agree)


@dataclass
class Result:
    join_s: float
    leave_s: float
    requests: int


def measure(program: str, records: int, rate: float, dead: list[int]) -> Result:
    with site(program, ["default"] * NODES) as nodes:
        data = f"--records {records} --value {VALUE_BYTES}"
        nodes.cluster.run(f"bench get {data} --warm-up 0 --duration 1")
        load = Load(nodes, rate)
        await_agreement(nodes, records + len(load.written))

        live = set(range(NODES)) - set(dead)
        with load.running():
            with nodes.killed(dead):
                await_that(
                    "all nodes know the live ones",
                    lambda: all(nodes.live_for(node) == live for node in live),
                )
                join_s = join(nodes)
                leave_s = leave(nodes)

            returned = nodes.cluster.addresses[DEAD]
            await_that("the dead node is back", lambda: nodes.cluster.answers(returned))

        if failures := load.failures():
            raise SystemExit(f"FAILED: {len(failures)} requests: {failures[:5]}")
        # Before the reads, whose repairs would hide a difference.
        await_agreement(nodes, records + len(load.written))
        if lost := load.lost():
            raise SystemExit(f"FAILED: {len(lost)} writes are lost: {lost[:5]}")
        return Result(join_s, leave_s, len(load.requests))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the program `dynamokv`")
    parser.add_argument("--runs", type=int, default=5, help="of each case")
    parser.add_argument("--records", type=int, default=100_000, help="of 4 KiB each")
    parser.add_argument("--rate", type=float, default=200, help="requests a second")
    options = parser.parse_args()
    isolate()

    cases = {"all up": [], "one dead": [DEAD]}
    times: dict[str, list[float]] = {name: [] for name in cases}
    for _ in range(options.runs):
        for name, dead in cases.items():
            result = measure(options.program, options.records, options.rate, dead)
            times[name].append(result.join_s + result.leave_s)
            took = f"join {result.join_s:.1f} s, leave {result.leave_s:.1f} s"
            print(f"{name}: {took}; none of {result.requests} requests has failed")

    print("\n| join and leave | median | least | most |")
    print("|---|--:|--:|--:|")
    for name, all_s in times.items():
        cells = [f"{pick:.1f} s" for pick in (median(all_s), min(all_s), max(all_s))]
        print(f"| {name} | {' | '.join(cells)} |")

    ratio = median(times["one dead"]) / median(times["all up"])
    print(f"\nwith one dead it takes {ratio:.2f} times as long")
    if ratio > RATIO_MAX:
        raise SystemExit(f"FAILED: that is more than {RATIO_MAX} times")


if __name__ == "__main__":
    main()
