#!/usr/bin/env python3
"""Runs all tests of the workspace, goes on after a failure, and lists all at the end.

There are two builds, and the manifests say which one a test runs in:

1. Without RocksDB: integration tests and documentation tests.
2. With RocksDB and planted bugs: unit tests, and tests with `required-features`.

A test that `package.metadata.tests.also-with-rocksdb` names runs in both.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PLAIN = ["--workspace", "--no-default-features"]
FULL = ["--workspace", "--features", "dynamokv-sim/planted-bugs"]
FAILED_TARGET = re.compile(r"failed, to rerun pass `(.+)`")


def integration_tests() -> tuple[list[str], list[str]]:
    """Returns the arguments that select the integration tests of each build."""
    command = ["cargo", "metadata", "--no-deps", "--format-version=1"]
    plain: set[str] = set()
    full: set[str] = set()
    for package in json.loads(subprocess.check_output(command, cwd=ROOT))["packages"]:
        declared = (package["metadata"] or {}).get("tests", {})
        full.update(declared.get("also-with-rocksdb", []))
        for target in package["targets"]:
            if target["kind"] == ["test"]:
                (full if target.get("required-features") else plain).add(target["name"])
    return (
        [f"--test={name}" for name in sorted(plain)],
        [f"--test={name}" for name in sorted(full)],
    )


def cargo(action: str, build: list[str], targets: list[str]) -> list[str]:
    """Runs cargo and shows its output. Returns the lines that list its failures."""
    command = ["cargo", action, *build, *targets]
    failures: list[str] = []
    names: list[str] = []
    in_summary = False
    with subprocess.Popen(
        command,
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
    ) as process:
        for line in process.stdout or ():
            print(line, end="", flush=True)
            if in_summary and line.startswith("    "):
                names.append(line.rstrip())
                continue
            in_summary = line == "failures:\n"
            # Cargo also names a target that crashed, and so has printed no summary.
            if target := FAILED_TARGET.search(line):
                failures += [f"{target[1]} ({' '.join(build[1:])})", *names]
                names = []
    if process.returncode != 0 and not failures:
        return [f"{' '.join(command)}: exit status {process.returncode}"]
    return failures


def main() -> None:
    plain, full = integration_tests()
    # Tests start examples as processes, and cargo builds none for tests that are named.
    failures = [
        *cargo("build", PLAIN, ["--examples"]),
        *cargo("test", PLAIN, ["--no-fail-fast", *plain]),
        *cargo("test", PLAIN, ["--no-fail-fast", "--doc"]),
        *cargo("build", FULL, ["--example=node"]),
        *cargo("test", FULL, ["--no-fail-fast", "--lib", "--bins", *full]),
    ]
    if failures:
        sys.exit("\n  ".join(["\nFailed:", *failures]))
    print("\nAll tests passed.")


if __name__ == "__main__":
    main()
