"""The rows of features.py in which many clients use one key: hot keys, locks and watches.

Each public function is a group, and yields the rows that its system has.
"""

import base64
import json
import selectors
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from typing import NamedTuple

from defaults_ports import Plan, wrk
from features_meter import Row, Rows
from features_requests import flooded
from features_systems import SMALL, DynamoKV, Etcd, Resp, System, expect, names

HANDOVERS = 64
RELEASE = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end"

Lock = Callable[[], AbstractContextManager[object]]


def _http(system: Resp, title: str, method: str, path: str, command: str) -> Row:
    """A peer gets the Redis command instead of the HTTP request."""

    def step(_: int) -> int:
        if not isinstance(system, DynamoKV):
            return system.flood(5_000, command)
        outcome = wrk(
            f"http://{system.http[0]}/v1/keyspaces/{path}", method, Plan(keys=1)
        )
        expect(outcome.failed, 0)
        return outcome.requests

    return Row(f"HTTP {title}, 50 connections", step, None, runs="once")


def hot(system: System) -> Rows:
    """One key that all clients use"""
    assert isinstance(system, Resp)
    increment: Callable[[], object] = partial(system.write, ("INCR", "busy"))
    if isinstance(system, DynamoKV):
        increment = partial(system.client("linearizable").increment, "busy")
    yield Row(
        "Python increment, after 1,100 others",
        lambda _: increment(),
        before=lambda: [increment() for _ in range(1_100)],
    )

    write = f"SET hot {SMALL}"
    for command in (write, f"{write} XX", "GET hot", "INCR number"):
        yield flooded(system, 5_000, command, "50 connections")
    yield _http(system, "PUT, last-writer", "PUT", "last-writer/keys/hot", write)
    yield _http(system, "counter", "POST", "default/counters/hot?add=1", "INCR number")


@contextmanager
def _etcd_lock(system: Etcd, key: str, lease: int) -> Iterator[None]:
    system.call("/v3lockpb.Lock/Lock", (1, key), (2, lease))
    yield
    system.call("/v3lockpb.Lock/Unlock", (1, f"{key}/{lease:x}"))


@contextmanager
def _redis_lock(system: Resp, key: str) -> Iterator[None]:
    """Polls as redis-py's lock does, but every 10 ms."""
    while not system.write(("SET", key, "me", "NX", "PX", 30_000))[0]:
        time.sleep(0.01)
    yield
    system.write(("EVAL", RELEASE, 1, key, "me"))


def _holders(system: System, keys: list[str], first_lease: int) -> list[Lock]:
    """Returns a holder for each entry of `keys`."""
    if isinstance(system, DynamoKV):
        client = system.client("linearizable")
        return [partial(client.lock, key) for key in keys]

    if isinstance(system, Etcd):
        leases = dict(enumerate(keys, first_lease))
        for lease in leases:
            system.call("/etcdserverpb.Lease/LeaseGrant", (1, 600), (2, lease))
        return [
            partial(_etcd_lock, system, key, lease) for lease, key in leases.items()
        ]

    assert isinstance(system, Resp)
    return [partial(_redis_lock, system, key) for key in keys]


def _hold(lock: Lock, times: int = 1, seconds: float = 0) -> None:
    for _ in range(times):
        with lock():
            time.sleep(seconds)


