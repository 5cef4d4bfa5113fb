#!/usr/bin/env python3
"""Measures watches on three nodes: the time from a write to its watcher beside etcd, the time from
the release of a lock to its next holder, and what idle watchers cost.

Needs `etcd`, and the Python client. Both stores are called by HTTP and JSON, which etcd translates to
gRPC inside its process. A time is negative if the watcher has its answer before the writer."""

from __future__ import annotations

import argparse
import asyncio
import json
import resource
import shutil
import sys
import tempfile
import time
from base64 import b64encode
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from itertools import cycle, permutations
from pathlib import Path
from statistics import median
from typing import Any

from dynamokv import AsyncClient

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import (
    PATIENCE_S,
    Cluster,
    Servers,
    cluster,
    cpu_seconds,
    free_address,
    printed,
    proc_field,
    running,
)

RUNS = 5
# The default wait of a watch.
WAIT_S = 30
# Time for a waiter to reach its node.
PAUSE_S = 0.02
KEYSPACE = "/v1/keyspaces/default"


@dataclass
class Connection:
    """HTTP with so little work that 10,000 connections fit into one process."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def send(self, line: str, body: object) -> Any:
        """Returns the JSON of the response; `None` if it has no body, or one in chunks."""
        text = json.dumps(body)
        head = f"{line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(text)}"
        self.writer.write(f"{head}\r\n\r\n{text}".encode())

        head = (await self.reader.readuntil(b"\r\n\r\n")).decode().lower()
        length = head.partition("content-length: ")[2].partition("\r")[0]
        answer = await self.reader.readexactly(int(length or 0))
        assert head.startswith("http/1.1 2"), (head, answer)
        return json.loads(answer or "null")

    async def watch(self, key: str, token: str = "", wait_s: float = WAIT_S) -> Any:
        body = {"key": key, "token": token, "wait_ms": round(wait_s * 1_000)}
        return await self.send(f"POST {KEYSPACE}/watch", body)

    async def put(self, key: str, value: int) -> None:
        await self.send(f"PUT {KEYSPACE}/keys/{key}?replace=true", value)


@asynccontextmanager
async def connected(address: str) -> AsyncIterator[Connection]:
    host, port = address.split(":")
    reader, writer = await asyncio.open_connection(host, port)
    try:
        yield Connection(reader, writer)
    finally:
        writer.close()


@contextmanager
def etcd(work: Path) -> Iterator[list[str]]:
    """Runs three members, and returns their addresses for clients."""
    peers = {f"etcd{number}": f"http://{free_address()}" for number in range(3)}
    members = ",".join(f"{name}={peer}" for name, peer in peers.items())
    addresses = [free_address() for _ in peers]

    with ExitStack() as stack:
        for (name, peer), address in zip(peers.items(), addresses, strict=True):
            line = f"""etcd --name {name} --initial-cluster {members}
                --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}
                --listen-client-urls http://{address} --advertise-client-urls http://{address}"""
            command = [*line.split(), "--data-dir", str(work / name)]
            stack.enter_context(running(command, work / f"{name}.log"))

        for name in peers:
            printed("ready to serve client requests", work / f"{name}.log")
        yield addresses


@dataclass
class Delay:
    """Milliseconds from a write until its waiter has the answer."""

    from_start: float
    from_ack: float


async def delay(write: Awaitable[object], waiter: Awaitable[object]) -> Delay:
    async def arrival() -> float:
        await waiter
        return time.perf_counter()

    waiting = asyncio.create_task(arrival())
    await asyncio.sleep(PAUSE_S)
    assert not waiting.done(), "the waiter has ended before the write"

    began = time.perf_counter()
    await write
    acknowledged = time.perf_counter()

    arrived = await asyncio.wait_for(waiting, PATIENCE_S)
    return Delay((arrived - began) * 1_000, (arrived - acknowledged) * 1_000)


async def our_watch(here: str, there: str, key: str, count: int) -> list[Delay]:
    async with connected(here) as writer, connected(there) as watcher:
        state = await watcher.watch(key)

        async def see(value: int) -> None:
            nonlocal state
            state = await watcher.watch(key, state["token"])
            assert state["key"]["values"][0]["text"] == str(value), state

        return [await delay(writer.put(key, at), see(at)) for at in range(count)]


async def etcd_watch(here: str, there: str, key: str, count: int) -> list[Delay]:
    entry = {"key": b64encode(key.encode()).decode()}
    async with connected(here) as writer, connected(there) as watcher:
        await watcher.send("POST /v3/watch", {"create_request": entry})
        await watcher.reader.readuntil(b'"created"')

        delays = []
        for at in range(count):
            entry["value"] = b64encode(str(at).encode()).decode()
            write = writer.send("POST /v3/kv/put", entry)
            delays.append(await delay(write, watcher.reader.readuntil(b'"events"')))
        return delays


async def our_lock(here: str, there: str, key: str, count: int) -> list[Delay]:
    async with (
        AsyncClient([here], keyspace="exact") as one,
        AsyncClient([there], keyspace="exact") as other,
    ):
        locks = [client.lock(key, ttl=60) for client in (one, other)]
        await locks[0].acquire()

        delays = []
        for _ in range(count):
            holder, standby = locks
            delays.append(await delay(holder.release(), standby.acquire()))
            locks.reverse()

        await locks[0].release()
        return delays


