"""The client that blocks."""

from collections.abc import Callable, Generator, Iterator
from typing import TYPE_CHECKING, Concatenate, ParamSpec, TypeVar

from . import _crdt, _plans, _update, _watch, ops
from ._blocking_lock import BlockingLock
from ._cluster import Cluster, Plan
from ._crdt import Field, Handle
from ._errors import Error
from ._interrupt import Interrupt, Interrupted
from ._plans import Pages, describe, single
from ._sockets import Sockets
from ._values import Data, Seconds, deadline_after
from ._watch import Watcher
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


class Watch(Iterator[T]):
    """The present state, and then the state after each change. Quick changes may arrive as one.

    Fetching the first state can fail like any read. After that, the watch retries in an outage.
    """

    def __init__(self, client: "Client", watcher: Watcher[T]) -> None:
        self._client = client
        self._watcher = watcher
        self._interrupt = Interrupt()

    @property
    def error(self) -> Error | None:
        """Why the watch cannot see changes now: an outage, or nodes that are behind it."""
        return self._watcher.error

    def poll(self, wait: Seconds | None = 0) -> T | None:
        """Returns the next state; None after `wait` seconds without one, or once it is closed."""
        try:
            self._interrupt.check()
            return self._client._run(self._watcher.next(deadline_after(wait)), self._interrupt)
        except Interrupted:
            return None

    def close(self) -> None:
        """Ends the iteration at once, also from another thread or a signal handler."""
        self._interrupt.fire()

    def __next__(self) -> T:
        if (state := self.poll(None)) is None:
            raise StopIteration
        return state

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _client_watch(
    make: Callable[Concatenate[Cluster, P], Watcher[T]],
) -> Callable[Concatenate["Client", P], Watch[T]]:
    def method(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> Watch[T]:
        return Watch(self, make(self, *args, **kwargs))

    describe(method, make)
    return method


def _handle_watch(
    make: Callable[Concatenate[Handle[Cluster], P], Watcher[T]],
) -> Callable[Concatenate[Handle["Client"], P], Watch[T]]:
    def method(self: Handle["Client"], /, *args: P.args, **kwargs: P.kwargs) -> Watch[T]:
        return Watch(self._client, make(self, *args, **kwargs))

    describe(method, make)
    return method


class _Crdt(Handle["Client"]):
    """What the three types share."""

    delete = _handle_method(_crdt.delete)
    expire = _handle_method(_crdt.expire)
    persist = _handle_method(_crdt.persist)
    ttl = _handle_method(_crdt.ttl_)


class Counter(_Crdt):
    """A CRDT counter: concurrent additions all count, also after a network partition."""

    _type = "counter"
    add = _handle_method(_crdt.add)
    get = _handle_method(_crdt.get_number)
    watch = _handle_watch(_crdt.watch_number)


class Set(_Crdt):
    """A CRDT set in which an add wins over a concurrent remove."""

    _type = "set"
    add = _handle_method(_crdt.add_members)
    remove = _handle_method(_crdt.remove)
    contains = _handle_method(_crdt.contains)
    size = _handle_method(_crdt.size)
    page = _handle_method(_crdt.page_of_members)
    watch = _handle_watch(_crdt.watch_members)

    def members(self) -> Listing[str]:
        """Reads all members in their order, page by page."""
        return Listing(self._client, _crdt.pages(self, _crdt.page_of_members))


class Map(_Crdt):
    """A CRDT map whose fields are bytes or counters."""

    _type = "map"
    set = _handle_method(_crdt.set_field)
    add = _handle_method(_crdt.add_to_field)
    remove = _handle_method(_crdt.remove)
    get = _handle_method(_crdt.get_field)
    size = _handle_method(_crdt.size)
    page = _handle_method(_crdt.page_of_fields)
    watch = _handle_watch(_crdt.watch_fields)

    def fields(self) -> Listing[Field]:
        """Reads all fields in the order of their names, page by page."""
        return Listing(self._client, _crdt.pages(self, _crdt.page_of_fields))


class Client(Cluster):
    """A client that threads can share, also across a fork."""

    get = _method(single(ops.get))
    put = _method(single(ops.put))
    delete = _method(single(ops.delete))
    delete_all = _method(_plans.delete_all)
    touch = _method(single(ops.touch))
    increment = _method(single(ops.increment))
    update = _method(_update.update)
    batch = _method(_plans.batch)
    repeat = _method(_plans.repeat)
    settle = _method(_plans.settle)
    create_keyspace = _method(_plans.create_keyspace)
    keys = _iterator(_plans.keys)
    keys_with_types = _iterator(_plans.keys_with_types)
    partition_keys = _iterator(_plans.partition_keys)
    range = _iterator(_plans.range_)
    delete_range = _method(_plans.delete_range)
    types = _method(_crdt.types)
    watch = _client_watch(_watch.watch)
    watch_range = _client_watch(_watch.watch_range)

    def counter(self, key: Key) -> Counter:
        """Returns the counter of a key, a CRDT that merges concurrent writes."""
        return Counter(self, key)

    def set(self, key: Key) -> Set:
        """Returns the set of a key, a CRDT that merges concurrent writes."""
        return Set(self, key)

    def map(self, key: Key) -> Map:
        """Returns the map of a key, a CRDT that merges concurrent writes."""
        return Map(self, key)

    def lock(
        self,
        key: Key,
        ttl: Seconds = 30,
        *,
        wait: Seconds | None = None,
        holder: Data | None = None,
    ) -> BlockingLock:
        """Returns a lock, not yet acquired. Without `wait` it waits for ever, also in an outage."""
        return BlockingLock(self, key, ttl, holder, wait)

    def close(self) -> None:
        """Closes the idle connections, which the clients of `with_options` share."""
        Sockets(self, self._pools).close()

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run(self, plan: Plan[T], interrupt: Interrupt | None = None) -> T:
        return Sockets(self, self._pools).run(plan, interrupt)