def _rivals(system: System, count: int) -> Row:
    rivals = _holders(system, [f"rivals{count}"] * count, first_lease=count * 1_000)

    def compete(_: int) -> None:
        with ThreadPoolExecutor(count) as pool:
            list(
                pool.map(
                    partial(_hold, times=HANDOVERS // count, seconds=0.002), rivals
                )
            )

    return Row(
        f"{count} rivals that hold it for 2 ms", compete, HANDOVERS, runs="until idle"
    )


def locks(system: System) -> Rows:
    """Taking a lock and releasing it"""
    free = _holders(system, names("free", 50), first_lease=1)
    yield Row(
        "free",
        lambda i: _hold(free[i % len(free)]),
        before=lambda: list(map(_hold, free)),
    )
    for count in (4, 64):
        yield _rivals(system, count)


class _Protocol(NamedTuple):
    """How a store tells clients about the changes of a key."""

    addresses: list[str]
    request: str
    confirmation: bytes
    change: Callable[[str], bytes]
    """Writes a value, and returns it as a watcher will see it."""
    renewal: Callable[[bytes], str | None] | None = None
    """For long polling: returns the next request, or `None` if the response is incomplete."""


def _long_polling(system: DynamoKV, keyspace: str, key: str) -> _Protocol:
    client = system.client(keyspace)

    def request(query: str) -> str:
        path = f"/v1/keyspaces/{keyspace}/watch/{key}{query}"
        return f"GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n"

    def change(value: str) -> bytes:
        client.put(key, value)
        return value.encode()

    def renewal(response: bytes) -> str | None:
        if not response.endswith(b"}"):
            return None
        body = json.loads(response.partition(b"\r\n\r\n")[2])
        return request(f"?token={body['token']}")

    return _Protocol(system.http, request(""), b"token", change, renewal)


def _streaming(system: Etcd, key: str) -> _Protocol:
    def change(value: str) -> bytes:
        system.put(key, value)
        return base64.b64encode(value.encode())

    body = json.dumps(
        {"create_request": {"key": base64.b64encode(key.encode()).decode()}}
    )
    head = f"POST /v3/watch HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}"
    return _Protocol(system.addresses, f"{head}\r\n\r\n{body}", b"created", change)


def _publishing(system: Resp, key: str) -> _Protocol:
    def change(value: str) -> bytes:
        system.write(("SET", key, value), ("PUBLISH", key, value))
        return value.encode()

    addresses = [f"127.0.0.1:{port}" for port in system.ports]
    return _Protocol(addresses, f"SUBSCRIBE {key}\r\n", b"subscribe", change)


def _receive(
    watchers: selectors.BaseSelector, protocol: _Protocol, mark: bytes
) -> None:
    """Waits until each watcher has received `mark`, and is ready for the next change."""
    waiting = {watcher.fd: b"" for watcher in watchers.get_map().values()}
    while waiting:
        ready = watchers.select(60)
        if not ready:
            raise TimeoutError(
                f"{len(waiting)} watchers have received nothing for 60 s"
            )

        for watcher, _ in ready:
            chunk = watcher.data.recv(1 << 16)
            if not chunk:
                raise ConnectionError("the server has closed a watcher's connection")
            received = waiting[watcher.fd] = waiting.get(watcher.fd, b"") + chunk

            if protocol.renewal:
                if not (request := protocol.renewal(received)):
                    continue
                watcher.data.sendall(request.encode())
                waiting[watcher.fd] = b""
            if mark in received:
                del waiting[watcher.fd]


def _watches(system: System, keyspace: str, count: int) -> Rows:
    key = f"{keyspace}{count}"
    if isinstance(system, DynamoKV):
        protocol = _long_polling(system, keyspace, key)
    elif isinstance(system, Etcd):
        protocol = _streaming(system, key)
    else:
        assert isinstance(system, Resp)
        protocol = _publishing(system, key)

    with selectors.DefaultSelector() as watchers, ExitStack() as connections:

        def connect() -> None:
            for at in range(count):
                host, port = protocol.addresses[at % len(protocol.addresses)].split(":")
                connection = connections.enter_context(
                    socket.create_connection((host, int(port)))
                )
                watchers.register(connection, selectors.EVENT_READ, connection)
                connection.sendall(protocol.request.encode())
            _receive(watchers, protocol, protocol.confirmation)

        yield Row(
            f"{count:,} watching, {keyspace}",
            lambda i: _receive(watchers, protocol, protocol.change(f"value{i:07}")),
            before=connect,
        )


def watches(system: System) -> Rows:
    """A put that all watchers receive, each on its own connection"""
    for keyspace in ("last-writer", "linearizable"):
        for count in (1, 1_000):
            yield from _watches(system, keyspace, count)
