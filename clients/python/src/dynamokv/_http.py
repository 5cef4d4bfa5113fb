"""The HTTP interface of DynamoKV: fields become a request, and a response becomes replies."""

import json
import re
from base64 import b64decode, b64encode
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, unquote_to_bytes

from ._values import Entry, Value, Written

# Named as in a batch, but with `key`, `sort` and `value` as bytes. None is left out.
Fields = dict[str, Any]

# Without the second type, a node of 0.1.1 withholds degraded reads.
ACCEPT = "application/json, application/problem+json"
JSON_HEADERS = {"accept": ACCEPT, "content-type": "application/json"}
ROUTES = {
    "get": ("GET", "keys/"),
    "put": ("PUT", "keys/"),
    "touch": ("PATCH", "keys/"),
    "delete": ("DELETE", "keys/"),
    "delete_all": ("DELETE", "keys/"),
    "increment": ("POST", "keys/"),
    "settle": ("POST", "keys/"),
    "keys": ("GET", "keys"),
    "partition_keys": ("GET", "items"),
    "range": ("GET", "items/"),
    "delete_range": ("DELETE", "items/"),
    "crdt_read": ("POST", "crdts"),
    "crdt_write": ("POST", "crdts"),
    "crdt_add": ("POST", "crdts"),
    "watch": ("POST", "watch"),
    "create_keyspace": ("PUT", ""),
}
HEADERS = {
    "after": "dynamokv-after",
    "content_type": "content-type",
    "context": "dynamokv-context",
    "idempotency_key": "idempotency-key",
    "if_match": "if-match",
    "if_none_match": "if-none-match",
}
PARAMETERS = {"by": "increment", "page": "after"}
# The flags that select an operation among those of its route.
FLAGS = {"settle": "settle", "delete_all": "all"}
IN_BASE64 = {
    "key": "key_base64",
    "sort": "sort_base64",
    "from": "from_base64",
    "to": "to_base64",
    "value": "base64",
}
ANSWERS = {"values", "keys", "items", "deleted", "applied", "keyspace"}
CRDT_ANSWERS = {"number", "elements", "count", "types"}
WRONG_SERVER = "wrong_server"
WRONG_CLUSTER = "wrong_cluster"
CLUSTER_HEADER = "dynamokv-cluster"
PREDECESSOR_HEADER = "dynamokv-predecessor"
MEMBERS_HEADER = "dynamokv-members"
# The status of a reply after which only another address can help.
MISDIRECTED = 421
# Of target and headers; nginx takes lines of 8 KiB. A longer request goes as a batch of one.
HEAD_BYTES_MAX = 7500


@dataclass
class Request:
    op: str
    method: str
    target: str
    headers: dict[str, str]
    body: bytes


class Reply:
    """The answer to one operation, as in a batch. The status is 0 if no node has answered."""

    __slots__ = ("body", "clock_ms", "problem", "status")

    def __init__(self, status: int, body: Fields | None = None) -> None:
        self.status = status
        self.body = body or {}
        self.problem: Fields = self.body.get("problem", {})
        # The clock of the cluster, or 0 if the reply does not tell it.
        self.clock_ms = int(self.body.get("clock_ms") or self.problem.get("clock_ms") or 0)

    @staticmethod
    def failed(status: int, detail: str, may_be_applied: bool) -> "Reply":
        outcome = "unknown" if may_be_applied else "not_applied"
        return Reply(status, {"problem": {"detail": detail, "outcome": outcome}})

    @property
    def version(self) -> int:
        return int((self.body.get("etag") or "0").strip('"'))

    @property
    def is_degraded(self) -> bool:
        return bool(self.body.get("degraded"))

    @property
    def is_last_writer(self) -> bool:
        return bool(self.body.get("last_writer"))

    @property
    def is_too_late(self) -> bool:
        """Whether a write was refused for its deadline."""
        return self.problem.get("reason") == "too_late" and self.clock_ms > 0

    def _context(self, has_value: bool) -> str:
        """Programs store these contexts, and `ops` makes conditions of them."""
        context = self.body.get("context") or ""
        # Without a value, it looks like a deleted key until a condition is refused.
        return str(
            self.body.get("etag") or (f"?{context}" if context and not has_value else context)
        )

    def entry(self) -> Entry:
        values = [_value(found) for found in self.body["values"]]
        return Entry(values, self._context(bool(values)), self.version, degraded=self.is_degraded)

    def written(self) -> Written:
        return Written(self._context(True), self.version, degraded=self.is_degraded)

    def deleted(self) -> Written:
        remains = tuple(self.body.get("remains", ()))
        return Written(self._context(False), 0, degraded=self.is_degraded, remains=remains)

    def touched(self) -> Written | None:
        return None if self.status == 404 else self.written()

    def number(self) -> int:
        return int(self.body["value"])


def key_bytes(key: str | bytes, name: str = "key") -> bytes:
    if not isinstance(key, str | bytes):
        raise TypeError(f"{name}: {type(key).__name__}, but must be str or bytes")
    return key.encode(errors="surrogateescape") if isinstance(key, str) else key


def listed_key(encoded: str) -> str:
    """Returns a key that is not UTF-8 as `os.listdir` does, so that it can be passed back."""
    return unquote_to_bytes(encoded.removeprefix("?key=")).decode(errors="surrogateescape")


