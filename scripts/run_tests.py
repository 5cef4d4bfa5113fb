#!/usr/bin/env python3
"""Runs all tests of the workspace, goes on after a failure, and lists all at the end.

The manifests say in which build of `scripts/cargo.sh` a test runs:

- `full`: unit tests, and programs whose `required-features` name RocksDB.
- `sim`: the programs of the simulator.
- `lean`: all other programs, and the documentation tests.

In `package.metadata.tests`, `also-with-rocksdb` lists the programs that run in `lean` and `full`,
and `slow` those that `--quick` leaves out.
"""

from __future__ import annotations

import argparse
import json
import re
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
FAILED_TARGET = re.compile(r"failed, to rerun pass `(.+)`")


@dataclass
class Programs:
    """The arguments that select the test programs of each build."""

    lean: set[str] = field(default_factory=set)
    full: set[str] = field(default_factory=set)
    sim: set[str] = field(default_factory=set)
    slow: set[str] = field(default_factory=set)


def find_programs() -> Programs:
    command = ["cargo", "metadata", "--no-deps", "--format-version=1"]
    programs = Programs()
    for package in json.loads(subprocess.check_output(command, cwd=ROOT))["packages"]:
        declared = (package["metadata"] or {}).get("tests", {})
        programs.full.update(
            f"--test={name}" for name in declared.get("also-with-rocksdb", [])
        )
        programs.slow.update(f"--test={name}" for name in declared.get("slow", []))

        for target in package["targets"]:
            if target["kind"] != ["test"]:
                continue
            argument = f"--test={target['name']}"
            if package["name"] == "dynamokv-sim":
                programs.sim.add(argument)
            elif "rocksdb" in target.get("required-features", []):
                programs.full.add(argument)
            else:
                programs.lean.add(argument)

    return programs


def cargo(build: str, *arguments: str) -> list[str]:
    """Runs cargo and shows its output. Returns the lines that list its failures."""
    command = ["scripts/cargo.sh", build, *arguments]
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
                failures += [f"{target[1]} ({build})", *names]
                names = []
    if process.returncode != 0 and not failures:
        return [f"{' '.join(command)}: exit status {process.returncode}"]
    return failures


def test(build: str, *targets: str) -> list[str]:
    return cargo(build, "test", "--no-fail-fast", *sorted(targets))


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs the tests of the workspace.")
    parser.add_argument(
        "--quick", action="store_true", help="only those of `make check`"
    )
    is_quick = parser.parse_args().quick
    programs = find_programs()

    # Tests start examples as processes, and cargo builds none for tests that are named.
    failures = cargo("lean", "build", "--examples")
    if is_quick:
        failures += test("lean", "--lib", "--bins", *(programs.lean - programs.slow))
    else:
        failures += test("lean", *programs.lean)
        failures += test("lean", "--doc")
        failures += test("sim", *programs.sim)
        failures += cargo("full", "build")
        failures += test("full", "--lib", "--bins", *programs.full)

    if failures:
        sys.exit("\n  ".join(["\nFailed:", *failures]))
    print("\nAll tests passed.")


if __name__ == "__main__":
    main()
