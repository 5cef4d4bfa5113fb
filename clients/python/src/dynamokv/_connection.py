"""An address, and one exchange of HTTP/1.1 without its I/O."""

import re
import ssl
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple
from urllib.parse import urlsplit

import httptools

from ._http import (
    CLUSTER_HEADER,
    MEMBERS_HEADER,
    MISDIRECTED,
    PREDECESSOR_HEADER,
    Reply,
    Request,
    decode,
)

# Room for the largest context.
HEAD_BYTES_MAX = 1 << 20
MISTRUSTED = "CERTIFICATE|UNKNOWN_CA|ALERT_DECRYPT_ERROR|WRONG_VERSION"
VISIBLE = re.compile("([!-~]([ -~]*[!-~])?)?")
CLUSTER_ID = re.compile("[0-9a-f]{16}")


class Address(NamedTuple):
    host: str
    port: int
    is_secure: bool
    authority: str
    path: str

    @staticmethod
    def parse(text: str, scheme: str) -> "Address":
        url = urlsplit(text if "://" in text else f"{scheme}://{text}")
        if url.scheme not in ("http", "https") or not url.hostname or url.username or url.query:
            raise ValueError(f"address: {text!r}, but must be HOST:PORT or a URL of http(s)")
        is_secure = url.scheme == "https"
        port = url.port or (8080 if "://" not in text else 443 if is_secure else 80)
        return Address(url.hostname, port, is_secure, url.netloc, url.path.rstrip("/"))


class Response:
    """A response of HTTP/1.1, as it arrives."""

    def __init__(self) -> None:
        self._headers: dict[bytes, bytes] = {}
        self._chunks: list[bytes] = []
        self._stages = ["none"]
        self._head_bytes = 0
        self._is_closed = False
        # The parser would turn the exception of a signal handler into an error of its own, so no
        # callback runs Python code.
        callbacks = SimpleNamespace(
            on_message_begin=partial(self._stages.append, "head"),
            on_header=self._headers.__setitem__,
            on_headers_complete=partial(self._stages.append, "body"),
            on_body=self._chunks.append,
            on_message_complete=partial(self._stages.append, "end"),
        )
        self._parser = httptools.HttpResponseParser(callbacks)

    def receive(self, data: bytes) -> bool:
        """Takes what has arrived, or nothing at the end. Returns whether the response is whole."""
        if not data:
            self._is_closed = True
            if self._stages[-1] != "body":
                raise ConnectionError("the connection has ended without an answer")
            if self.headers.keys() & {"content-length", "transfer-encoding"}:
                raise ConnectionError("the connection has ended within the answer")
            return True

        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            raise ConnectionError(f"the answer is not HTTP/1.1: {error}") from None

        if self._stages[-1] == "head":
            self._head_bytes += len(data)
            if self._head_bytes > HEAD_BYTES_MAX:
                raise ConnectionError(f"the head of the answer exceeds {HEAD_BYTES_MAX} bytes")
        # Another response follows an informational one.
        return self._stages[-1] == "end" and self.status >= 200

    @property
    def status(self) -> int:
        return self._parser.get_status_code()

    @property
    def headers(self) -> dict[str, str]:
        """By their names in lower case."""
        pairs = self._headers.items()
        return {name.decode().lower(): value.decode("latin-1").strip() for name, value in pairs}

    @property
    def body(self) -> bytes:
        return b"".join(self._chunks)

    def keeps_connection(self, headers: dict[str, str]) -> bool:
        is_last = self._is_closed or "close" in headers.get("connection", "").lower()
        return not is_last and self._parser.get_http_version() == "1.1"


class Exchange:
    """A request as bytes, and the parser of its response."""

    def __init__(self, address: Address, request: Request, timeout: float) -> None:
        self.address, self.timeout, self._op = address, timeout, request.op
        self.connect_timeout = timeout
        self.is_repeatable = True
        self.is_watch = request.op == "watch"
        self.is_probe = request.op == "probe"
        self.is_sent = self.is_mistrusted = False
        # The ids in the request and in the response; empty if that names none.
        self.asked_cluster = request.headers.get(CLUSTER_HEADER, "")
        self.cluster = ""
        # The cluster that the one of the response replaces, if a refusal names that.
        self.predecessor = ""
        # Of the addresses that a probe has listed, those at which that cluster has members.
        self.members: list[str] = []
        self.replies: list[Reply] = []
        self.is_reusable = False
        self.request = _as_bytes(address, request)
        self._response = Response()

    @property
    def is_foreign(self) -> bool:
        """The reason of a refusal does not tell this, since a gateway passes that of a node on."""
        return bool(self.asked_cluster and self.cluster) and self.cluster != self.asked_cluster

    @property
    def is_misdirected(self) -> bool:
        """Whether the address cannot serve the request, however often it is asked."""
        return self.is_mistrusted or self.replies[0].status == MISDIRECTED

    def receive(self, data: bytes) -> None:
        """Takes what has arrived, which is nothing if the connection has ended."""
        response = self._response
        if not response.receive(data):
            return

        headers = response.headers
        if CLUSTER_ID.fullmatch(named := headers.get(CLUSTER_HEADER, "")):
            self.cluster = named
        self.predecessor = headers.get(PREDECESSOR_HEADER, "")
        if members := headers.get(MEMBERS_HEADER):
            self.members = members.split(",")
        # Behind a load balancer, only a new connection may lead to another backend.
        may_stay = not (self.is_foreign or self.is_probe)
        self.is_reusable = may_stay and response.keeps_connection(headers)
        self.replies = decode(self._op, response.status, headers, response.body)

    def fail(self, error: Exception) -> None:
        # With TLS 1.3, the refusal of the caller's certificate arrives after the request is sent.
        reason = getattr(error, "reason", None) if isinstance(error, ssl.SSLError) else None
        self.is_mistrusted = bool(re.search(MISTRUSTED, reason or ""))
        waited = self.timeout if self.is_sent else self.connect_timeout
        cause = str(error) or f"no answer within {waited:.2g} s"
        hint = "; check the scheme, `ca` and `cert`" if self.is_mistrusted else ""
        detail = f"{self.address.authority}: {cause}{hint}"
        self.replies = [Reply.failed(0, detail, self.is_sent and not self.is_mistrusted)]


def _as_bytes(address: Address, request: Request) -> bytes:
    head = (
        f"{request.method} {address.path}{request.target} HTTP/1.1\r\n"
        f"host: {address.authority}\r\ncontent-length: {len(request.body)}\r\n"
    )
    for name, value in request.headers.items():
        if not VISIBLE.fullmatch(value):
            raise ValueError(f"{name}: must be visible ASCII")
        head += f"{name}: {value}\r\n"
    return f"{head}\r\n".encode("ascii") + request.body
