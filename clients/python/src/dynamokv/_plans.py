"""The calls that take more than one operation."""

import json
import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import wraps
from inspect import Parameter, Signature, signature
from typing import Any, Concatenate, Generic, Literal, ParamSpec, TypeVar

from . import ops
from ._call import Call
from ._cluster import Cluster, Plan
from ._errors import BatchError, Error, UnknownOutcomeError
from ._http import Fields, Reply, key_bytes, listed_key
from ._values import Item, Seconds, seconds
from .ops import Key, Operation

P = ParamSpec("P")
T = TypeVar("T")

# For a part of a batch: below the limits of a node, and short enough to end within one attempt.
OPERATIONS_MAX = 256
# Also in base64, it is below the 1 MiB that nginx takes by default.
BYTES_MAX = 640 << 10
PAGE_MAX = 1000


@dataclass
class Page(Generic[T]):
    """`next` is the `start` of the next page, its `stop` if reversed, or None at the end."""

    found: list[T]
    degraded: bool = False
    next: str | None = None


Pages = Iterator[Plan[Page[T]]]


def describe(method: Callable[..., Any], plan: Callable[..., Any]) -> None:
    """Gives a method of a client the name, help and parameters of its plan."""
    given = signature(plan).parameters.values()
    parameters = [p for p in given if p.name not in ("cluster", "handle")]
    own = Parameter("self", Parameter.POSITIONAL_ONLY)
    vars(method)["__signature__"] = Signature([own, *parameters])
    method.__name__ = method.__qualname__ = plan.__name__.rstrip("_")
    method.__doc__ = plan.__doc__


def single(make: Callable[P, Operation[T]]) -> Callable[Concatenate[Cluster, P], Plan[T]]:
    """Returns the plan that sends one of `ops`, with the same arguments."""

    @wraps(make)
    def plan(cluster: Cluster, /, *args: P.args, **kwargs: P.kwargs) -> Plan[T]:
        return cluster._resolved((yield from cluster._perform(make(*args, **kwargs))))

    return plan


def batch(cluster: Cluster, operations: Iterable[Operation[Any]]) -> Plan[list[Any]]:
    """Runs many `ops` in few requests, in order for each key. A batch is not a transaction."""
    cluster = cluster._pinned()
    results: list[Any] = []
    is_stopped = False
    for part in _parts(operations):
        calls = [Call(cluster._keyspace, operation.fields) for operation in part]
        if not is_stopped:
            yield from cluster._send(calls)
        # Each further part would wait as long, and could overtake a write with an unknown outcome.
        is_stopped = any(call.may_succeed_later for call in calls)
        for operation, call in zip(part, calls):
            try:
                reply = yield from cluster._ended(call)
                results.append(cluster._resolved(operation.result(reply)))
            except Error as error:
                results.append(error)
                is_stopped |= isinstance(error, UnknownOutcomeError)
    if errors := [result for result in results if isinstance(result, Error)]:
        failure = BatchError(f"{len(errors)} of {len(results)} operations failed: {errors[0]}")
        failure.results = results
        raise failure from errors[0]
    return results


def _parts(operations: Iterable[Operation[T]]) -> list[list[Operation[T]]]:
    """A part has each key once, so that a repeat cannot change the order of its writes."""
    parts: list[dict[object, Operation[T]]] = [{}]
    size = 0
    for operation in operations:
        if not isinstance(operation, Operation):
            raise TypeError(f"operations: {type(operation).__name__}, but `ops` must make each")
        name = operation._name
        more = sum(len(v) for v in operation.fields.values() if isinstance(v, str | bytes))
        if name in parts[-1] or len(parts[-1]) == OPERATIONS_MAX or size + more > BYTES_MAX:
            parts.append({})
            size = 0
        parts[-1][name], size = operation, size + more
    return [list(part.values()) for part in parts if part]


def repeat(cluster: Cluster, error: UnknownOutcomeError) -> Plan[Any]:
    """Retries the write that failed with `error`. Within two minutes, it is applied only once."""
    call = _call_of(error)
    reply = yield from cluster._one(call)
    return reply.number() if call.fields["op"] == "increment" else reply.touched()


def settle(cluster: Cluster, error: UnknownOutcomeError) -> Plan[bool]:
    """Returns whether a failed linearizable write was applied. If not, it never will be."""
    call = _call_of(error)
    try:
        return bool((yield from cluster._one(call.settlement())).body["applied"])
    except UnknownOutcomeError as still:
        still._call = call
        raise


def _call_of(error: UnknownOutcomeError) -> Call:
    call = getattr(error, "_call", None)
    if isinstance(call, Call) and not call.is_repeatable:
        raise ValueError("error: an addition cannot be retried or settled; `increment` can")
    if not isinstance(call, Call) or call.is_removal:
        raise ValueError(
            "error: not the unknown outcome of a write of one value; make the call again"
        )
    return call


