#!/usr/bin/env python3
"""Measures the CPU time of five nodes for one member of a small and a large set, beside a get and a
put of a plain key, and of three nodes for listing a set that has had many more members. Then kills a
node again and again while it adds to a counter."""

from __future__ import annotations

import argparse
import json
import random
import signal
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import Cluster, await_that, cluster, free_address

KEY = "followers"
SMALL = 100
RUNS = 5
# A run changes so few members at a time that the small set stays small.
ROUNDS = 20
MEMBERS_OF_A_ROUND = 20
LISTINGS = 20
PARTS = ["members", "listings", "crashes"]


class Door:
    """One HTTP connection to the keyspace `default`."""

    def __init__(self, address: str) -> None:
        self.connection = HTTPConnection(address)
        self.context = ""

    def send(self, method: str, path: str, body: str = "", context: str = "") -> bytes:
        headers = {"dynamokv-context": context} if context else {}
        url = f"/v1/keyspaces/default/{path}"
        self.connection.request(method, url, body.encode(), headers)

        response = self.connection.getresponse()
        answer = response.read()
        assert response.status < 300, answer
        self.context = response.getheader("dynamokv-context", "")
        return answer

    def json(self, method: str, path: str) -> Any:
        return json.loads(self.send(method, path))


def cpu_seconds(nodes: Cluster) -> float:
    # This is the clock that `clock_getcpuclockid` returns on Linux.
    return sum(time.clock_gettime(~node.pid << 3 | 2) for node in nodes.nodes)


def change(door: Door, op: str, key: str, members: list[str]) -> None:
    for first in range(0, len(members), 1_000):
        elements = [{"name": member} for member in members[first : first + 1_000]]
        request = {"op": op, "type": "set", "key": key, "elements": elements}
        door.send("POST", "crdts?timeout_ms=60000", json.dumps(request))


def fill(door: Door, key: str, size: int) -> None:
    change(door, "put", key, [f"user-{number}" for number in range(size)])

    # Under the same key, the plain value has the same owners.
    door.send("PUT", f"keys/{key}", "value")


def run(nodes: Cluster, door: Door, key: str, size: int) -> dict[str, float]:
    """Returns the microseconds of CPU time for each kind of request."""

    def get_and_put(_: str) -> None:
        door.send("GET", f"keys/{key}")
        door.send("PUT", f"keys/{key}", "value", door.context)

    def of_member(method: str) -> Callable[[str], object]:
        return lambda member: door.send(method, f"sets/{key}?member={member}")

    requests = {
        "get and put": get_and_put,
        "test, present": of_member("GET"),
        "remove": of_member("DELETE"),
        "test, absent": of_member("GET"),
        "add": of_member("PUT"),
    }
    seconds: dict[str, float] = defaultdict(float)
    for _ in range(ROUNDS):
        numbers = random.sample(range(size), MEMBERS_OF_A_ROUND)
        for name, request in requests.items():
            before = cpu_seconds(nodes)
            for number in numbers:
                request(f"user-{number}")
            seconds[name] += cpu_seconds(nodes) - before

    count = ROUNDS * MEMBERS_OF_A_ROUND
    return {name: spent / count * 1e6 for name, spent in seconds.items()}


def sets(nodes: Cluster, http: list[str], members: int) -> None:
    cases: list[tuple[str, str, str, int]] = []
    for size in (SMALL, members):
        key = f"{KEY}-{size}"
        copies = nodes.json(f"locate {key}")["copies"]
        owners = {copy["name"] for copy in copies if copy["role"] == "owner"}
        by_role = {f"n{at + 1}" in owners: address for at, address in enumerate(http)}
        fill(Door(by_role[True]), key, size)
        cases.append((f"{size:,}, at an owner", by_role[True], key, size))
        cases.append((f"{size:,}, at another node", by_role[False], key, size))

    runs: dict[str, list[dict[str, float]]] = defaultdict(list)
    for _ in range(RUNS):
        for title, address, key, size in cases:
            runs[title].append(run(nodes, Door(address), key, size))

    for title, results in runs.items():
        cells = [
            f"{name} {statistics.median(result[name] for result in results):.0f} µs"
            for name in results[0]
        ]
        print(f"{title}: {'; '.join(cells)}", flush=True)


