"""What ends a call from outside: a signal handler, a cancellation, or another thread."""

import os
import signal
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from traceback import walk_tb


def is_interruption(error: BaseException | None) -> bool:
    """Returns whether an exception comes from outside the code that it ends.

    A signal handler may raise any type, even that of a socket's timeout, so only the traceback
    tells. There, a handler is a function that is installed, or that got the frame before its own.
    """
    if not isinstance(error, Exception):
        return error is not None

    handlers = map(signal.getsignal, signal.valid_signals())
    installed = [getattr(handler, "__code__", None) for handler in handlers]
    for (caller, _), (frame, _) in pairwise(walk_tb(error.__traceback__)):
        values = (v if type(v) is tuple else (v,) for v in frame.f_locals.values())
        if frame.f_code in installed or any(v is caller for each in values for v in each):
            return True
    return False


@contextmanager
def suppress_own(kind: type[Exception]) -> Iterator[None]:
    """As `suppress`, but lets the exceptions of signal handlers pass."""
    try:
        yield
    except kind as error:
        if is_interruption(error):
            raise


class Interrupted(Exception):
    """The call was ended from outside."""


class Interrupt:
    """Lets another thread end the waits of a blocking call."""

    def __init__(self) -> None:
        self._fired = threading.Event()
        # Reentrant, since a signal handler runs in the thread that waits.
        self._mutex = threading.RLock()
        # With the process that uses each: a shutdown in a forked child would reach its parent.
        self._connections: dict[socket.socket, int] = {}

    def fire(self) -> None:
        with self._mutex:
            self._fired.set()
            for connection, process in self._connections.items():
                if process == os.getpid():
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
                self._connections[connection] = os.getpid()
            self.check()
            yield
        except BaseException:
            with self._mutex:
                connection.close()
            raise
        finally:
            with self._mutex:
                self._connections.pop(connection, None)
