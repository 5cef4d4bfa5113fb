"""The client that blocks: carries out plans on sockets."""

import os
import socket
import ssl
import threading
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Concatenate, ParamSpec, TypeVar

import h11

from . import _crdt, _plans, _update, ops
from ._cluster import Background, Cluster, Plan
from ._connection import Exchange
from ._crdt import Field, Handle
from ._lock import Lock
from ._plans import Pages, describe, single
from ._values import Data, Seconds
from .ops import Key

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")


def _method(
    plan: Callable[Concatenate[Cluster, P], Plan[T]],
) -> Callable[Concatenate["Client", P], T]:
    def method(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._run(plan(self, *args, **kwargs))

    describe(method, plan)
    return method


class Listing(Iterator[T]):
    """Keys, items, members or fields, which are read page by page.

    `degraded` says that too few replicas have answered for a page so far, even for an empty one.
    """

    def __init__(self, client: "Client", pages: Pages[T]) -> None:
        self.degraded = False
        self._found = self._read(client, pages)

    def __next__(self) -> T:
        return next(self._found)

    def close(self) -> None:
        self._found.close()

    def _read(self, client: "Client", pages: Pages[T]) -> Generator[T, None, None]:
        for plan in pages:
            page = client._run(plan)
            self.degraded |= page.degraded
            yield from page.found


def _iterator(
    pages: Callable[Concatenate[Cluster, P], Pages[T]],
) -> Callable[Concatenate["Client", P], Listing[T]]:
    def method(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Listing[T]:
        return Listing(self, pages(self, *args, **kwargs))

    describe(method, pages)
    return method


def _handle_method(
    plan: Callable[Concatenate[Handle[Cluster], P], Plan[T]],
) -> Callable[Concatenate[Handle["Client"], P], T]:
    def method(self: Handle["Client"], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._client._run(plan(self, *args, **kwargs))

    describe(method, plan)
    return method


class Counter(Handle["Client"]):
    """The sum of the additions that no delete has seen."""

    _type = "counter"
    add = _handle_method(_crdt.add)
    get = _handle_method(_crdt.get_number)
    delete = _handle_method(_crdt.delete)


class Set(Handle["Client"]):
    """A set in which an add wins over a concurrent remove."""

    _type = "set"
    add = _handle_method(_crdt.add_members)
    remove = _handle_method(_crdt.remove)
    contains = _handle_method(_crdt.contains)
    size = _handle_method(_crdt.size)
    page = _handle_method(_crdt.page_of_members)
    delete = _handle_method(_crdt.delete)

    def members(self) -> Listing[str]:
        """Reads all members in their order, page by page."""
        return Listing(self._client, _crdt.pages(self, _crdt.page_of_members))


class Map(Handle["Client"]):
    """A map whose fields are bytes or counters."""

    _type = "map"
    set = _handle_method(_crdt.set_field)
    add = _handle_method(_crdt.add_to_field)
    remove = _handle_method(_crdt.remove)
    get = _handle_method(_crdt.get_field)
    size = _handle_method(_crdt.size)
    page = _handle_method(_crdt.page_of_fields)
    delete = _handle_method(_crdt.delete)

    def fields(self) -> Listing[Field]:
        """Reads all fields in the order of their names, page by page."""
        return Listing(self._client, _crdt.pages(self, _crdt.page_of_fields))


class Client(Cluster):
    """A client that threads can share, also across a fork."""

    get = _method(single(ops.get))
    put = _method(single(ops.put))
    delete = _method(single(ops.delete))
    touch = _method(single(ops.touch))
    increment = _method(single(ops.increment))
    update = _method(_update.update)
    batch = _method(_plans.batch)
    repeat = _method(_plans.repeat)
    settle = _method(_plans.settle)
    keys = _iterator(_plans.keys)
    partition_keys = _iterator(_plans.partition_keys)
    range = _iterator(_plans.range_)
    delete_range = _method(_plans.delete_range)
    types = _method(_crdt.types)

    def counter(self, key: Key) -> Counter:
        """Returns the counter of a key, which merges concurrent writes itself."""
        return Counter(self, key)

    def set(self, key: Key) -> Set:
        """Returns the set of a key, which merges concurrent writes itself."""
        return Set(self, key)

    def map(self, key: Key) -> Map:
        """Returns the map of a key, which merges concurrent writes itself."""
        return Map(self, key)

    @contextmanager
    def lock(
        self,
        key: Key,
        ttl: Seconds = 30,
        *,
        wait: Seconds | None = None,
        holder: Data | None = None,
    ) -> Iterator[Lock]:
        """Holds a lock for a block. Raises `NotAppliedError` after `wait` seconds without it."""
        lock, ended = Lock(self, key, ttl, holder), threading.Event()

        def renew() -> None:
            while not ended.wait(lock._until_renewal()) and lock.held:
                self._run(lock._renew())

        renewals = threading.Thread(target=renew, name="dynamokv-lock", daemon=True)
        try:
            self._run(lock._take(wait))
            renewals.start()
            yield lock
            lock._check()
        finally:
            ended.set()
            if renewals.is_alive():
                renewals.join()
            self._run(lock._release())

    def close(self) -> None:
        """Closes the idle connections, which the clients of `with_options` share."""
        while self._pools:
            for connection in self._pools.popitem()[1]:
                connection.close()

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run(self, plan: Plan[T]) -> T:
        try:
            while True:
                if isinstance(step := next(plan), Exchange):
                    try:
                        self._exchange(step)
                    except (OSError, h11.RemoteProtocolError) as error:
                        step.fail(error)
                elif isinstance(step, Background):
                    self._start(step.plan)
                else:
                    time.sleep(step)
        except StopIteration as end:
            result: T = end.value
            return result

    def _start(self, plan: Plan[None]) -> None:
        thread = threading.Thread(target=self._run, args=(plan,), name="dynamokv", daemon=True)
        # An interpreter that is ending starts no thread, which must not fail the call.
        with suppress(RuntimeError):
            thread.start()

    def _exchange(self, exchange: Exchange) -> None:
        address = exchange.address
        idle: list[socket.socket] = self._pools.setdefault((os.getpid(), address), [])
        if not (connection := _reusable(idle)):
            connection = socket.create_connection(
                (address.host, address.port), exchange.connect_timeout
            )
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if address.is_secure:
                connection = self._tls.wrap_socket(connection, server_hostname=address.host)
        try:
            connection.settimeout(exchange.timeout)
            exchange.is_sent = True
            deadline = time.monotonic() + exchange.timeout
            # A node that stops reading a value that is too large has said so.
            with suppress(ConnectionError):
                connection.sendall(exchange.request)
            while not exchange.replies:
                connection.settimeout(max(deadline - time.monotonic(), 1e-6))
                exchange.receive(connection.recv(1 << 16))
        finally:
            if exchange.is_reusable:
                idle.append(connection)
            else:
                connection.close()


def _reusable(idle: list[socket.socket]) -> socket.socket | None:
    """Skips connections that the node has closed: a write on one would have an unknown outcome."""
    with suppress(IndexError):
        while connection := idle.pop():
            connection.setblocking(False)
            with suppress(OSError):
                try:
                    connection.recv(1)
                except (BlockingIOError, ssl.SSLWantReadError):
                    return connection
            connection.close()
    return None
