"""A proxy on loopback that gives an S3 server the rules and the faults of other stores."""

from __future__ import annotations

import socket
import ssl
import struct
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

OUTAGE_S = 60


@dataclass(frozen=True)
class Refusal:
    status: int
    code: str


class Fault(Enum):
    CLOSE = auto()
    RESET = auto()
    # Sends half of the answer.
    CUT = auto()
    # These two last for OUTAGE_S.
    HANG = auto()
    STOP_LISTENING = auto()


# None passes the request on.
Verdict = Refusal | Fault | None
Rule = Callable[["Request"], Verdict]


class Request(BaseHTTPRequestHandler):
    server: Proxy
    body: bytes

    def relay(self) -> None:
        self.body = self.rfile.read(int(self.headers.get("content-length", 0)))
        with self.server.lock:
            verdict = self.server.rule(self)
            self.server.paths.append(self.path)
            self.server.verdicts.append(verdict)

        match verdict:
            case None | Fault.CUT:
                self.forward(is_cut=verdict is Fault.CUT)
            case Refusal(status, code):
                self.send_response_only(status)
                self.send_body(f"<Error><Code>{code}</Code></Error>".encode())
            case Fault.RESET:
                no_linger = struct.pack("ii", 1, 0)
                self.connection.setsockopt(
                    socket.SOL_SOCKET, socket.SO_LINGER, no_linger
                )
                self.connection.close()
            case Fault.HANG:
                time.sleep(OUTAGE_S)
            case Fault.STOP_LISTENING:
                self.server.pause()

    do_GET = do_PUT = do_POST = do_DELETE = relay

    def forward(self, is_cut: bool) -> None:
        upstream = HTTPConnection(self.server.upstream)
        upstream.request(self.command, self.path, self.body, dict(self.headers))
        answer = upstream.getresponse()

        self.send_response_only(answer.status)
        for name, value in answer.getheaders():
            if name.lower() not in {"content-length", "transfer-encoding"}:
                self.send_header(name, value)
        self.send_body(answer.read(), is_cut)

    def send_body(self, body: bytes, is_cut: bool = False) -> None:
        self.send_header("content-length", str(len(body)))
        try:
            self.end_headers()
            self.wfile.write(body[: len(body) // 2] if is_cut else body)
        except ConnectionError:
            # The command cancels its other requests when one is refused.
            pass


class Proxy(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, upstream: str, rule: Rule, tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.upstream = upstream
        self.rule = rule
        self.lock = threading.Lock()
        self.paths: list[str] = []
        self.verdicts: list[Verdict] = []

        scheme = "https" if tls else "http"
        self.url = f"{scheme}://127.0.0.1:{self.server_port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def pause(self) -> None:
        """Refuses connections for OUTAGE_S. A socket that does not listen keeps the port."""
        self.shutdown()

        # A process that another thread is starting shares the socket, so `close` alone may leave it
        # listening. Only Linux can shut a listener down.
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)
        self.socket.close()

        self.socket = socket.socket()
        self.server_bind()
        threading.Thread(target=self.resume_later, daemon=True).start()

    def resume_later(self) -> None:
        time.sleep(OUTAGE_S)
        self.server_activate()
        self.serve_forever()
