"""The plans of counters, sets and maps."""

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import ClassVar, Generic, TypeVar

from ._call import Call
from ._cluster import Cluster, Plan
from ._errors import NotAppliedError, RefusedError, UnknownOutcomeError
from ._http import Fields, Reply, key_bytes
from ._plans import BYTES_MAX, OPERATIONS_MAX, Page, Pages
from ._values import Seconds, as_value, ttl_ms
from ._watch import Watcher
from .ops import Key

T = TypeVar("T")
C_co = TypeVar("C_co", bound=Cluster, covariant=True)

WRITES = {
    "add": "crdt_add",
    "put": "crdt_write",
    "remove": "crdt_write",
    "delete": "crdt_write",
    "expire": "crdt_write",
    "persist": "crdt_write",
}
# What a node takes for a number: 64 bits, in decimal without `+`, spaces or leading zeros.
NUMBERS = range(-(1 << 63), 1 << 63)
DECIMAL = re.compile(rb"0|-?[1-9][0-9]{0,18}")


@dataclass(frozen=True)
class Field:
    """A field of a map. `data` is what was set, and `number` is what the next addition adds to.

    Data such as `b"5"` has a `number` too. Other data has one only after a concurrent addition.
    """

    name: str
    data: bytes | None = None
    number: int | None = None
    expires_ms: int | None = None

    @property
    def text(self) -> str | None:
        return None if self.data is None else self.data.decode()


class Handle(Generic[C_co]):
    """The counter, set or map of a key. Making a handle sends nothing.

    `degraded` says that too few replicas have answered for a call of this handle so far.
    """

    _type: ClassVar[str | None] = None

    def __init__(self, client: C_co, key: Key) -> None:
        self.degraded = False
        self._client = client
        self._key = key_bytes(key)
        self._key_base64 = _base64(key, "key")

    def _send(self, op: str, pinned: Cluster | None = None, /, **more: object) -> Plan[Fields]:
        request = {"op": op, "type": self._type, "key_base64": self._key_base64, **more}
        fields = {
            "op": WRITES.get(op, "crdt_read"),
            "key": self._key,
            "value": json.dumps(request).encode(),
            "content_type": "application/json",
        }

        cluster = pinned or self._client
        reply = yield from cluster._one(Call(cluster._keyspace, fields))
        if reply.is_degraded:
            self.degraded = True
        return reply.body

    def _watcher(self, read: Callable[[Fields], T], **more: object) -> Watcher[T]:
        def state(reply: Reply) -> Plan[T]:
            # The reply is complete, so this plan has no step.
            yield from ()
            self.degraded |= reply.is_degraded
            return read(reply.body)

        watched = {"type": self._type, "key_base64": self._key_base64, **more}
        return Watcher(self._client, watched, state)


def types(cluster: Cluster, key: Key) -> Plan[list[str]]:
    """Returns which of "counter", "set" and "map" a key is: several after concurrent writes."""
    return list((yield from Handle(cluster, key)._send("types"))["types"])


def get_number(handle: Handle[Cluster]) -> Plan[int]:
    """Returns the number, which is 0 if the counter is absent."""
    return int((yield from handle._send("get"))["number"])


def add(handle: Handle[Cluster], amount: int = 1) -> Plan[int]:
    """Adds, and returns the number. After an `UnknownOutcomeError` it counts at most once."""
    return add_to_field(handle, "", amount)


def add_to_field(handle: Handle[Cluster], field: Key, amount: int = 1) -> Plan[int]:
    """Adds, and returns the number. After an `UnknownOutcomeError` it counts at most once."""
    result = yield from handle._send("add", elements=[_named(field)], amount=str(amount))
    return int(result["number"])


def add_members(handle: Handle[Cluster], *members: Key, ttl: Seconds | None = None) -> Plan[None]:
    """Adds any number of members. Existing members get the new TTL."""
    yield from _count(handle, "put", _parts(members), ttl_ms=ttl_ms(ttl))


def set_field(
    handle: Handle[Cluster], field: Key, value: str | bytes | int, *, ttl: Seconds | None = None
) -> Plan[None]:
    """Sets a field to bytes, or to an integer of 64 bits, which is stored as its decimal text.

    Among concurrent sets, the last writer wins. A concurrent addition counts on top of a number.
    """
    element = _named(field) | {"base64": _base64(_field_bytes(value), "value")}
    yield from handle._send("put", elements=[element], ttl_ms=ttl_ms(ttl))


def remove(handle: Handle[Cluster], *names: Key) -> Plan[None]:
    """Removes these members or fields. Concurrent writes to them are kept."""
    yield from _count(handle, "remove", _parts(names))


def delete(handle: Handle[Cluster]) -> Plan[None]:
    """Deletes the current contents. Concurrent writes are kept."""
    yield from _count(handle, "delete", [None])


def expire(handle: Handle[Cluster], ttl: Seconds) -> Plan[bool]:
    """Lets the whole key expire after `ttl`. Returns whether it exists; if not, nothing changes."""
    if (milliseconds := ttl_ms(ttl)) == 0:
        return (yield from persist(handle))
    return bool((yield from handle._send("expire", ttl_ms=milliseconds))["count"])


def persist(handle: Handle[Cluster]) -> Plan[bool]:
    """Removes the expiry of the whole key. Returns whether the key exists."""
    return bool((yield from handle._send("persist"))["count"])


