#!/usr/bin/env python3
"""Measures the records and the memory of five nodes, one of them dead, while sessions come and go.

The nodes have the default settings. The sessions are spread over a keyspace with a last writer and
one with siblings, both with `--ttl-max 30s`. Half of them are deleted, the others expire. Ends with
an error if a request fails, the rate is missed, or a figure still grows after minute 8.
"""

import argparse
import json
import math
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import Place, cluster, free_address

NODES = 5
KEYSPACES = {"last-writer": "--last-writer", "siblings": ""}
# The metric of each figure, and its unit.
FIGURES = {
    "records": ("keys", 1),
    "hints": ("hints", 1),
    "engine, MiB": ("storage_memory_bytes", 2**20),
    "resident, MiB": ("memory_resident_bytes", 2**20),
}
VALUE = "x" * 100
BATCH_SESSIONS = 50
DELETED_AFTER_S = 5
LEVEL_FROM_MINUTE = 8
TOLERANCE = 0.05


def call(address: str, path: str, body: str | None = None) -> str:
    with closing(HTTPConnection(address, timeout=60)) as link:
        link.request("POST" if body else "GET", path, body)
        response = link.getresponse()
        text = response.read().decode()

    if response.status != 200:
        raise ConnectionError(f"{path}: {response.status} {text}")
    return text


def send_batch(addresses: Sequence[str], number: int, rate: int) -> int:
    """Puts new sessions and deletes half of an earlier batch. Returns the number of failures."""
    operations: list[dict[str, object]] = [
        {"op": "put", "key": f"{number}-{nth}", "text": VALUE}
        for nth in range(BATCH_SESSIONS)
    ]

    # The earlier batch must be of the same keyspace.
    turns = math.ceil(DELETED_AFTER_S * rate / BATCH_SESSIONS / len(KEYSPACES))
    earlier = number - turns * len(KEYSPACES)
    if earlier >= 0:
        operations += [
            {"op": "delete", "key": f"{earlier}-{nth}", "replace": True}
            for nth in range(0, BATCH_SESSIONS, 2)
        ]

    turn, kind = divmod(number, len(KEYSPACES))
    path = f"/v1/keyspaces/{list(KEYSPACES)[kind]}/batch"
    body = json.dumps({"operations": operations})
    try:
        answer = json.loads(call(addresses[turn % len(addresses)], path, body))
    except OSError as error:
        print(f"batch {number}: {error}", file=sys.stderr)
        return len(operations)

    problems = [
        result["problem"] for result in answer["results"] if "problem" in result
    ]
    if problems:
        print(f"batch {number}: {problems[0]}", file=sys.stderr)
    return len(problems)


def sample(monitors: Sequence[str]) -> dict[str, float]:
    """Returns each figure, summed over the nodes."""
    pages = "\n".join(call(address, "/metrics") for address in monitors)
    figures = {}
    for name, (metric, unit) in FIGURES.items():
        values = re.findall(rf"(?m)^dynamokv_{metric}(?:{{.*}})? (\S+)", pages)
        figures[name] = sum(map(float, values)) / unit
    return figures


def growing(samples: Sequence[dict[str, float]]) -> list[str]:
    """Returns the figures whose median in the last third exceeds that in the first."""
    third = len(samples) // 3
    if third == 0:
        print("The run is too short to tell whether the figures are level.")
        return []

    names = []
    for name in FIGURES:
        early = statistics.median(figures[name] for figures in samples[:third])
        late = statistics.median(figures[name] for figures in samples[-third:])
        print(f"{name}: {early:,.0f}, then {late:,.0f}")
        if late > early * (1 + TOLERANCE):
            names.append(name)
    return names


def measure(
    addresses: Sequence[str], monitors: Sequence[str], minutes: int, rate: int
) -> list[str]:
    """Prints a row for each minute, and returns what has gone wrong."""
    print(f"| minute | {' | '.join(FIGURES)} | failed requests |")
    print("|--:" * (len(FIGURES) + 2) + "|")

    batches = 60 * rate // BATCH_SESSIONS
    began = time.monotonic()
    samples = []
    failed = 0
    for minute in range(minutes):
        for number in range(minute * batches, (minute + 1) * batches):
            time.sleep(max(0, began + 60 * number / batches - time.monotonic()))
            failed += send_batch(addresses, number, rate)

        samples.append(sample(monitors))
        cells = " | ".join(f"{figure:,.0f}" for figure in samples[-1].values())
        print(f"| {minute + 1} | {cells} | {failed} |", flush=True)

    faults = [f"growth of {name}" for name in growing(samples[LEVEL_FROM_MINUTE - 1 :])]
    if failed:
        faults.append(f"{failed} requests failed")
    if time.monotonic() - began > 60 * minutes * (1 + TOLERANCE):
        faults.append(f"fewer than {rate} sessions a second")
    return faults


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="path of dynamokv, optimised")
    parser.add_argument("--minutes", type=int, default=20)
    parser.add_argument("--rate", type=int, default=500, help="new sessions a second")
    args = parser.parse_args()

    http = [free_address() for _ in range(NODES)]
    monitors = [free_address() for _ in range(NODES)]
    places = [Place(free_address(), options=f"--admin-listen {at}") for at in monitors]
    with (
        tempfile.TemporaryDirectory() as folder,
        cluster(
            args.program, Path(folder) / "cluster", NODES, http=http, places=places
        ) as nodes,
    ):
        for name, options in KEYSPACES.items():
            nodes.run(f"keyspace create {name} --ttl-max 30s {options}")
        nodes.stop(NODES - 1)
        faults = measure(http[:-1], monitors[:-1], args.minutes, args.rate)

    if faults:
        raise SystemExit(f"FAILED: {'; '.join(faults)}")


if __name__ == "__main__":
    main()
