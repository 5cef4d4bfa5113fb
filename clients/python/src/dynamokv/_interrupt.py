"""Lets another thread end the waits of a blocking call."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress


class Interrupted(Exception):
    """The call was ended from outside."""


class Interrupt:
    def __init__(self) -> None:
        self._fired = threading.Event()
        # Reentrant, since a signal handler runs in the thread that waits.
        self._mutex = threading.RLock()
        self._connections: set[socket.socket] = set()

    def fire(self) -> None:
        with self._mutex:
            self._fired.set()
            for connection in self._connections:
                # The method of `SSLSocket` would take TLS from under the thread that uses it.
                with suppress(OSError):
                    socket.socket.shutdown(connection, socket.SHUT_RDWR)

    def check(self) -> None:
        if self._fired.is_set():
            raise Interrupted

    def sleep(self, seconds: float) -> None:
        self._fired.wait(seconds)
        self.check()

    @contextmanager
    def using(self, connection: socket.socket) -> Iterator[None]:
        """Makes the waits for a connection interruptible, and closes it after any exception."""
        try:
            with self._mutex:
                self._connections.add(connection)
            self.check()
            yield
        except BaseException:
            with self._mutex:
                connection.close()
            self.check()
            raise
        finally:
            with self._mutex:
                self._connections.discard(connection)
