#!/usr/bin/env python3
"""Checks that the oldest Rust that the pages promise is enough for every locked package."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
CLAIM = re.compile(r"Rust\s+(\d+\.\d+(?:\.\d+)?)\s+or\s+(?:later|newer)")


def number(version: str) -> list[int]:
    """Returns three parts, so that 1.90 equals 1.90.0."""
    return [int(part) for part in f"{version}.0.0".split(".")[:3]]


def locked_packages() -> dict[str, str | None]:
    """Returns `rust-version` by package, for all features and platforms."""
    command = ["cargo", "metadata", "--locked", "--all-features", "--format-version=1"]
    output = subprocess.check_output(command, cwd=ROOT)
    return {
        f"{package['name']} {package['version']}": package["rust_version"]
        for package in json.loads(output)["packages"]
    }


def problems(ours: str, packages: dict[str, str | None]) -> Iterator[str]:
    for package, needed in packages.items():
        if needed and number(needed) > number(ours):
            yield f"{package} needs Rust {needed}: lock an older version of it"
    readme = ROOT / "README.md"
    for page in [readme, *sorted(ROOT.glob("docs/**/*.md"))]:
        claims = CLAIM.findall(page.read_text(encoding="utf-8"))
        if page == readme and not claims:
            yield f'README.md does not say "Rust {ours} or later"'
        for claim in claims:
            if number(claim) != number(ours):
                yield f"{page.relative_to(ROOT)} promises Rust {claim}"


def main() -> None:
    packages = locked_packages()
    ours = next(rust for name, rust in packages.items() if name.startswith("dynamokv "))
    if ours is None:
        sys.exit("Cargo.toml has no `rust-version`")
    found = list(problems(ours, packages))
    if found:
        sys.exit("\n  ".join([f"`rust-version` of Cargo.toml is {ours}, but", *found]))
    print(f"Rust {ours} is enough for all {len(packages)} packages")


if __name__ == "__main__":
    main()
