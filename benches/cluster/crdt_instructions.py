#!/usr/bin/env python3
"""Compares two programs by the instructions of three nodes for an addition to a key without expiry.

The nodes run under valgrind. A gateway, which is not counted, sends them one addition at a time, or
up to 32 on its pipelines. What idle nodes use in the same time is subtracted. Ends with an error if
the later program needs over 10 % more.
"""

import argparse
import asyncio
import re
import subprocess
import sys
import tempfile
import time
from itertools import product
from pathlib import Path

from redis_pool import ATTEMPTS, is_error, pool

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import Cluster, Place, cluster, free_address, printed

NODES = 3
KEYS = 64
ADDITIONS = {"counter": "INCR likes-{}", "field of a map": "HINCRBY cart-{} milk 1"}
IN_FLIGHT = {"single": 1, "pipelined": 32}
IDLE_S = 10
RATIO_MAX = 1.1
# Nodes are slow under valgrind, and a retry would be counted too.
PATIENT = "--timeout-ms 60000 --connect-timeout-ms 10000"
QUIET = "--partitions 16 --exchange-interval-ms 60000"


def tell(nodes: Cluster, order: str) -> str:
    """Sends a monitor command to the valgrind of each node, and returns all answers."""
    lines = (["vgdb", f"--pid={node.pid}", *order.split()] for node in nodes.nodes)
    runs = (subprocess.run(line, capture_output=True, check=True) for line in lines)
    return "".join(run.stdout.decode() for run in runs)


class Meter:
    """Counts the instructions of all nodes, from its creation on."""

    def __init__(self, nodes: Cluster) -> None:
        self.nodes = nodes
        self.began = time.monotonic()
        self.before = self.total()

    def total(self) -> int:
        status = tell(self.nodes, "status internal")
        return sum(map(int, re.findall(r"(?m)^events-\d+: (\d+)", status)))

    def read(self) -> tuple[float, int]:
        """Returns the seconds and the instructions."""
        return time.monotonic() - self.began, self.total() - self.before


async def add(
    nodes: Cluster, addresses: list[str], line: str, count: int
) -> tuple[float, int]:
    """Returns the seconds and the instructions of the first run in which no addition fails."""
    for _ in range(ATTEMPTS):
        async with pool(addresses, "default") as door:
            meter = Meter(nodes)
            replies = await door.run(line.format(nth % KEYS) for nth in range(count))
        if not any(map(is_error, replies)):
            return meter.read()
        await asyncio.sleep(IDLE_S)
    raise SystemExit(f"FAILED: {line}: {next(filter(is_error, replies))}")


def measure(program: str, folder: Path, count: int) -> dict[str, float]:
    """Returns the instructions for one addition of each case."""
    valgrind = ["valgrind", "--tool=callgrind", "--instr-atstart=no"]
    valgrind += ["--fair-sched=yes", f"--callgrind-out-file={folder}/profile.%p"]
    places = [
        Place(free_address(), valgrind, f"{PATIENT} {QUIET}") for _ in range(NODES)
    ]

    with cluster(program, folder, NODES, places=places) as nodes:
        redis = free_address()
        printed(f"({redis})", nodes.start_gateway(f"--redis-listen {redis} {PATIENT}"))

        # The first additions create the keys, and let valgrind translate the code.
        tell(nodes, "instrumentation on")
        for line in ADDITIONS.values():
            asyncio.run(add(nodes, [redis] * 8, line, 3 * KEYS))
        time.sleep(IDLE_S)

        meter = Meter(nodes)
        time.sleep(IDLE_S)
        idle_s, idle = meter.read()

        costs = {}
        for kind, way in product(ADDITIONS, IN_FLIGHT):
            run = add(nodes, [redis] * IN_FLIGHT[way], ADDITIONS[kind], count)
            seconds, instructions = asyncio.run(run)
            costs[f"{kind}, {way}"] = (instructions - idle * seconds / idle_s) / count
        return costs


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("earlier", help="path of dynamokv, optimised")
    parser.add_argument("later", help="path of another, built in the same way")
    parser.add_argument("--additions", type=int, default=600, help="of each case")
    args = parser.parse_args()

    with tempfile.TemporaryDirectory() as work:
        earlier = measure(args.earlier, Path(work, "earlier"), args.additions)
        later = measure(args.later, Path(work, "later"), args.additions)

    print("| addition | earlier | later | ratio |\n|---|--:|--:|--:|")
    ratios = {case: later[case] / earlier[case] for case in earlier}
    for case, ratio in ratios.items():
        print(f"| {case} | {earlier[case]:,.0f} | {later[case]:,.0f} | {ratio:.3f} |")
    if max(ratios.values()) > RATIO_MAX:
        raise SystemExit(f"FAILED: a ratio is above {RATIO_MAX}")


if __name__ == "__main__":
    main()