def ttl_(handle: Handle[Cluster]) -> Plan[float | None]:
    """Returns the seconds until the whole key expires; None if it does not, or is absent."""
    milliseconds = (yield from handle._send("ttl", type=None)).get("ttl_ms")
    return None if milliseconds is None else milliseconds / 1000


def size(handle: Handle[Cluster]) -> Plan[int]:
    """Counts the members or fields. The nodes read only those that have changed."""
    return _count(handle, "size", [None])


def get_field(handle: Handle[Cluster], field: Key) -> Plan[Field | None]:
    """Returns a field, or None if it is absent."""
    elements = (yield from handle._send("get", elements=[_named(field)]))["elements"]
    return _field(elements[0]) if elements else None


def contains(handle: Handle[Cluster], member: Key) -> Plan[bool]:
    """Returns whether the set has a member."""
    return (yield from get_field(handle, member)) is not None


def page_of_fields(
    handle: Handle[Cluster], start: Key = "", limit: int | None = None
) -> Plan[Page[Field]]:
    """Returns at most `limit` fields from the name `start` on; by default and at most 1,000."""
    return _fields((yield from handle._send("list", **_extent(start, limit))))


def page_of_members(
    handle: Handle[Cluster], start: Key = "", limit: int | None = None
) -> Plan[Page[str]]:
    """Returns at most `limit` members from `start` on; by default and at most 1,000."""
    return _members((yield from handle._send("list", **_extent(start, limit))))


def watch_number(handle: Handle[Cluster]) -> Watcher[int]:
    """Watches the number."""
    return handle._watcher(lambda result: int(result["number"]))


def watch_members(
    handle: Handle[Cluster], start: Key = "", limit: int | None = None
) -> Watcher[Page[str]]:
    """Watches the members that `page` returns."""
    return handle._watcher(_members, **_extent(start, limit))


def watch_fields(
    handle: Handle[Cluster], start: Key = "", limit: int | None = None
) -> Watcher[Page[Field]]:
    """Watches the fields that `page` returns."""
    return handle._watcher(_fields, **_extent(start, limit))


def pages(
    handle: Handle[Cluster], read: Callable[[Handle[Cluster], Key], Plan[Page[T]]]
) -> Pages[T]:
    rest: str | None = ""

    def advance(start: str) -> Plan[Page[T]]:
        nonlocal rest
        page = yield from read(handle, start)
        rest = page.next
        return page

    while rest is not None:
        yield advance(rest)


def _count(
    handle: Handle[Cluster], op: str, parts: Iterable[list[Fields] | None], **more: object
) -> Plan[int]:
    """Sends a request for each part, follows its cursors, and adds up the counts."""
    cluster = handle._client._pinned()
    counts: list[int] = []
    try:
        for part in parts:
            cursor = None
            while True:
                result = yield from handle._send(op, cluster, elements=part, cursor=cursor, **more)
                counts.append(result["count"])
                if not (cursor := result.get("cursor")):
                    break
    except (NotAppliedError, RefusedError) as error:
        if not counts or op not in WRITES:
            raise

        partial = UnknownOutcomeError(f"only some members or fields are changed; the rest: {error}")
        partial.reason = error.reason
        partial.limit = error.limit
        raise partial from error
    return sum(counts)


def _parts(names: Iterable[Key]) -> list[list[Fields]]:
    parts: list[list[Fields]] = []
    room = 0
    for element in map(_named, names):
        if room <= 0 or len(parts[-1]) == OPERATIONS_MAX:
            parts.append([])
            room = BYTES_MAX
        parts[-1].append(element)
        room -= len(element["name_base64"])
    return parts


def _extent(start: Key, limit: int | None) -> Fields:
    return {"from_base64": _base64(start, "start"), "limit": limit}


def _fields(result: Fields) -> Page[Field]:
    found = [_field(element) for element in result["elements"]]
    rest = _name(result["next_base64"]) if "next_base64" in result else None
    return Page(found, result["degraded"], rest)


def _members(result: Fields) -> Page[str]:
    page = _fields(result)
    return Page([field.name for field in page.found], page.degraded, page.next)


def _named(name: Key) -> Fields:
    return {"name_base64": _base64(name, "member or field")}


def _base64(data: Key, argument: str) -> str:
    return b64encode(key_bytes(data, argument)).decode()


def _name(base64: str) -> str:
    """Returns a name that is not UTF-8 as a listing returns such a key."""
    return b64decode(base64).decode(errors="surrogateescape")


def _field(element: Fields) -> Field:
    binary = b64decode(element["base64"]) if "base64" in element else None
    data = element["text"].encode() if "text" in element else binary
    return Field(
        element["name"] if "name" in element else _name(element["name_base64"]),
        data,
        int(element["number"]) if "number" in element else _parse_number(data),
        element.get("expires_ms"),
    )


def _parse_number(data: bytes | None) -> int | None:
    return int(data) if data and DECIMAL.fullmatch(data) and int(data) in NUMBERS else None


def _field_bytes(value: str | bytes | int) -> bytes:
    if isinstance(value, bool | float):
        raise TypeError(f"value: {value!r}, but must be str, bytes or int")
    if not isinstance(value, int):
        return as_value(value).data
    if not NUMBERS.start <= value < NUMBERS.stop:
        raise ValueError(f"value: {value}, but must be a signed integer of 64 bits; set it as str")
    return b"%d" % value
