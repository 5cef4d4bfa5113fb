"""Compares what a command printed with what a page shows."""

import re
from itertools import takewhile

WILDCARD = "..."
NODE_ID = re.compile(r"\b[0-9a-f]{16}\b")
DURATION = re.compile(r"\b(?:\d+(?:\.\d+)? ?(?:ns|µs|ms|s|seconds?|min|m|h)\b ?)+\b")
# Commands report their progress only if the machine is slow.
PROGRESS = re.compile(r"^waiting(:| for .* to confirm) .*", re.MULTILINE)
TABLE_HEADING = re.compile(r"[A-Z -]+  [A-Z -]+")


def matches(shown: str, printed: str) -> bool:
    return _lines_match(_lines(shown), _lines(printed))


def _lines(text: str) -> list[str]:
    lines = PROGRESS.sub("", text).splitlines()
    return [line.strip() for line in lines if line.strip()]


def _lines_match(shown: list[str], printed: list[str]) -> bool:
    if not shown:
        return not printed

    first, *rest = shown
    if first == WILDCARD:
        starts = range(len(printed) + 1)
        return any(_lines_match(rest, printed[start:]) for start in starts)
    if not printed or not _line_matches(first, printed[0]):
        return False

    is_table = TABLE_HEADING.fullmatch(first)
    rows = list(takewhile(lambda line: "  " in line, rest)) if is_table else []
    end = 1 + len(rows)
    return _rows_match(rows, printed[1:end]) and _lines_match(
        shown[end:], printed[end:]
    )


def _rows_match(shown: list[str], printed: list[str]) -> bool:
    """Accepts any order, because most tables are sorted by random node ids."""
    return not shown or any(
        _rows_match(shown[1:], printed[:index] + printed[index + 1 :])
        for index, row in enumerate(printed)
        if _line_matches(shown[0], row)
    )


def _line_matches(shown: str, printed: str) -> bool:
    # A wildcard can stand for a part of an id or a duration, which masking would hide.
    return _fits(shown, printed) or _fits(_masked(shown), _masked(printed))


def _masked(line: str) -> str:
    return DURATION.sub("DURATION", NODE_ID.sub("NODE", line))


def _fits(shown: str, printed: str) -> bool:
    parts = " ".join(shown.split()).split(WILDCARD)
    pattern = ".*".join(re.escape(part) for part in parts)
    return bool(re.fullmatch(pattern, " ".join(printed.split())))
