"""A bash session that takes one command at a time."""

import re
import select
import shlex
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from terminal import Terminal

# Bash reports the end of a background job during whichever command comes next.
JOB_NOTICE = re.compile(
    r"^(\[\d+\][-+ ] +[A-Z]|bash: line \d+: +\d+ ).*\n", re.MULTILINE
)


@dataclass
class Outcome:
    """`status` is None if the command hangs or has ended the shell. `job` is bash's `$!`."""

    terminal: Terminal
    status: int | None = None
    job: int = 0

    def printed(self) -> str:
        return JOB_NOTICE.sub("", self.terminal.text())


class Shell:
    """Runs bash behind `prefix`, where `root` is the folder that it sees as `/`."""

    def __init__(self, prefix: Sequence[str] = (), root: Path = Path("/")) -> None:
        self._root = root
        self._terminals: list[Terminal] = []
        self._bash = subprocess.Popen(
            [*prefix, "bash"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            # Without a controlling terminal, no command can wait for an answer.
            start_new_session=True,
        )

        self._send("export TERM=dumb PAGER=cat")

        # Jobs get signals as in a terminal. The trap records each failure, also in a loop.
        self._send("set -m; trap '_status=$?' ERR")

    def run(self, command: str, patience_s: float) -> Outcome:
        assert self._bash.stdout

        # With a terminal for each command, background jobs do not write into later output.
        terminal = Terminal(self._root)
        self._terminals.append(terminal)

        # The subshell restores `$?`, for pages that show an exit status.
        self._send("_previous=${_status:-0} _status=0; (exit $_previous) && :")
        self._send(
            f"eval {shlex.quote(command)} </dev/null &>{terminal.device}; echo $_status ${{!:-0}}"
        )

        deadline = time.monotonic() + patience_s
        while time.monotonic() < deadline:
            for each in self._terminals:
                each.receive()
            has_replied, _, _ = select.select([self._bash.stdout], [], [], 0.01)
            if has_replied:
                return Outcome(
                    terminal, *map(int, self._bash.stdout.readline().split())
                )
        return Outcome(terminal)

    def _send(self, line: str) -> None:
        print(line, file=self._bash.stdin, flush=True)
