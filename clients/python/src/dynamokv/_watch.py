"""Follows a state by reads that wait.

Each request carries the token of the last answer, which any node accepts. The token advances only
with a state that is complete, so a request that fails or is cancelled loses no change. After a
change of cluster, the watch goes on with the present state of the new one.
"""

from collections.abc import Callable
from itertools import count
from time import monotonic
from typing import Generic, TypeVar

from . import _plans, ops
from ._call import Call
from ._cluster import Cluster, Plan, pause
from ._connection import Address
from ._errors import Error, NotAppliedError
from ._http import WRONG_SERVER, Fields, Reply
from ._plans import Page
from ._values import Entry, Item
from .ops import Key

T = TypeVar("T")

WAIT_MIN_S = 1.0
# Proxies commonly give up after 30 s or 60 s.
WAIT_MAX_S = 25.0
# Then the watch moves on, since a node on the small side of a partition sees no change either.
QUIET_WAITS_MAX = 3
FULL_PAUSE_S = 1.0
BEHIND = "behind"


class Watcher(Generic[T]):
    def __init__(self, cluster: Cluster, fields: Fields, state: Callable[[Reply], Plan[T]]) -> None:
        self.error: Error | None = None
        self._cluster = cluster
        self.fields = fields | {"op": "watch"}
        self._state = state
        self._token: str | None = None
        self._token_cluster_id: str | None = None
        self._address: Address | None = None
        self._quiet_waits = 0

    def next(self, deadline: float) -> Plan[T | None]:
        """Returns the next state, or None at the deadline. Only the first fails in an outage."""
        first_due = min(deadline, monotonic() + self._cluster._timeout)
        failures = count()

        while True:
            try:
                # An answer that does not wait shows at once that an outage is over.
                is_outage = self.error and self.error.reason != BEHIND
                state = yield from self.ask(0 if is_outage else deadline)
                if state is not None:
                    return state
            except Error as error:
                self.error = error
                if not self._may_go_on(error, first_due):
                    raise
                is_full = error.reason == "too_many_watches"
                yield pause(next(failures)) + (FULL_PAUSE_S if is_full else 0)

            if self._token and monotonic() >= deadline:
                return None

    def ask(self, deadline: float) -> Plan[T | None]:
        """Waits once, at the first address that answers. Returns None if nothing has changed."""
        cluster = self._cluster._pinned()
        token = None if cluster._identity.has_left(self._token_cluster_id) else self._token
        call = Call(cluster._keyspace, self.fields | {"token": token})
        if token:
            # Only the end of a wait shows that a node hangs.
            wait = min(max(self._cluster._timeout, WAIT_MIN_S), WAIT_MAX_S)
            call.waits_until = min(deadline, monotonic() + wait)

        # The node of the last answer still has its subscription.
        call.address = self._address
        self._address = None
        yield from cluster._send([call])
        if error := call.end():
            raise error

        reply = call.reply
        self._address = call.address
        self._quiet_waits += not reply.body["changed"]
        if self._address and (self._quiet_waits == QUIET_WAITS_MAX or reply.body["behind"]):
            self._address = self._cluster._addresses.after(self._address)
            self._quiet_waits = 0

        state = (yield from self._state(reply)) if reply.body["changed"] else None
        self._token = reply.body["token"]
        self._token_cluster_id = call.cluster_id
        self.error = _behind() if reply.body["behind"] else None
        return state

    def _may_go_on(self, error: Error, first_due: float) -> bool:
        if not self._token:
            return isinstance(error, NotAppliedError) and monotonic() < first_due

        # A load balancer may be without nodes.
        return isinstance(error, NotAppliedError) or error.reason == WRONG_SERVER


def _behind() -> Error:
    error = NotAppliedError(
        "the nodes that answer lack a write that this watch has seen, so it shows no change until "
        "they have it; a new watch follows what they have"
    )
    error.reason = BEHIND
    return error


def watch(cluster: Cluster, key: Key, *, sort: Key | None = None) -> Watcher[Entry]:
    """Watches a key, or its item `sort`. Each state is what `get` returns."""
    fields = ops.get(key, sort=sort).fields

    def state(reply: Reply) -> Plan[Entry]:
        return cluster._resolved((yield from cluster._whole(fields, reply)).entry())

    return Watcher(cluster, fields, state)


def watch_in_turn(cluster: Cluster, key: Key) -> Watcher[Entry]:
    """Watches the key of a lock. A node shows that it is free to one such watch at a time."""
    watcher = watch(cluster, key)
    watcher.fields["in_turn"] = True
    return watcher


def watch_range(
    cluster: Cluster,
    key: Key,
    start: Key | None = None,
    stop: Key | None = None,
    *,
    reverse: bool = False,
    limit: int | None = None,
) -> Watcher[Page[Item]]:
    """Watches the first page of a range: at most `limit` items, 1,000 items, and about 1 MiB."""
    fields = _plans.bounds("watch", key, start, stop)
    fields.update(type="range", reverse=reverse, limit=limit)
    return Watcher(cluster, fields, lambda reply: _plans.page_of_items(cluster, key, reply))