def listing_ms(nodes: Cluster, door: Door, key: str, size: int, times: int) -> float:
    """Returns the CPU time for listing all pages of a set once."""
    before = cpu_seconds(nodes)
    for _ in range(times):
        pages = [door.json("GET", f"sets/{key}")]
        while cursor := pages[-1].get("cursor"):
            pages.append(door.json("GET", f"sets/{key}?cursor={cursor}"))
        assert sum(len(page["elements"]) for page in pages) == size
    return (cpu_seconds(nodes) - before) / times * 1e3


def compare_listings(nodes: Cluster, door: Door, size: int, when: str) -> None:
    def cost(age: str, times: int = LISTINGS) -> float:
        return listing_ms(nodes, door, f"{age}-{size}", size, times)

    first = f"{cost('young', 1):.1f} and {cost('old', 1):.1f} ms"
    runs = [(cost("young"), cost("old")) for _ in range(RUNS)]
    young, old = map(statistics.median, zip(*runs))
    print(
        f"{size:,} members, {when}: {young:.1f} ms without removals, {old:.1f} ms with them, "
        f"ratio {old / young:.2f}; the first listings {first}",
        flush=True,
    )


def listings(nodes: Cluster, http: str, sizes: list[int], removals: int) -> None:
    door = Door(http)
    for size in sizes:
        names = [random.randbytes(16).hex() for _ in range(size + removals)]
        change(door, "put", f"young-{size}", names[:size])
        change(door, "put", f"old-{size}", names)
        change(door, "remove", f"old-{size}", names[size:])
    for size in sizes:
        compare_listings(nodes, door, size, "at once")

    for index in range(len(nodes.nodes)):
        nodes.stop(index, signal.SIGTERM)
        nodes.restart(index)
        await_that("the node is back", lambda: nodes.is_formed() and nodes.is_live())
    for size in sizes:
        compare_listings(nodes, Door(http), size, "after a restart")


def crashes(node: Cluster, http: str, count: int) -> None:
    for _ in range(count):
        Door(http).send("POST", "counters/likes?add=1000")
        node.stop(0)
        node.restart(0)
        await_that("the node is back", lambda: node.answers(node.addresses[0]))

    door = Door(http)
    number = door.json("POST", "counters/likes?add=1")["number"]
    assert int(number) == count * 1_000 + 1, number
    print(f"after {count} crashes the counter is {number}")

    door.send("DELETE", "counters/likes")
    door.send("POST", "counters/likes?add=1")
    assert door.json("GET", "counters/likes")["number"] == "1"
    print(node.run("keyspace show default").decode())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--engine", default="log")
    parser.add_argument("--members", type=int, default=1_000_000)
    parser.add_argument("--crashes", type=int, default=300)
    parser.add_argument("--listed", type=int, nargs="+", default=[300, 800, 10_000])
    parser.add_argument("--removals", type=int, default=30_000)
    parser.add_argument("--only", choices=PARTS, nargs="+", default=PARTS)
    args = parser.parse_args()

    options = f"--engine {args.engine}"
    http = [free_address() for _ in range(5)]
    with tempfile.TemporaryDirectory() as work:
        if "members" in args.only:
            with cluster(args.program, Path(work, "five"), 5, options, http) as nodes:
                sets(nodes, http, args.members)
        if "listings" in args.only:
            with cluster(args.program, Path(work, "three"), 3, options, http) as nodes:
                listings(nodes, http[0], args.listed, args.removals)
        if "crashes" in args.only:
            with cluster(args.program, Path(work, "one"), 1, options, http) as node:
                crashes(node, http[0], args.crashes)


if __name__ == "__main__":
    main()
