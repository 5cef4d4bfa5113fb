"""The load of benches/cluster/bad_day.py: puts and gets by HTTP, which are never retried."""

import asyncio
import base64
import json
import random
import selectors
import time
from collections.abc import Coroutine, Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection
from typing import Any, NamedTuple

KEYSPACE = "load"
VALUE_BYTES = 1_024
CONNECTIONS_MAX = 400
FILLERS = 64
PATIENCE_S = 15

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Sample(NamedTuple):
    """`due` is by the monotonic clock, and the latency counts from it."""

    due: float
    latency_ms: float
    is_put: bool
    has_failed: bool


@dataclass
class Target:
    addresses: Sequence[str]
    is_etcd: bool
    keys: int

    def request(self, key: int, is_put: bool) -> bytes:
        name = f"key-{key}"
        body = random.randbytes(VALUE_BYTES) if is_put else b""
        line = f"{'PUT' if is_put else 'GET'} /v1/keyspaces/{KEYSPACE}/keys/{name}"

        if self.is_etcd:
            fields = {"key": name.encode()} | ({"value": body} if is_put else {})
            encoded = {of: base64.b64encode(raw).decode() for of, raw in fields.items()}
            body = json.dumps(encoded).encode()
            line = f"POST /v3/kv/{'put' if is_put else 'range'}"

        head = (
            f"{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
        )
        return head.encode() + body


async def read_response(reader: asyncio.StreamReader) -> bool:
    """Reads a response, and returns whether it is a success."""
    status, *lines = (await reader.readuntil(b"\r\n\r\n")).lower().split(b"\r\n")
    headers = {name: value for name, _, value in (it.partition(b": ") for it in lines)}

    if b"transfer-encoding" in headers:
        while size := int(await reader.readline(), 16):
            await reader.readexactly(size + 2)
        while (await reader.readline()).strip():
            pass
    else:
        await reader.readexactly(int(headers.get(b"content-length", 0)))
    return status.split()[1].startswith(b"2")


class Caller:
    """Sends each request on an idle connection to a random server, or on a new one."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self.idle: dict[str, list[Stream]] = {it: [] for it in target.addresses}
        self.room = asyncio.Semaphore(CONNECTIONS_MAX)

    async def call(self, key: int, is_put: bool) -> bool:
        address = random.choice(self.target.addresses)
        host, _, port = address.rpartition(":")
        idle = self.idle[address]

        try:
            async with self.room, asyncio.timeout(PATIENCE_S):
                stream = (
                    idle.pop() if idle else await asyncio.open_connection(host, port)
                )
                reader, writer = stream
                writer.write(self.target.request(key, is_put))
                has_succeeded = await read_response(reader)
        except (OSError, EOFError):
            return False

        idle.append(stream)
        return has_succeeded


def run(work: Coroutine[Any, Any, None]) -> None:
    """Uses `select`, whose timeouts are not rounded to milliseconds."""
    loop = asyncio.SelectorEventLoop(selectors.SelectSelector())
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(work)


def fill(target: Target) -> None:
    """Writes each key once."""
    keys = iter(range(target.keys))

    async def write(caller: Caller) -> None:
        for key in keys:
            if not await caller.call(key, is_put=True):
                raise SystemExit(f"FAILED: key {key} is not written")

    async def write_all() -> None:
        caller = Caller(target)
        await asyncio.gather(*(write(caller) for _ in range(FILLERS)))

    run(write_all())


def sustain(target: Target, rate: float, parent: Connection) -> None:
    """Sends requests at random times until `parent` has a message, and answers with the samples."""
    samples: list[Sample] = []

    async def send(caller: Caller, due: float) -> None:
        is_put = random.random() < 0.5
        has_succeeded = await caller.call(random.randrange(target.keys), is_put)
        latency_ms = (time.monotonic() - due) * 1_000
        samples.append(Sample(due, latency_ms, is_put, not has_succeeded))

    async def send_all() -> None:
        caller = Caller(target)
        stop = asyncio.Event()
        asyncio.get_running_loop().add_reader(parent, stop.set)

        due = time.monotonic()
        async with asyncio.TaskGroup() as requests:
            while not stop.is_set():
                due += random.expovariate(rate)
                await asyncio.sleep(due - time.monotonic())
                requests.create_task(send(caller, due))
        asyncio.get_running_loop().remove_reader(parent)

    run(send_all())
    parent.send(samples)
