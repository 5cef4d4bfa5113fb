"""A pseudo-terminal, so that programs print what they would print for a person."""

import ctypes
import os
import re
from contextlib import suppress
from pathlib import Path

COLOUR = re.compile(r"\x1b\[[0-9;]*m")

# `os.openpty` cannot make a terminal of another machine, and `os.ptsname` needs Python 3.13.
_libc = ctypes.CDLL(None)
_libc.ptsname.restype = ctypes.c_char_p


class Terminal:
    """Collects what is written to `device`, on the machine whose files are below `root`."""

    def __init__(self, root: Path) -> None:
        flags = os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK
        self._master = os.open(root / "dev/ptmx", flags)
        self._received = b""
        self._is_closed = False

        _libc.unlockpt(self._master)
        self.device = Path(_libc.ptsname(self._master).decode())
        (root / self.device.relative_to("/")).chmod(0o622)

    def text(self) -> str:
        self.receive()
        return COLOUR.sub("", self._received.decode(errors="replace"))

    def receive(self) -> None:
        """Empties the buffer of the terminal. A program blocks while that is full."""
        if self._is_closed:
            return
        try:
            with suppress(BlockingIOError):
                while chunk := os.read(self._master, 65536):
                    self._received += chunk
        except OSError:
            # The last program that wrote to it has ended.
            os.close(self._master)
            self._is_closed = True