def encode(keyspace: str, operations: list[Fields], options: Fields) -> Request:
    base, first = f"/v1/keyspaces/{quote(keyspace, safe='')}", _given(operations[0])
    op = first.pop("op")
    if op == "watch":
        preferences = {"prefer": "in-turn"} if first.pop("in_turn", False) else {}
        request = _posted(op, base, options | {"w": None}, _as_json(first))
        request.headers |= preferences
        return request

    if op == "create_keyspace":
        target = f"{base}?timeout_ms={options['timeout_ms']}"
        return Request(op, "PUT", target, dict(JSON_HEADERS), first["value"])

    (method, route), body = ROUTES[op], first.pop("value", b"")
    headers = {header: first.pop(name) for name, header in HEADERS.items() if name in first}
    query = {PARAMETERS.get(name, name): value for name, value in first.items()}
    usable = {"timeout_ms", "r" if method == "GET" else "w", "mode" if route == "keys/" else ""}
    if route == "crdts":
        # The body names the key.
        del query["key"]
        usable = set(options)
    elif op == "delete_range":
        usable.add("r")
    query |= {name: value for name, value in _given(options).items() if name in usable}
    if op in FLAGS:
        query[FLAGS[op]] = True
    # In the query, no proxy takes the key `..` for a step in the path.
    target = f"{base}/{route}?{_query(query)}"
    fits = len(target) + sum(map(len, headers.values())) <= HEAD_BYTES_MAX
    if len(operations) == 1 and (fits or route != "keys/"):
        headers.update(accept=ACCEPT, prefer="context-in-body")
        return Request(op, method, target, headers, body)
    return _posted("batch", base, options, {"operations": [*map(_as_json, operations)]})


def _posted(route: str, base: str, options: Fields, body: Fields) -> Request:
    target = f"{base}/{route}?{_query(_given(options))}"
    return Request(route, "POST", target, dict(JSON_HEADERS), json.dumps(body).encode())


def decode(op: str, status: int, headers: dict[str, str], body: bytes) -> list[Reply]:
    """Returns the reply to each operation, or one that holds for all."""
    fields: Fields = {
        # A proxy that compresses makes the tag weak, but it still names the version.
        "etag": headers.get("etag", "").removeprefix("W/"),
        "degraded": headers.get("dynamokv-degraded") == "true",
        "last_writer": headers.get("dynamokv-last-writer") == "true",
    }
    if remains := headers.get("dynamokv-remains"):
        fields["remains"] = re.findall(r"\w+", remains)
    is_crdt = op.startswith("crdt_")
    try:
        fields["clock_ms"] = int(headers.get("dynamokv-clock-ms", 0))
        if status == 404 and "dynamokv-context" in headers and op == "get":
            fields.update(values=[], context=headers["dynamokv-context"])
        elif status >= 400:
            problem = json.loads(body)
            if "outcome" not in problem:
                raise ValueError
            fields["problem"] = problem
        elif op == "batch":
            return [Reply(result["status"], result) for result in json.loads(body)["results"]]
        elif op == "watch":
            answer = json.loads(body)
            fields.update(changed=answer["changed"], token=answer["token"])
            fields["behind"] = answer.get("behind", False)
            fields.update(answer.get("key") or answer.get("range") or answer.get("crdt") or {})
        elif op == "get" and status == 200:
            value = {"data": body, "content_type": headers.get("content-type")}
            value["expires_ms"] = headers.get("dynamokv-expires-ms")
            fields.update(values=[value], context=headers["dynamokv-context"])
        elif op in ("put", "touch", "delete"):
            context = headers.get("dynamokv-context")
            fields["context"] = json.loads(body)["context"] if context is None else context
        elif op == "increment":
            fields["value"] = int(body)
        elif (CRDT_ANSWERS if is_crdt else ANSWERS).isdisjoint(answer := json.loads(body)):
            raise ValueError
        else:
            fields.update(answer)
    except (ValueError, KeyError, TypeError):
        return [_of_another_server(status, body, is_crdt)]
    return [Reply(status, fields)]


def _of_another_server(status: int, body: bytes, is_crdt: bool) -> Reply:
    text = body[:300].decode(errors="replace").strip()
    detail = f"status {status}, which is not from DynamoKV's HTTP interface: {text}"
    # A proxy may have passed the request on before its own timeout.
    may_be_applied = status >= 500 or (is_crdt and status in (200, 408))

    reply = Reply.failed(status, detail, may_be_applied)
    if status < 400 or status in (404, 405, MISDIRECTED):
        reply.status = MISDIRECTED
        reply.problem["reason"] = WRONG_SERVER
    return reply


def _given(fields: Fields) -> Fields:
    return {name: value for name, value in fields.items() if value is not None}


def _query(fields: Fields) -> str:
    return "&".join([f"{name}={_escaped(value)}" for name, value in fields.items()])


def _escaped(value: object) -> str:
    if isinstance(value, int):
        return "true" if value is True else str(value)
    return quote(value if isinstance(value, bytes) else str(value), safe="")


def _as_json(fields: Fields) -> Fields:
    return {
        IN_BASE64.get(name, name): b64encode(value).decode() if name in IN_BASE64 else value
        for name, value in _given(fields).items()
    }


def _value(found: Fields) -> Value:
    if (data := found.get("data")) is None:
        text = found.get("text")
        data = b64decode(found.get("base64") or found["value"]) if text is None else text.encode()
    expires_ms = int(found["expires_ms"]) if found.get("expires_ms") else None
    # A single read names this type for a value without one.
    content_type = found.get("content_type") or "application/octet-stream"
    return Value(data, content_type, expires_ms, found.get("time_ms"))
