"""An address, and one exchange of HTTP/1.1 without its I/O."""

import re
import ssl
from dataclasses import dataclass
from urllib.parse import urlsplit

import h11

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


@dataclass(frozen=True)
class Address:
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
        self._http = h11.Connection(h11.CLIENT, max_incomplete_event_size=HEAD_BYTES_MAX)
        self._head: h11.Response | None = None
        self._chunks: list[bytes | bytearray] = []
        for name, value in request.headers.items():
            if not re.fullmatch("([!-~]([ -~]*[!-~])?)?", value):
                raise ValueError(f"{name}: must be visible ASCII")
        framing = [("host", address.authority), ("content-length", str(len(request.body)))]
        headers = [*framing, *request.headers.items()]
        head = h11.Request(
            method=request.method, target=address.path + request.target, headers=headers
        )
        events: list[h11.Event] = [head, h11.Data(request.body), h11.EndOfMessage()]
        self.request = b"".join(self._http.send(event) or b"" for event in events)

    @property
    def is_reusable(self) -> bool:
        # Behind a load balancer, only a new connection may lead to another backend.
        return self._http.their_state is h11.DONE and not self.is_foreign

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
        if not data and not self._head:
            raise ConnectionError("the connection has ended without an answer")
        self._http.receive_data(data)
        while (event := self._http.next_event()) is not h11.NEED_DATA:
            if isinstance(event, h11.Response):
                self._head = event
            elif isinstance(event, h11.Data):
                self._chunks.append(event.data)
            elif isinstance(event, h11.EndOfMessage) and (head := self._head):
                headers = {name.decode(): value.decode("latin-1") for name, value in head.headers}
                if re.fullmatch("[0-9a-f]{16}", named := headers.get(CLUSTER_HEADER, "")):
                    self.cluster = named
                self.predecessor = headers.get(PREDECESSOR_HEADER, "")
                self.members = re.findall("[^,]+", headers.get(MEMBERS_HEADER, ""))
                self.replies = decode(self._op, head.status_code, headers, b"".join(self._chunks))
                return

    def fail(self, error: Exception) -> None:
        # With TLS 1.3, the refusal of the caller's certificate arrives after the request is sent.
        reason = getattr(error, "reason", None) if isinstance(error, ssl.SSLError) else None
        self.is_mistrusted = bool(re.search(MISTRUSTED, reason or ""))
        waited = self.timeout if self.is_sent else self.connect_timeout
        cause = str(error) or f"no answer within {waited:.2g} s"
        hint = "; check the scheme, `ca` and `cert`" if self.is_mistrusted else ""
        detail = f"{self.address.authority}: {cause}{hint}"
        self.replies = [Reply.failed(0, detail, self.is_sent and not self.is_mistrusted)]
