"""What reads and writes return."""

import json
import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import timedelta
from time import monotonic
from typing import Any

from ._errors import SiblingsError


@dataclass(frozen=True)
class Value:
    """One value of a key. Times count from the Unix epoch; only siblings surely have `time_ms`."""

    data: bytes
    content_type: str | None = None
    expires_ms: int | None = None
    time_ms: int | None = field(default=None, compare=False)

    @property
    def text(self) -> str:
        return self.data.decode()

    def json(self) -> Any:
        return json.loads(self.data)


Data = str | bytes | Value
Resolver = Callable[[list[Value]], Data]
Seconds = float | timedelta


def seconds(name: str, time: Seconds, least: float) -> float:
    number = time.total_seconds() if isinstance(time, timedelta) else time
    if not isinstance(number, int | float) or not number >= least:
        raise ValueError(f"{name}: {time!r}, but must be seconds or a timedelta, from {least} s on")
    return number


def deadline_after(wait: Seconds | None) -> float:
    return math.inf if wait is None else monotonic() + seconds("wait", wait, 0)


def ttl_ms(ttl: Seconds | None) -> int | None:
    if ttl is None:
        return None

    # To a node 0 means never, which a ttl that has run out must not become.
    time = seconds("ttl", ttl, 0.001)
    return 0 if time == math.inf else math.ceil(time * 1000)


def as_value(data: Data) -> Value:
    if isinstance(data, str):
        return Value(data.encode(), "text/plain; charset=utf-8")
    if isinstance(data, bytes | bytearray | memoryview):
        return Value(bytes(data))
    if isinstance(data, Value):
        return replace(data, data=as_value(data.data).data)
    raise TypeError(f"value: {type(data).__name__}, but must be str or bytes; try json.dumps")


def last_writer(siblings: list[Value]) -> Value:
    """A resolver that keeps the value that was written last, and hides the others."""
    return max(siblings, key=lambda value: (value.time_ms or 0, value.data))


@dataclass(frozen=True)
class Written:
    """`context` covers the write. `version` is 0 unless the key is linearizable and has a value.

    `degraded` says that the read before the write may have missed values, which then stay.
    `remains` names the types of other data that a delete has left under the key, such as "map".
    """

    context: str
    version: int
    degraded: bool = field(default=False, compare=False, kw_only=True)
    remains: tuple[str, ...] = field(default=(), compare=False, kw_only=True)


@dataclass(frozen=True)
class Entry:
    """The values of a key, with `context` and `version` for its next write. False if it has none.

    `degraded` says that too few replicas have answered, so the key may have other or later values.
    """

    values: list[Value]
    context: str
    version: int
    degraded: bool = field(default=False, compare=False, kw_only=True)

    def __bool__(self) -> bool:
        return bool(self.values)

    @property
    def value(self) -> Value | None:
        """The only value, or None. Raises `SiblingsError` if there are several."""
        if len(self.values) > 1:
            count = len(self.values)
            remedy = "merge `values`, or use a resolver or a last-writer-wins keyspace"
            raise SiblingsError(f"the key has {count} values: {remedy}")
        return self.values[0] if self.values else None


@dataclass(frozen=True)
class Item(Entry):
    """An entry of a range, with its sort key."""

    sort: str
