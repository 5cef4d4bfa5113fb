"""Operations on one key, for `batch`. Each is also a method of the clients."""

import re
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

    @property
    def _name(self) -> object:
        """Equal for operations on the same key or item."""
        return (self.fields["key"], self.fields.get("sort"))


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
    idempotency_key: str | None = None,
) -> Operation[Written]:
    """Replaces all values of a key or, with the `context` of a read, the values that were read.

    A concurrent write stays as a sibling. On a linearizable key, `context` or `if_version` makes
    the write a compare-and-set, which raises `ConditionError` if the key has changed. Use
    `if_version=0` to require that the key has no value.

    The old TTL is lost unless `keep_ttl` is set. A `ttl` of `math.inf` means never.

    Calls with one `idempotency_key` are one write, but only while the key remembers the first:
    for two minutes by default, and less if it has many other writes.
    """
    new = as_value(value)
    fields = _fields("put", key, sort, ttl, if_version, **_scope(context, sort, if_version))
    fields.update(value=new.data, content_type=new.content_type, keep_ttl=keep_ttl or None)
    return Operation(fields | _name(idempotency_key), Reply.written)


def delete(
    key: Key,
    *,
    sort: Key | None = None,
    context: str | None = None,
    if_version: int | None = None,
    idempotency_key: str | None = None,
) -> Operation[Written]:
    """Deletes the values that `put` would replace. `delete_all` also deletes what `remains`."""
    fields = _fields("delete", key, sort, None, if_version, **_scope(context, sort, if_version))
    return Operation(fields | _name(idempotency_key), Reply.deleted)


def touch(
    key: Key,
    ttl: Seconds | None = None,
    *,
    sort: Key | None = None,
    if_version: int | None = None,
    idempotency_key: str | None = None,
) -> Operation[Written | None]:
    """Gives a key a new TTL, by default the keyspace's. Returns None if it has no value.

    A keyspace that keeps siblings refuses it.
    """
    fields = _fields("touch", key, sort, ttl, if_version)
    return Operation(fields | _name(idempotency_key), Reply.touched)


def increment(
    key: Key,
    by: int = 1,
    *,
    min: int | None = None,
    max: int | None = None,
    ttl: Seconds | None = None,
    idempotency_key: str | None = None,
) -> Operation[int]:
    """Adds to the number in a linearizable key, and returns it. Only a new key gets the TTL.

    Calls with one `idempotency_key` count once within the idempotency window, two minutes by
    default. A key takes 1,024 such named writes in that time, and refuses further ones.
    """
    fields = _fields("increment", key, None, ttl, by=by, min=min, max=max)
    return Operation(fields | _name(idempotency_key), Reply.number)


def _name(idempotency_key: str | None) -> Fields:
    if idempotency_key is None:
        return {}
    if not isinstance(idempotency_key, str) or not re.fullmatch("[!-~]{1,64}", idempotency_key):
        rule = "1 to 64 visible ASCII characters, without spaces"
        raise ValueError(f"idempotency_key: {idempotency_key!r}, but must be {rule}")
    return {"idempotency_key": idempotency_key}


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
    if context is None:
        return {"replace": True} if if_version is None else {}
    if not isinstance(context, str):
        raise TypeError(f"context: {type(context).__name__}, but must be the `context` of a result")
    if if_version is not None:
        expected = f'"{if_version:d}"' if if_version else "?"
        if context.startswith(('"', "?")) and not context.startswith(expected):
            raise ValueError(f"context: not of the version {if_version}; pass only one of the two")
        return {}
    if context.startswith('"'):
        return {"if_match": context}
    may_be_linearizable = context.startswith("?") and sort is None
    return {"context": context.lstrip("?"), "if_none_match": "*" if may_be_linearizable else None}
