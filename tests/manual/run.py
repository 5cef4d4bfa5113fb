#!/usr/bin/env python3
"""Runs the code blocks of the manual, and compares their output.

tests/manual/README.md says how to write such blocks.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import life
import places
import rust
from page import Command, Failure, NotRun, RustProgram, parse
from places import ROOT
from reader import Reader

PAGES = (
    "README.md",
    "docs/start/*.md",
    "docs/guides/*.md",
    "docs/reference/api.md",
    "docs/reference/retries.md",
)
# This page compiles for minutes, so it runs only when it is named.
EMBEDDING = ROOT / "docs/guides/embedding.md"
# The exit status of a test that this machine cannot run, as in tests/harness/common.sh.
SKIPPED = 77
VERDICTS = {0: "ok", SKIPPED: "not checked"}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the program `dynamokv`")
    parser.add_argument("pages", type=Path, nargs="*")
    parser.add_argument(
        "--build", type=Path, help="cargo's JSON messages, which Rust programs need"
    )
    parser.add_argument(
        "--patience", type=float, default=90, help="seconds to wait for one command"
    )
    parser.add_argument(
        "--old-release",
        type=Path,
        help="a checkout with its program `dynamokv`, on which the production cluster begins",
    )
    parser.add_argument("--child", type=Path, nargs=2, help=argparse.SUPPRESS)
    return parser.parse_args()


def report(page: Path, line: int, message: str) -> None:
    print(f"{os.path.relpath(page)}:{line}: {message}", flush=True)


def check(page: Path, options: argparse.Namespace) -> int:
    """Runs a page in a child process, and returns its exit status."""
    try:
        parse(page.read_text())
    except Failure as failure:
        report(page, failure.line, failure.message)
        return 1

    if not places.can_isolate():
        return SKIPPED

    with tempfile.TemporaryDirectory() as work:
        child = [sys.executable, *sys.argv, "--child", str(page), work]
        if page.resolve() == life.PRODUCTION:
            packages = [str(options.program), str(options.old_release or "")]
            child = [f"{ROOT}/tests/manual/machines.sh", *packages, *child]

        process = subprocess.Popen(child)
        try:
            return process.wait()
        finally:
            # Ctrl-C also reaches the child, which needs time to remove its machines.
            process.wait()


def run_child(options: argparse.Namespace) -> int:
    page, work = options.child
    if page.resolve() == life.PRODUCTION:
        steps = list(life.steps(options.old_release))
        shells = places.on_machines()
    else:
        steps = [(page, step) for step in life.other_steps(page)]
        shells = places.in_folder(options.program.resolve(), work)
    reader = Reader(shells, options.patience)

    try:
        for page, step in steps:
            match step:
                case Command():
                    reader.follow(step)
                case RustProgram() if options.build:
                    for command in rust.commands(step, options.build):
                        reader.follow(command)
                case RustProgram():
                    report(page, step.line, "not run: a Rust program needs --build")
                case NotRun():
                    report(page, step.line, f"not run: {step.reason}")
    except Failure as failure:
        report(page, failure.line, failure.message)
        return 1
    return 0


def main() -> int:
    options = arguments()
    if options.child:
        return run_child(options)

    pages = options.pages
    if not pages:
        pages = [page for pattern in PAGES for page in sorted(ROOT.glob(pattern))]
        pages.remove(EMBEDDING)
        report(EMBEDDING, 1, "left out: `make test-embedding` runs this page")

    has_failed = False
    for page in pages:
        began = time.monotonic()
        status = check(page, options)
        seconds = time.monotonic() - began

        verdict = VERDICTS.get(status, "FAILED")
        print(f"{verdict}: {os.path.relpath(page)} ({seconds:.0f} s)", flush=True)
        has_failed |= status not in VERDICTS
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
