"""Read, merge and write, and when that may go on without a full read."""

from collections.abc import Callable
from enum import Enum
from itertools import count
from time import monotonic
from typing import Final

from . import ops
from ._call import Call
from ._cluster import Cluster, Plan, pause, sleep_until
from ._errors import ConditionError, Error, NotAppliedError, RefusedError
from ._http import Reply, key_bytes
from ._values import Data, Entry, Seconds, Value, as_value, last_writer
from .ops import Key

RACES = ("too_many_siblings", "not_found")
UNUSED_KEY = "dynamokv-unused-5f0c9be27a41d683"


class Decision(Enum):
    """What the function of `update` can return in place of a value."""

    DELETE = "delete"
    KEEP = "keep"


DELETE: Final = Decision.DELETE
KEEP: Final = Decision.KEEP


def update(
    cluster: Cluster,
    key: Key,
    merge: Callable[[list[Value]], Data | Decision],
    *,
    sort: Key | None = None,
    ttl: Seconds | None = None,
    allow_unread: bool = False,
) -> Plan[Entry]:
    """Replaces the values of a key with the result of `merge`. It keeps TTL and content type.

    `merge` can also return `DELETE`, which deletes these values, or `KEEP`, which writes nothing.

    A concurrent update stays as a sibling, for the next merge. In a linearizable keyspace the
    update is a compare-and-set, and `merge` is called again if another write came first.

    Values that a degraded read has missed stay as siblings too. With `allow_unread`, the update
    also goes on after a failed read, and `merge` gets no values. Where the last writer wins, it
    raises `NotAppliedError` in both cases.
    """
    cluster = cluster._pinned()
    yield from sleep_until(cluster._cancelled.until((cluster._keyspace, key_bytes(key))))

    deadline = monotonic() + cluster._timeout
    attempts = count()

    while True:
        try:
            read = yield from cluster._one(Call(cluster._keyspace, ops.get(key, sort=sort).fields))
        except NotAppliedError:
            if not allow_unread or not (yield from _may_write_unread(cluster)):
                raise
            read = Reply(404, {"values": [], "degraded": True})

        entry = read.entry()
        keeps = ttl is None and any(value.expires_ms for value in entry.values)
        if obstacle := _obstacle(cluster, read, keeps):
            # The next address may reach more replicas.
            if monotonic() > deadline:
                raise obstacle
        else:
            merged = merge(list(entry.values))
            try:
                return (yield from _write(cluster, key, sort, entry, merged, ttl, keeps))
            except RefusedError as error:
                is_race = isinstance(error, ConditionError) or error.reason in RACES
                if not is_race or monotonic() > deadline:
                    raise

        yield pause(next(attempts))


def _write(
    cluster: Cluster,
    key: Key,
    sort: Key | None,
    entry: Entry,
    merged: Data | Decision,
    ttl: Seconds | None,
    keeps_ttl: bool,
) -> Plan[Entry]:
    """Writes in place of an entry, and returns the new one."""
    if merged is DELETE and entry.degraded and not entry:
        raise _unreadable("none of them has a value to delete: try again")
    if merged is KEEP or (merged is DELETE and not entry):
        return cluster._resolved(entry)

    if isinstance(merged, Decision):
        values = []
        write = ops.delete(key, sort=sort, context=entry.context)
    else:
        new = _in_place_of(entry.values, merged)
        values = [new]
        write = ops.put(key, new, sort=sort, context=entry.context, ttl=ttl, keep_ttl=keeps_ttl)

    written = yield from cluster._perform(write)
    return Entry(values, written.context, written.version, degraded=entry.degraded)


def _in_place_of(old: list[Value], merged: Data) -> Value:
    """Gives a result without a content type that of the old values, if they agree on one."""
    new = as_value(merged)
    types = {value.content_type for value in old if value.content_type}
    has_own_type = isinstance(merged, Value) and merged.content_type
    return new if has_own_type or len(types) != 1 else Value(new.data, types.pop())


def _obstacle(cluster: Cluster, read: Reply, keeps_ttl: bool) -> NotAppliedError | None:
    """Returns why no write may follow a read, if that is so."""
    if not read.is_degraded:
        return None

    if read.is_last_writer or cluster._resolver is last_writer:
        advice = "the last writer wins, so an unseen value could be lost: try again, or use `put`"
    elif keeps_ttl:
        advice = "the current TTL is not certain: try again, or pass `ttl`"
    else:
        return None
    return _unreadable(advice)


def _unreadable(advice: str) -> NotAppliedError:
    error = NotAppliedError(f"too few replicas have answered the read, and {advice}")
    error.reason = "unreadable"
    return error


def _may_write_unread(cluster: Cluster) -> Plan[bool]:
    """Returns whether the values that a write has not seen would stay, as siblings."""
    if cluster._quorums["mode"] == "strict" or cluster._resolver is last_writer:
        return False

    # A failed read does not tell the kind of its keyspace. In every release, only one that keeps
    # siblings refuses a delete without a context.
    delete = Call(cluster._keyspace, ops.delete(UNUSED_KEY, context="").fields)
    try:
        return (yield from cluster._one(delete)).status == 428
    except Error:
        return False