async def latencies(ours: list[str], theirs: list[str], count: int) -> None:
    """Each run uses all six pairs of servers, since one member of etcd is its leader."""
    cases = {
        "write to watcher, DynamoKV": (our_watch, ours),
        "write to watcher, etcd": (etcd_watch, theirs),
        "release to next holder, Python client": (our_lock, ours),
    }
    runs: dict[str, list[list[Delay]]] = {title: [] for title in cases}
    for run in range(RUNS):
        for title, (measure, addresses) in cases.items():
            delays = []
            for pair, (here, there) in enumerate(permutations(addresses, 2)):
                delays += await measure(here, there, f"key-{run}-{pair}", count)
            runs[title].append(delays)

    for title, results in runs.items():
        from_ack = spread([median(one.from_ack for one in run) for run in results])
        from_start = spread([median(one.from_start for one in run) for run in results])
        print(
            f"{title}: {from_ack} from the ack, {from_start} from the start", flush=True
        )


def spread(runs: Sequence[float]) -> str:
    return f"{median(runs):.2f} ms ({min(runs):.2f} to {max(runs):.2f})"


@dataclass
class Usage:
    core_percent: float
    resident_mib: float


async def usage(servers: Servers, seconds: float) -> Usage:
    before = cpu_seconds(servers)
    await asyncio.sleep(seconds)
    share = (cpu_seconds(servers) - before) / seconds

    kib = sum(proc_field(server.pid, "status", "VmRSS") for server in servers)
    return Usage(share * 100, kib / 1_024)


async def idle(
    servers: dict[str, Servers], doors: list[str], count: int, wait_s: float
) -> None:
    """Prints what watchers add to each group of servers, over two of their waits."""
    keys = [f"idle-{number}" for number in range(count)]
    async with connected(doors[0]) as writer:
        for first in range(0, count, 500):
            puts = [
                {"op": "put", "key": key, "text": "v" * 100}
                for key in keys[first : first + 500]
            ]
            written = await writer.send(f"POST {KEYSPACE}/batch", {"operations": puts})
            assert written["failed"] == 0, written

    async def usages(seconds: float) -> list[Usage]:
        return await asyncio.gather(
            *(usage(group, seconds) for group in servers.values())
        )

    renewals: Counter[str] = Counter()

    async def renew(watcher: Connection, key: str, token: str) -> None:
        while True:
            state = await watcher.watch(key, token, wait_s)
            assert not state["changed"], state
            token = state["token"]
            renewals[key] += 1

    await asyncio.sleep(wait_s / 10)
    without = await usages(wait_s / 3)

    async with AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        tasks = []
        for key, door in zip(keys, cycle(doors)):
            watcher = await stack.enter_async_context(connected(door))
            first_state = await watcher.watch(key)
            tasks.append(group.create_task(renew(watcher, key, first_state["token"])))

        renewals.clear()
        watched = await usages(2 * wait_s)
        for task in tasks:
            task.cancel()

    assert len(renewals) == count, "some watches have never reached their timeout"
    for name, before, after in zip(servers, without, watched, strict=True):
        print(
            f"{count:,} idle watchers, {renewals.total():,} timeouts, {name}: "
            f"{after.core_percent - before.core_percent:+.1f} % of a core "
            f"(from {before.core_percent:.1f}), "
            f"{after.resident_mib - before.resident_mib:+.0f} MiB (from {before.resident_mib:.0f})"
        )


def idle_at_gateway(nodes: Cluster, count: int, wait_s: float) -> None:
    """A gateway passes watches on by the Rust client, so the nodes get them over gRPC."""
    door = free_address()
    line = f"gateway --seeds {nodes.addresses[0]} --http-listen {door} --connections-max {2 * count}"
    line += " --log info"
    log = nodes.folder / "gateway.log"

    with running([nodes.program, *line.split()], log) as gateway:
        printed("connected to the cluster", log)
        servers: dict[str, Servers] = {
            "three nodes by gRPC": nodes.nodes,
            "their gateway by HTTP": [gateway],
        }
        asyncio.run(idle(servers, [door], count, wait_s))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--engine", default="log")
    parser.add_argument("--writes", type=int, default=15, help="for each run and pair")
    parser.add_argument("--watchers", type=int, default=10_000)
    parser.add_argument("--wait-s", type=float, default=WAIT_S)
    parser.add_argument(
        "--direct", action="store_true", help="idle watchers use the nodes' HTTP ports"
    )
    args = parser.parse_args()

    if not shutil.which("etcd"):
        raise SystemExit("etcd is not installed")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    options = f"--engine {args.engine}"
    http = [free_address() for _ in range(3)]
    with (
        tempfile.TemporaryDirectory() as work,
        cluster(args.program, Path(work, "nodes"), 3, options, http) as nodes,
    ):
        nodes.run("keyspace create exact --kind linearizable")
        with etcd(Path(work)) as members:
            asyncio.run(latencies(http, members, args.writes))

        if args.direct:
            asyncio.run(
                idle(
                    {"three nodes by HTTP": nodes.nodes},
                    http,
                    args.watchers,
                    args.wait_s,
                )
            )
        else:
            idle_at_gateway(nodes, args.watchers, args.wait_s)


if __name__ == "__main__":
    main()
