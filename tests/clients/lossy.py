"""A proxy that cuts the connection of a write: in place of its answer, or before it arrives late."""

import select
import socket
import threading
from contextlib import suppress

# All clients begin their idempotency keys with this, by HTTP and by gRPC.
WRITE = b"@slot/"
# An addition has none. JSON names its amount; for gRPC the cases mark its key or field.
ADDITIONS = (b'"amount"', b"added-once")
# Nor has the delete of a range, whose key the cases mark.
RANGE = b"late-range"
HTTP2 = b"PRI * HTTP/2"
PREFACE_BYTES = 24
# A client that is silent for so long has sent all of its request.
SILENCE_S = 0.1


class Delay:
    """One write that a proxy holds back."""

    def __init__(self) -> None:
        self.released = threading.Event()
        self.answered = threading.Event()


class Losses:
    """The answers that the proxies are still to lose, and those that they have lost."""

    def __init__(self) -> None:
        self.left = self.lost = 0
        self.delays: list[Delay] = []
        self._lock = threading.Lock()

    def take(self) -> bool:
        with self._lock:
            loses = self.left > 0
            self.left, self.lost = self.left - loses, self.lost + loses
            return loses


def start(upstream: str, losses: Losses) -> str:
    """Returns the address of a proxy that runs until the process ends."""
    listener = socket.create_server(("127.0.0.1", 0))

    def accept() -> None:
        while True:
            link = Link(listener.accept()[0], losses)
            threading.Thread(target=link.run, args=(upstream,), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return f"127.0.0.1:{listener.getsockname()[1]}"


def is_write(data: bytes) -> bool:
    return any(mark in data for mark in (WRITE, RANGE, *ADDITIONS))


class Link:
    def __init__(self, client: socket.socket, losses: Losses) -> None:
        self.client, self.losses = client, losses
        self.is_http2 = False
        # The streams that await the answer to a write. HTTP/1 has only stream 0.
        self.writes: set[int] = set()
        self.sent = b""
        self.next_frame = PREFACE_BYTES
        self.delay: Delay | None = None

    def run(self, upstream: str) -> None:
        host, port = upstream.split(":")
        with (
            suppress(OSError),
            self.client,
            socket.create_connection((host, int(port))) as server,
        ):
            self.is_http2 = self.client.recv(64, socket.MSG_PEEK).startswith(HTTP2)
            threading.Thread(target=self.requests, args=(server,), daemon=True).start()
            try:
                self.answers(server)
            finally:
                self.client.shutdown(socket.SHUT_RDWR)

    def requests(self, server: socket.socket) -> None:
        with suppress(OSError):
            while data := self.receive():
                if is_write(data) and self.losses.delays:
                    self.hold_back()
                    server.sendall(data)
                    return
                self.note_writes(data)
                server.sendall(data)
            server.shutdown(socket.SHUT_RDWR)

    def note_writes(self, data: bytes) -> None:
        """A cut at the answer of another stream, such as a probe, would cancel the write."""
        if not self.is_http2:
            if is_write(data):
                self.writes.add(0)
            return

        self.sent += data
        while len(frames := self.sent[self.next_frame :]) >= 9:
            size = 9 + int.from_bytes(frames[:3])
            if len(frames) < size:
                return
            if is_write(frames[:size]):
                self.writes.add(int.from_bytes(frames[5:9]))
            self.sent = frames
            self.next_frame = size

    def receive(self) -> bytes:
        data = self.client.recv(1 << 16)
        # A head that went on without its body would start the timeout of the server.
        while self.losses.delays and select.select([self.client], [], [], SILENCE_S)[0]:
            if not (more := self.client.recv(1 << 16)):
                break
            data += more
        return data

    def hold_back(self) -> None:
        self.delay = self.losses.delays.pop()
        self.client.shutdown(socket.SHUT_RDWR)
        self.delay.released.wait()

    def answers(self, server: socket.socket) -> None:
        stream = server.makefile("rb")
        while stream.peek():
            data = stream.read(9) if self.is_http2 else stream.read1()
            # In HTTP/2 the answer is data, or headers that end a stream. Other frames can be earlier.
            is_answer = (
                not self.is_http2 or data[3] == 0 or (data[3] == 1 and data[4] & 1)
            )
            if self.is_http2:
                data += stream.read(int.from_bytes(data[:3]))
            if self.delay:
                if is_answer:
                    self.delay.answered.set()
                    return
                continue
            stream_id = int.from_bytes(data[5:9]) if self.is_http2 else 0
            if is_answer and stream_id in self.writes:
                if self.losses.take():
                    return
                self.writes.discard(stream_id)
            self.client.sendall(data)
