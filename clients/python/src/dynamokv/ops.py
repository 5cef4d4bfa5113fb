"""Operations on one key, for `batch`. Each is also a method of the clients."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Generic, TypeVar

from ._http import Fields, Reply, key_bytes
from ._values import Data, Entry, Written, as_value

__all__ = ["Operation", "delete", "get", "increment", "put", "touch"]

T_co = TypeVar("T_co", covariant=True)
Key = str | bytes
Seconds = float | timedelta


@dataclass(frozen=True)
class Operation(Generic[T_co]):
    """The fields of a request, and what its reply becomes."""

    fields: Fields
    result: Callable[[Reply], T_co]


def get(key: Key, *, sort: Key | None = None) -> Operation[Entry]:
    """Reads a key, or its item `sort`."""
    return Operation(_fields("get", key, sort), Reply.entry)


def put(
    key: Key,
    value: Data,
    *,
    sort: Key | None = None,
    context: str | None = None,
    ttl: Seconds | None = None,
    keep_ttl: bool = False,
    if_version: int | None = None,
) -> Operation[Written]:
    """Writes a value in place of all others, or of those that the `context` of a read covers.

    The old ttl is gone unless `keep_ttl` is set. `if_version` is for linearizable keys, and 0
    stands for a key without a value.
    """
    new = as_value(value)
    fields = _fields("put", key, sort, ttl, if_version, **_scope(context, if_version))
    fields.update(value=new.data, content_type=new.content_type, keep_ttl=keep_ttl or None)
    return Operation(fields, Reply.written)


def delete(
    key: Key, *, sort: Key | None = None, context: str | None = None, if_version: int | None = None
) -> Operation[Written]:
    """Deletes the values that `put` would replace."""
    fields = _fields("delete", key, sort, None, if_version, **_scope(context, if_version))
    return Operation(fields, Reply.written)


def touch(
    key: Key, ttl: Seconds | None = None, *, sort: Key | None = None, if_version: int | None = None
) -> Operation[Written | None]:
    """Gives a key a new ttl, by default that of its keyspace. Returns None if it has no value."""
    return Operation(_fields("touch", key, sort, ttl, if_version), Reply.touched)


def increment(
    key: Key,
    by: int = 1,
    *,
    min: int | None = None,
    max: int | None = None,
    ttl: Seconds | None = None,
) -> Operation[int]:
    """Adds to the number in a linearizable key, and returns it. Only a new key gets the ttl."""
    return Operation(_fields("increment", key, None, ttl, by=by, min=min, max=max), Reply.number)


def _fields(
    op: str,
    key: Key,
    sort: Key | None,
    ttl: Seconds | None = None,
    if_version: int | None = None,
    **more: Any,
) -> Fields:
    fields = {"op": op, "key": key_bytes(key), **more}
    if sort is not None:
        fields["sort"] = key_bytes(sort)
    if ttl is not None:
        seconds = ttl.total_seconds() if isinstance(ttl, timedelta) else ttl
        # To a node 0 means never, which a ttl that has run out must not become.
        if not seconds > 0:
            raise ValueError(f"ttl: {ttl}, but must be above 0 seconds; math.inf means never")
        fields["ttl_ms"] = 0 if seconds == math.inf else math.ceil(seconds * 1000)
    if if_version is not None:
        fields.update({"if_match": f'"{if_version:d}"'} if if_version else {"if_none_match": "*"})
    return fields


def _scope(context: str | None, if_version: int | None) -> Fields:
    return {"replace": True} if context is None and if_version is None else {"context": context}
