"""Turns the code blocks of a page into steps. README.md in this folder has the rules."""

import re
import shlex
import subprocess
import textwrap
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass

ELEMENT = re.compile(
    r"""
    ^[ ]*<!--[ ]run:[ ](?P<hidden>.*?)[ ]-->
    | (?:^[ ]*<!--[ ]not[ ]run:[ ](?P<reason>[^\n]+)[ ]-->\n+)?
      ^[ ]*(?P<fence>```+|~~~+)(?P<info>[^\n]*)\n(?P<body>.*?)^[ ]*(?P=fence)$
    | (?P<stray>^[ >]*(?:```|~~~|<!--[ ]*(?:not[ ])?run))
    """,
    re.VERBOSE | re.MULTILINE | re.DOTALL,
)
PROMPT = re.compile(r"(?P<machines>[a-z0-9,]*)\$ (?P<text>.*)")


@dataclass
class Failure(Exception):
    line: int
    message: str


@dataclass
class Command:
    line: int
    text: str
    output: str = ""
    machine: str = ""

    @property
    def is_polled(self) -> bool:
        return bool(re.search(r"\s# (after|until) .*\Z", self.text))

    @property
    def is_in_background(self) -> bool:
        return bool(re.search(r"&\s*(# .*)?\Z", self.text))


@dataclass
class RustProgram:
    line: int
    text: str
    output: str = ""


@dataclass
class NotRun:
    line: int
    reason: str


Step = Command | RustProgram | NotRun


def parse(page: str) -> list[Step]:
    steps: list[Step] = []
    for element in ELEMENT.finditer(page):
        line = page.count("\n", 0, element.start()) + 1
        previous = steps[-1] if steps else None

        if element["stray"]:
            raise Failure(line, "this block or marker is malformed")
        if element["hidden"]:
            steps.append(Command(line, element["hidden"]))
        elif element["reason"]:
            steps.append(NotRun(line, element["reason"]))
        elif (
            element["info"] == "text"
            and isinstance(previous, RustProgram)
            and not previous.output
        ):
            previous.output = element["body"]
        else:
            steps += _block(line, element["info"], textwrap.dedent(element["body"]))
    return steps


def _block(line: int, info: str, body: str) -> Iterator[Step]:
    lines = deque(enumerate(body.splitlines(), line + 1))
    if title := re.search(r'title="(.+?)"', info):
        yield Command(line, f"printf %s {shlex.quote(body)} >{shlex.quote(title[1])}")
    elif info == "console":
        yield from _transcript(lines)
    elif info == "sh":
        yield from _script(lines)
    elif info in ("rust", "rust,no_run"):
        yield RustProgram(line, body)
    else:
        raise Failure(line, "this block is neither run nor marked as `not run`")


def _script(lines: deque[tuple[int, str]]) -> Iterator[Command]:
    while lines:
        line, text = lines.popleft()
        yield Command(line, _continued(line, text, lines))


def _transcript(lines: deque[tuple[int, str]]) -> Iterator[Command]:
    while lines:
        line, text = lines.popleft()
        prompt = PROMPT.fullmatch(text)
        if not prompt:
            raise Failure(line, "a console block must begin with a prompt")
        text = _continued(line, prompt["text"], lines)

        output = ""
        while lines and not PROMPT.fullmatch(lines[0][1]):
            output += lines.popleft()[1] + "\n"

        for machine in prompt["machines"].split(","):
            yield Command(line, text, output.strip(), machine)


def _continued(line: int, text: str, lines: deque[tuple[int, str]]) -> str:
    """Takes further lines until bash considers the command complete."""
    while text.endswith("\\") or _has_syntax_error(text):
        if not lines:
            raise Failure(line, "this command is incomplete, or has a syntax error")
        text += "\n" + lines.popleft()[1]
    return text


def _has_syntax_error(text: str) -> bool:
    # An open here-document is only a warning, so the exit status does not tell.
    check = ["env", "LC_ALL=C", "bash", "-n", "-c", text]
    return bool(subprocess.run(check, capture_output=True, check=False).stderr)
