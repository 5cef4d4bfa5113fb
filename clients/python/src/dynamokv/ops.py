"""Operations on one key, for `batch`. Each is also a method of the clients."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from ._http import Fields, Reply, key_bytes
from ._values import Data, Entry, Seconds, Written, as_value, ttl_ms

__all__ = ["Operation", "delete", "get", "increment", "put", "touch"]

T_co = TypeVar("T_co", covariant=True)
Key = str | bytes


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
    """Writes a value in place of those that the key has, or that the `context` of a read covers.

    A concurrent write stays as a sibling. A linearizable key has none: it raises `ConditionError`
    if it has changed since that read, or lacks `if_version`, which is 0 for a key without a value.
    The old ttl is gone unless `keep_ttl` is set. A `ttl` of `math.inf` means never.
    """
    new = as_value(value)
    fields = _fields("put", key, sort, ttl, if_version, **_scope(context, sort, if_version))
    fields.update(value=new.data, content_type=new.content_type, keep_ttl=keep_ttl or None)
    return Operation(fields, Reply.written)


def delete(
    key: Key, *, sort: Key | None = None, context: str | None = None, if_version: int | None = None
) -> Operation[Written]:
    """Deletes the values that `put` would replace."""
    fields = _fields("delete", key, sort, None, if_version, **_scope(context, sort, if_version))
    return Operation(fields, Reply.deleted)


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
        fields["sort"] = key_bytes(sort, "sort")
    if ttl is not None:
        fields["ttl_ms"] = ttl_ms(ttl)
    if if_version is not None:
        fields.update({"if_match": f'"{if_version:d}"'} if if_version else {"if_none_match": "*"})
    return fields


def _scope(context: str | None, sort: Key | None, if_version: int | None) -> Fields:
    if if_version is not None:
        return {}
    if context is None:
        return {"replace": True}
    if not isinstance(context, str):
        raise TypeError(f"context: {type(context).__name__}, but must be the `context` of a result")
    if context.startswith('"'):
        return {"if_match": context}
    may_be_linearizable = context.startswith("?") and sort is None
    return {"context": context.lstrip("?"), "if_none_match": "*" if may_be_linearizable else None}
