"""The client for asyncio: carries out plans on streams."""

import asyncio
import selectors
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine
from contextlib import nullcontext
from time import monotonic
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar

from . import _crdt, _plans, _update, _watch, ops
from ._asyncio_lock import AsyncLock
from ._cluster import Background, Cluster, Plan
from ._connection import Address, Exchange
from ._crdt import Field, Handle
from ._errors import Error, NotAppliedError
from ._interrupt import is_interruption
from ._plans import Pages, describe, single
from ._shared_gets import SharedGets
from ._values import Data, Entry, Seconds, deadline_after
from ._watch import Watcher
from .ops import Key

if TYPE_CHECKING:
    from typing_extensions import Self

P = ParamSpec("P")
T = TypeVar("T")
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]

# Each takes a connection, and `gather` of thousands must not use up the file descriptors.
CALLS_AT_ONCE = 64


def _method(
    plan: Callable[Concatenate[Cluster, P], Plan[T]], may_give_up: bool = True
) -> Callable[Concatenate["AsyncClient", P], Coroutine[Any, Any, T]]:
    async def method(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await self._run_in_turn(plan(self, *args, **kwargs), may_give_up)

    describe(method, plan)
    return method


class AsyncListing(AsyncIterator[T]):
    """Keys, items, members or fields, which are read page by page.

    `degraded` says that too few replicas have answered for a page so far, even for an empty one.
    """

    def __init__(self, client: "AsyncClient", pages: Pages[T]) -> None:
        self.degraded = False
        self._found = self._read(client, pages)

    async def __anext__(self) -> T:
        return await anext(self._found)

    async def aclose(self) -> None:
        await self._found.aclose()

    async def _read(self, client: "AsyncClient", pages: Pages[T]) -> AsyncGenerator[T, None]:
        for plan in pages:
            page = await client._run_in_turn(plan)
            self.degraded |= page.degraded
            for found in page.found:
                yield found


def _iterator(
    pages: Callable[Concatenate[Cluster, P], Pages[T]],
) -> Callable[Concatenate["AsyncClient", P], AsyncListing[T]]:
    def method(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> AsyncListing[T]:
        return AsyncListing(self, pages(self, *args, **kwargs))

    describe(method, pages)
    return method


def _handle_method(
    plan: Callable[Concatenate[Handle[Cluster], P], Plan[T]],
) -> Callable[Concatenate[Handle["AsyncClient"], P], Coroutine[Any, Any, T]]:
    async def method(self: Handle["AsyncClient"], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await self._client._run_in_turn(plan(self, *args, **kwargs))

    describe(method, plan)
    return method


class AsyncWatch(AsyncIterator[T]):
    """A `Watch` for asyncio. A wait that is cancelled loses no change."""

    def __init__(self, client: "AsyncClient", watcher: Watcher[T]) -> None:
        self._client = client
        self._watcher = watcher
        self._is_closed = False
        self._reading: asyncio.Task[T | None] | None = None

    @property
    def error(self) -> Error | None:
        """Why the watch cannot see changes now: an outage, or nodes that are behind it."""
        return self._watcher.error

    async def poll(self, wait: Seconds | None = 0) -> T | None:
        """Returns the next state; None after `wait` seconds without one, or once it is closed."""
        if self._is_closed:
            return None
        if not self._reading:
            plan = self._watcher.next(deadline_after(wait))
            self._reading = asyncio.create_task(self._client._run(plan, self._client._pool().turns))

        reading = self._reading
        try:
            await asyncio.wait([reading])
        except asyncio.CancelledError:
            # A state that has just arrived stays for the next call.
            if reading.cancel():
                self._reading = None
            raise

        self._reading = None
        return None if reading.cancelled() else reading.result()

    async def aclose(self) -> None:
        """Ends the iteration at once, also from another task."""
        self._is_closed = True
        if self._reading:
            self._reading.cancel()
            await asyncio.wait([self._reading])

    async def __anext__(self) -> T:
        while not self._is_closed:
            if (state := await self.poll(None)) is not None:
                return state
        raise StopAsyncIteration

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()


def _client_watch(
    make: Callable[Concatenate[Cluster, P], Watcher[T]],
) -> Callable[Concatenate["AsyncClient", P], AsyncWatch[T]]:
    def method(self: "AsyncClient", /, *args: P.args, **kwargs: P.kwargs) -> AsyncWatch[T]:
        return AsyncWatch(self, make(self, *args, **kwargs))

    describe(method, make)
    return method


def _handle_watch(
    make: Callable[Concatenate[Handle[Cluster], P], Watcher[T]],
) -> Callable[Concatenate[Handle["AsyncClient"], P], AsyncWatch[T]]:
    def method(self: Handle["AsyncClient"], /, *args: P.args, **kwargs: P.kwargs) -> AsyncWatch[T]:
        return AsyncWatch(self._client, make(self, *args, **kwargs))

    describe(method, make)
    return method


class _Crdt(Handle["AsyncClient"]):
    """What the three types share."""

    delete = _handle_method(_crdt.delete)
    expire = _handle_method(_crdt.expire)
    persist = _handle_method(_crdt.persist)
    ttl = _handle_method(_crdt.ttl_)


class AsyncCounter(_Crdt):
    """A CRDT counter: concurrent additions all count, also after a network partition."""

    _type = "counter"
    add = _handle_method(_crdt.add)
    get = _handle_method(_crdt.get_number)
    watch = _handle_watch(_crdt.watch_number)


class AsyncSet(_Crdt):
    """A CRDT set in which an add wins over a concurrent remove."""

    _type = "set"
    add = _handle_method(_crdt.add_members)
    remove = _handle_method(_crdt.remove)
    contains = _handle_method(_crdt.contains)
    size = _handle_method(_crdt.size)
    page = _handle_method(_crdt.page_of_members)
    watch = _handle_watch(_crdt.watch_members)

    def members(self) -> AsyncListing[str]:
        """Reads all members in their order, page by page."""
        return AsyncListing(self._client, _crdt.pages(self, _crdt.page_of_members))


class AsyncMap(_Crdt):
    """A CRDT map whose fields are bytes or counters."""

    _type = "map"
    set = _handle_method(_crdt.set_field)
    add = _handle_method(_crdt.add_to_field)
    remove = _handle_method(_crdt.remove)
    get = _handle_method(_crdt.get_field)
    size = _handle_method(_crdt.size)
    page = _handle_method(_crdt.page_of_fields)
    watch = _handle_watch(_crdt.watch_fields)

    def fields(self) -> AsyncListing[Field]:
        """Reads all fields in the order of their names, page by page."""
        return AsyncListing(self._client, _crdt.pages(self, _crdt.page_of_fields))


class _Pool:
    """What belongs to one event loop."""

    def __init__(self) -> None:
        self.idle: defaultdict[Address, list[Streams]] = defaultdict(list)
        self.turns = asyncio.Semaphore(CALLS_AT_ONCE)
        self.background: set[asyncio.Task[Any]] = set()
        self.gets = SharedGets()

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Runs work that belongs to no single call, until `aclose`."""
        task = asyncio.create_task(work)
        self.background.add(task)
        task.add_done_callback(self.background.discard)
        return task


class AsyncClient(Cluster):
    """The methods of `Client`, for asyncio. A write that is cancelled may still be applied."""

    put = _method(single(ops.put))
    delete = _method(single(ops.delete))
    delete_all = _method(_plans.delete_all)
    touch = _method(single(ops.touch))
    increment = _method(single(ops.increment))
    update = _method(_update.update)
    batch = _method(_plans.batch)
    # That these two were not sent would say nothing of the write.
    repeat = _method(_plans.repeat, may_give_up=False)
    settle = _method(_plans.settle, may_give_up=False)
    create_keyspace = _method(_plans.create_keyspace)
    keys = _iterator(_plans.keys)
    keys_with_types = _iterator(_plans.keys_with_types)
    partition_keys = _iterator(_plans.partition_keys)
    range = _iterator(_plans.range_)
    delete_range = _method(_plans.delete_range)
    types = _method(_crdt.types)
    watch = _client_watch(_watch.watch)
    watch_range = _client_watch(_watch.watch_range)

    async def get(self, key: Key, *, sort: Key | None = None) -> Entry:
        """Reads a key, or its item `sort`. Concurrent gets share a request."""
        return self._resolved(await self._pool().gets.get(self, ops.get(key, sort=sort)))

    def counter(self, key: Key) -> AsyncCounter:
        """Returns the counter of a key, a CRDT that merges concurrent writes."""
        return AsyncCounter(self, key)

    def set(self, key: Key) -> AsyncSet:
        """Returns the set of a key, a CRDT that merges concurrent writes."""
        return AsyncSet(self, key)

    def map(self, key: Key) -> AsyncMap:
        """Returns the map of a key, a CRDT that merges concurrent writes."""
        return AsyncMap(self, key)

    def lock(
        self,
        key: Key,
        ttl: Seconds = 30,
        *,
        wait: Seconds | None = None,
        holder: Data | None = None,
    ) -> AsyncLock:
        """Returns a lock, not yet acquired. Without `wait` it waits for ever, also in an outage."""
        return AsyncLock(self, key, ttl, holder, wait)

    async def aclose(self) -> None:
        """Closes the idle connections, which the clients of `with_options` share."""
        for idle in self._pool().idle.values():
            while idle:
                _close(idle.pop())

        tasks = self._pool().background
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def __aenter__(self) -> "Self":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    def _pool(self) -> _Pool:
        loop = asyncio.get_running_loop()
        if loop not in self._pools:
            for closed in [other for other in list(self._pools) if other.is_closed()]:
                self._pools.pop(closed, None)
            self._pools[loop] = _Pool()
        pool: _Pool = self._pools[loop]
        return pool

    async def _run_in_turn(self, plan: Plan[T], may_give_up: bool = True) -> T:
        queued = monotonic()
        async with self._pool().turns:
            # The wait counts only while the cluster is silent, so that a long queue can drain.
            silence = monotonic() - max(queued, self._addresses.last_answer)
            if may_give_up and silence > self._timeout:
                raise NotAppliedError(f"not sent: no node has answered for {self._timeout} s")
            return await self._run(plan)

    async def _run(self, plan: Plan[T], turns: asyncio.Semaphore | None = None) -> T:
        """With `turns`, each exchange takes one, but a watch or a pause none."""
        try:
            while True:
                if isinstance(step := next(plan), Exchange):
                    try:
                        async with turns if turns and not step.is_watch else nullcontext():
                            await self._exchange(step)
                    except OSError as error:
                        if is_interruption(error):
                            raise
                        step.fail(error)
                elif isinstance(step, Background):
                    self._pool().start(self._run(step.plan))
                else:
                    await asyncio.sleep(step)
        except StopIteration as end:
            result: T = end.value
            return result
        finally:
            plan.close()

    async def _exchange(self, exchange: Exchange) -> None:
        address = exchange.address
        idle = self._pool().idle[address]
        while idle and _has_ended(idle[-1], asks_socket=not exchange.is_repeatable):
            _close(idle.pop())
        reader, writer = (
            idle.pop() if idle else await self._connect(address, exchange.connect_timeout)
        )
        later = asyncio.get_running_loop().call_later
        timer = later(exchange.timeout, reader.set_exception, TimeoutError())
        try:
            exchange.is_sent = True
            writer.write(exchange.request)
            while not exchange.replies:
                exchange.receive(await reader.read(1 << 16))
        finally:
            timer.cancel()
            if exchange.is_reusable and not reader.exception() and len(idle) < CALLS_AT_ONCE:
                idle.append((reader, writer))
            else:
                _close((reader, writer))

    async def _connect(self, address: Address, timeout: float) -> Streams:
        tls = self._tls if address.is_secure else None
        opened = asyncio.create_task(asyncio.open_connection(address.host, address.port, ssl=tls))
        # Not `wait_for`, which can swallow a cancellation before Python 3.12.
        try:
            if not (await asyncio.wait([opened], timeout=timeout))[0]:
                raise TimeoutError
        except BaseException:
            # A cancellation can come together with the connection.
            if not opened.cancel() and not opened.cancelled() and not opened.exception():
                _close(opened.result())
            raise
        return opened.result()


def _has_ended(streams: Streams, asks_socket: bool) -> bool:
    """A busy event loop may not have seen the end of an idle connection, but its socket has."""
    reader, writer = streams
    if reader.at_eof() or writer.is_closing():
        return True
    if not asks_socket:
        return False

    with selectors.DefaultSelector() as selector:
        selector.register(writer.get_extra_info("socket"), selectors.EVENT_READ)
        return bool(selector.select(0))


def _close(streams: Streams) -> None:
    """Does not wait for the node, which may hang."""
    streams[1].transport.abort()
