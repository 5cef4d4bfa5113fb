#!/usr/bin/env python3
"""Lets carts expire on five nodes with `--crdt-ttl 30s`, and keeps a tenth active in a partition.

Each active cart is written on one side, whatever replicas it has there, so the other side sees it
expire. Ends with an error unless the active carts are whole, the others are gone, and only the
records of the active ones are left after healing and the grace time.
"""

import argparse
import asyncio
import math
import sys
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path

from expiry import sample
from redis_pool import Pool, is_error, pool

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.network import Site, isolate, partitioned, site

ZONES = ["a", "a", "b", "b", "c"]
SIDES = [(0, 2), (1, 3, 4)]
REDIS_PORT = 6379
ADMIN_PORT = 9090
# Each node gets one connection for so many carts, so that a small run suits a slow program.
CARTS_OF_A_CONNECTION = 8_000

TTL_S = 30
VISIT_EVERY_S = 10
# Long enough for the removal in the background to become due on the side without the visits.
PARTITION_S = 75
GRACE_S = 130
FREED_WITHIN_S = 1_200
OPTIONS = (
    f"--redis-listen 0.0.0.0:{REDIS_PORT} --admin-listen 0.0.0.0:{ADMIN_PORT} "
    f"--tombstone-grace-s {GRACE_S} --hint-age-max-s {GRACE_S - 10}"
)
# Two fields and the lifetime, on three replicas.
RECORDS_OF_A_CART = 3 * 3


class Visitors:
    """Keeps carts active by additions to one field. Their other field is never written again."""

    def __init__(self, door: Pool, carts: Sequence[str]) -> None:
        self.door = door
        self.carts = carts
        self.rounds = 0
        self.failures = Counter[str]()
        self.longest_s = 0.0

    async def visit(self, until: asyncio.Event) -> None:
        while True:
            began = time.monotonic()
            lines = (f"HINCRBY {cart} visits 1" for cart in self.carts)
            for cart, reply in zip(self.carts, await self.door.run(lines)):
                self.failures[cart] += is_error(reply)
            self.rounds += 1
            self.longest_s = max(self.longest_s, time.monotonic() - began)

            if until.is_set():
                return
            await asyncio.sleep(began + VISIT_EVERY_S - time.monotonic())

    def is_whole(self, cart: str, fields: str) -> bool:
        # An addition that has failed may count.
        counts = range(self.rounds - self.failures[cart], self.rounds + 1)
        return any(fields == f"milk 2 visits {count}" for count in counts)

    async def count_broken(self, door: Pool) -> int:
        found = (await read(door, self.carts)).items()
        broken = [entry for entry in found if not self.is_whole(*entry)]
        print(
            f"{len(self.carts):,} active carts: {self.rounds} rounds of at most "
            f"{self.longest_s:.1f} s, {self.failures.total()} failed visits, "
            f"{len(broken)} not whole {broken[:3]}"
        )
        return len(broken)


class Progress:
    """Prints the figures of all nodes together."""

    def __init__(self, nodes: Site) -> None:
        self.monitors = [f"{machine.host}:{ADMIN_PORT}" for machine in nodes.machines]
        self.began = time.monotonic()

    async def report(self, stage: str) -> float:
        """Returns the number of records."""
        figures = await asyncio.to_thread(sample, self.monitors)
        cells = "; ".join(f"{name} {figure:,.0f}" for name, figure in figures.items())
        print(f"{time.monotonic() - self.began:4.0f} s, {stage}: {cells}")
        return figures["records"]

    async def falls_to(self, records: int) -> bool:
        deadline = time.monotonic() + FREED_WITHIN_S
        while await self.report("healed") > records:
            if time.monotonic() > deadline:
                return False
            await asyncio.sleep(20)
        return True


async def fill(door: Pool, carts: Sequence[str]) -> None:
    lines = ("HSET {} milk 2", "HINCRBY {} visits 0")
    await door.insist([line.format(cart) for cart in carts for line in lines])


async def read(door: Pool, carts: Sequence[str]) -> dict[str, str]:
    return dict(zip(carts, await door.insist([f"HGETALL {cart}" for cart in carts])))


async def connect(
    stack: AsyncExitStack, nodes: Site, side: Sequence[int], carts: int
) -> Pool:
    addresses = [f"{machine.host}:{REDIS_PORT}" for machine in nodes.machines_of(side)]
    opening = pool(addresses * math.ceil(carts / CARTS_OF_A_CONNECTION), "carts")
    return await stack.enter_async_context(opening)


async def measure(nodes: Site, count: int) -> list[str]:
    """Returns what has gone wrong."""
    carts = [f"cart-{number}" for number in range(count)]
    active = carts[: count // 10]
    abandoned = carts[count // 10 :]
    progress = Progress(nodes)
    done = asyncio.Event()

    async with AsyncExitStack() as stack:
        door = await connect(stack, nodes, range(len(ZONES)), count)
        await fill(door, abandoned)
        await fill(door, active)
        await progress.report("filled")

        groups = [
            Visitors(
                await connect(stack, nodes, side, count), active[nth :: len(SIDES)]
            )
            for nth, side in enumerate(SIDES)
        ]
        visits = asyncio.gather(*(group.visit(done) for group in groups))
        with partitioned(*map(nodes.machines_of, SIDES)):
            await asyncio.sleep(PARTITION_S)
            await progress.report("partitioned")
        await asyncio.to_thread(nodes.await_health)

        # Few connections read, so that the visits keep their pace.
        found = await read(Pool(door.connections[:20]), abandoned)
        left = sum(map(bool, found.values()))
        print(f"{len(abandoned):,} abandoned carts: {left} not gone")
        is_freed = await progress.falls_to(len(active) * RECORDS_OF_A_CART)

        done.set()
        await visits
        broken = sum([await group.count_broken(door) for group in groups])

    faults = {
        "active carts are not whole": broken,
        "abandoned carts are not gone": left,
        f"the space is not freed within {FREED_WITHIN_S} s": not is_freed,
    }
    return [fault for fault, has_happened in faults.items() if has_happened]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="path of dynamokv, optimised")
    parser.add_argument("--carts", type=int, default=100_000)
    args = parser.parse_args()
    isolate()

    with site(args.program, ZONES, OPTIONS) as nodes:
        nodes.cluster.run(f"keyspace create carts --crdt-ttl {TTL_S}s")
        faults = asyncio.run(measure(nodes, args.carts))

    if faults:
        raise SystemExit(f"FAILED: {'; '.join(faults)}")


if __name__ == "__main__":
    main()
