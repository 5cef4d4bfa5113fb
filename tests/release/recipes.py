#!/usr/bin/env python3
"""Runs a section of docs/guides/containers.md in the current folder, for docker.sh.

tests/release/recipes.py HEADING

The blocks follow the rules of tests/manual/README.md, and no command may print an unexpected
warning. Only names and a port differ from the page, so that the test can share an engine with other
containers. They come from the variables that Compose reads.
"""

import os
import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests/manual"))
from page import Command, Failure, parse
from reader import Reader
from shell import Outcome, Shell

GUIDE = ROOT / "docs/guides/containers.md"
MARKER = "<!-- not run: needs Docker; tests/release/docker.sh runs it -->"
PATIENCE_S = 240
# The guide leaves access tokens out of its backups, and says to create new ones.
NO_TOKENS = "the backup was made without --tokens"


class WatchfulShell(Shell):
    """A shell that keeps the warnings of the latest command."""

    warnings: list[str]

    def run(self, command: str, patience_s: float) -> Outcome:
        outcome = super().run(command, patience_s)
        warnings = re.findall(r"(?im)^.*\bwarn.*", outcome.printed())
        self.warnings = [each for each in warnings if NO_TOKENS not in each]
        return outcome

    def close(self) -> None:
        """Ends the shell, also within a loop that waits."""
        self._bash.kill()


def renamed(text: str) -> str:
    project = os.environ["COMPOSE_PROJECT_NAME"]
    names = {
        r"\bdynamokv(?= serve| certs| secret create)": os.environ["DYNAMOKV_IMAGE"],
        r"\bdynamokv_": f"{project}_",
        r"\bkv\b": project,
        r"(?<=localhost:|127\.0\.0\.1:)8080": os.environ["DYNAMOKV_HTTP_PORT"],
    }
    for pattern, name in names.items():
        text = re.sub(pattern, name, text)
    return text


def commands(heading: str) -> list[Command]:
    """Returns the commands of a section, after the functions that earlier sections define."""
    page = renamed(GUIDE.read_text()).replace(MARKER, "")
    section = re.search(rf"(?ms)^#+ {re.escape(heading)}$.*?(?=^##|\Z)", page)
    if not section:
        sys.exit(f"{GUIDE} has no section `{heading}`")

    first = page.count("\n", 0, section.start())
    return [
        step
        for step in parse(page[: section.end()])
        if isinstance(step, Command)
        and (step.line > first or re.match(r"\w+\(\) \{", step.text))
    ]


def main() -> None:
    shell = WatchfulShell()
    if os.geteuid() == 0:
        shell.run('sudo() { "$@"; }', PATIENCE_S)

    reader = Reader({"": shell}, PATIENCE_S)
    try:
        for command in commands(sys.argv[1]):
            reader.follow(command)
            if shell.warnings:
                raise Failure(command.line, "\n".join(shell.warnings))
    except Failure as failure:
        sys.exit(f"{GUIDE}:{failure.line}: {failure.message}")
    finally:
        shell.close()


if __name__ == "__main__":
    main()
