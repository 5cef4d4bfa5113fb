#!/usr/bin/env python3
"""Measures the CPU time of five nodes for one member of a small and a large set, beside a get and a
put of a plain key. Then kills a node again and again while it adds to a counter."""

from __future__ import annotations

import argparse
import json
import random
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).parent.parent / "tests"))
from processes import Cluster, await_that, cluster, free_address

KEY = "followers"
SMALL = 100
RUNS = 5
# A run changes so few members at a time that the small set stays small.
ROUNDS = 20
MEMBERS_OF_A_ROUND = 20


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


def fill(door: Door, key: str, size: int) -> None:
    for first in range(0, size, 1_000):
        numbers = range(first, min(first + 1_000, size))
        elements = [{"name": f"user-{number}"} for number in numbers]
        request = {"op": "put", "type": "set", "key": key, "elements": elements}
        door.send("POST", "crdts?timeout_ms=60000", json.dumps(request))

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
    args = parser.parse_args()

    options = f"--engine {args.engine}"
    http = [free_address() for _ in range(5)]
    with tempfile.TemporaryDirectory() as work:
        with cluster(args.program, Path(work, "five"), 5, options, http) as nodes:
            sets(nodes, http, args.members)
        with cluster(args.program, Path(work, "one"), 1, options, http) as node:
            crashes(node, http[0], args.crashes)


if __name__ == "__main__":
    main()
