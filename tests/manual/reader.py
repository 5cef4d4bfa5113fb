"""Follows the steps of a page as a reader would, and stops at the first surprise."""

import re
import textwrap
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from matching import WILDCARD, matches
from page import Command, Failure
from shell import Outcome, Shell

# What a server prints when it is ready, by the command that starts it.
READY = {
    r"(dynamokv|--example) playground\b": "Ctrl-C",
    r"dynamokv (serve|gateway|join|replace)\b": " listens on ",
}


@dataclass
class Reader:
    """`shells` has a session for each machine that a prompt may name."""

    shells: dict[str, Shell]
    patience_s: float

    def follow(self, command: Command) -> None:
        if command.machine not in self.shells:
            raise Failure(command.line, f"there is no machine {command.machine}")

        if command.is_in_background:
            self._start(command)
        else:
            self._check(command)

    def _check(self, command: Command) -> None:
        for _ in self._attempts():
            outcome = self._run(command)
            if _is_as_shown(command, outcome):
                return
            if not command.is_polled:
                break
        raise _failure(command, outcome, f"exited with status {outcome.status}")

    def _start(self, command: Command) -> None:
        outcome = self._run(command)
        for _ in self._attempts():
            beginning = f"{command.output}\n{WILDCARD}"
            if matches(beginning, outcome.printed()) and _is_ready(command, outcome):
                return
        raise _failure(command, outcome, "did not become ready")

    def _run(self, command: Command) -> Outcome:
        outcome = self.shells[command.machine].run(command.text, self.patience_s)
        if outcome.status is None:
            raise _failure(command, outcome, "did not return")
        return outcome

    def _attempts(self) -> Iterator[None]:
        deadline = time.monotonic() + self.patience_s
        yield
        while time.monotonic() < deadline:
            time.sleep(0.25)
            yield


def _is_as_shown(command: Command, outcome: Outcome) -> bool:
    if command.output in ("", WILDCARD):
        return outcome.status == 0

    # A page may show a command that fails, but a wildcard must not hide the failure.
    printed = outcome.printed()
    hides_error = (
        outcome.status and "error:" in printed and "error" not in command.output
    )
    return not hides_error and matches(command.output, printed)


def _is_ready(command: Command, outcome: Outcome) -> bool:
    signs = [sign for server, sign in READY.items() if re.search(server, command.text)]
    return all(
        sign in outcome.printed() or sign in _log_of(outcome.job) for sign in signs
    )


def _log_of(job: int) -> str:
    """Reads the file to which the page has redirected a job's output, if there is one."""
    log = Path(f"/proc/{job}/fd/1")
    try:
        return log.read_text() if log.is_file() else ""
    except OSError:
        return ""


def _failure(command: Command, outcome: Outcome, what: str) -> Failure:
    sections = {
        f"this command {what}": f"{command.machine}$ {command.text}",
        "expected": command.output or "(success)",
        "actual": outcome.printed().rstrip() or "(no output)",
    }
    message = "\n".join(
        f"{title}:\n{textwrap.indent(text, '    ')}" for title, text in sections.items()
    )
    return Failure(command.line, message)