def create_keyspace(
    cluster: Cluster,
    name: str,
    *,
    kind: Literal["siblings", "last-writer", "linearizable"] = "siblings",
    ttl: Seconds | None = None,
    ttl_max: Seconds | None = None,
    crdt_ttl: Seconds | None = None,
    keys_max: int | None = None,
    bytes_max: int | None = None,
    requests_per_second: int | None = None,
) -> Plan[None]:
    """Creates a keyspace, which needs the role `maintain`. Succeeds if it exists with these
    settings, and raises `RefusedError` with the difference if it has others.
    """
    settings: Fields = {
        "kind": kind,
        "keys_max": keys_max,
        "bytes_max": bytes_max,
        "requests_per_second": requests_per_second,
    }
    for option, time in (("ttl", ttl), ("ttl_max", ttl_max), ("crdt_ttl", crdt_ttl)):
        if time is not None:
            settings[f"{option}_s"] = math.ceil(seconds(option, time, 1))

    fields = {"op": "create_keyspace", "key": b"", "value": json.dumps(settings).encode()}
    yield from cluster._one(Call(name, fields))


def keys(cluster: Cluster, prefix: Key = "") -> Pages[str]:
    """Lists the keys with a prefix, in no order."""
    return _listing(cluster, {"op": "keys", "prefix": key_bytes(prefix)}, _keys)


def partition_keys(cluster: Cluster, prefix: Key = "") -> Pages[str]:
    """Lists the keys that have items, in no order."""
    return _listing(cluster, {"op": "partition_keys", "prefix": key_bytes(prefix)}, _keys)


def keys_with_types(cluster: Cluster, prefix: Key = "") -> Pages[tuple[str, list[str]]]:
    """Lists every key with its types: some of "value", "items", "counter", "set" and "map"."""
    fields = {"op": "keys", "prefix": key_bytes(prefix), "types": True}
    return _listing(cluster, fields, lambda body: list(zip(_keys(body), body["types"])))


def _keys(body: Fields) -> list[str]:
    return [listed_key(key) for key in body["keys"]]


def _listing(cluster: Cluster, fields: Fields, read: Callable[[Fields], list[T]]) -> Pages[T]:
    cluster = cluster._pinned()

    def page() -> Plan[Page[T]]:
        body = (yield from cluster._one(Call(cluster._keyspace, fields))).body
        fields["page"] = body.get("next")
        return Page(read(body))

    yield page()
    while fields["page"]:
        yield page()


def range_(
    cluster: Cluster,
    key: Key,
    start: Key | None = None,
    stop: Key | None = None,
    *,
    reverse: bool = False,
    limit: int | None = None,
) -> Pages[Item]:
    """Reads the items of a key in the order of their sort keys, from `start` to before `stop`."""
    fields = bounds("range", key, start, stop) | {"reverse": reverse or None}
    left = limit

    def page() -> Plan[Page[Item]]:
        nonlocal left
        fields["limit"] = None if left is None else min(left, PAGE_MAX)
        reply = yield from cluster._one(Call(cluster._keyspace, fields))
        items = yield from page_of_items(cluster, key, reply)
        left = 0 if items.next is None else None if left is None else left - len(items.found)
        fields["to" if reverse else "from"] = key_bytes(items.next or "")
        return items

    while left != 0:
        yield page()


def page_of_items(cluster: Cluster, key: Key, reply: Reply) -> Plan[Page[Item]]:
    degraded = reply.is_degraded
    items = []
    for found in reply.body["items"]:
        sort = listed_key(found["sort"])
        whole = yield from cluster._whole(ops.get(key, sort=sort).fields, Reply(200, found))
        entry = whole.entry()
        degraded |= entry.degraded
        item = Item(entry.values, entry.context, 0, sort, degraded=degraded)
        items.append(cluster._resolved(item))

    rest = listed_key(reply.body["next"]) if "next" in reply.body else None
    return Page(items, degraded, rest)


def delete_range(
    cluster: Cluster, key: Key, start: Key | None = None, stop: Key | None = None
) -> Plan[int]:
    """Deletes and counts the items of a range, by default all. After an error, call it again."""
    return _delete_pages(cluster, bounds("delete_range", key, start, stop))


def delete_all(cluster: Cluster, key: Key) -> Plan[int]:
    """Deletes and counts all data of a key: its value, items, and counter, members or fields.

    Concurrent writes are kept. After an error, call it again.
    """
    return _delete_pages(cluster, {"op": "delete_all", "key": key_bytes(key)})


def _delete_pages(cluster: Cluster, fields: Fields) -> Plan[int]:
    cluster = cluster._pinned()
    deleted = 0
    while True:
        body = (yield from cluster._one(Call(cluster._keyspace, fields))).body
        deleted += int(body["deleted"])
        fields["cursor"] = body.get("cursor")
        if not fields["cursor"]:
            return deleted


def bounds(op: str, key: Key, start: Key | None, stop: Key | None) -> Fields:
    given = {"key": key, "from": start, "to": stop}
    return {"op": op} | {name: key_bytes(v, name) for name, v in given.items() if v is not None}
