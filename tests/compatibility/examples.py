#!/usr/bin/env python3
"""Checks that the Rust examples of a release's user docs compile against today's crates.

An example may fail only if breaks.txt lists it. The libraries are those that the tests build, so
the check itself takes seconds.
"""

import argparse
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "manual"))
from rust import library_flags

ROOT = Path(__file__).resolve().parents[2]
BREAKS = Path(__file__).with_name("breaks.txt")
PREFIX = "example: "

CRATES = "antientropy client coordinator gossip handoff ring rpc storage vclock"
PAGES = [
    "README.md",
    "src/README.md",
    "docs",
    "crates/client/src/examples.md",
    *(f"crates/{crate}/README.md" for crate in CRATES.split()),
]
# The embedding guide has users copy this folder, as the library `notes`.
COMPOSE = "examples/compose/src"
# The features that the examples name. Cargo fails if one is gone.
FEATURES = [
    "dynamokv/json",
    "dynamokv-client/json",
    "dynamokv-gossip/encryption",
]

BLOCK = re.compile(r"^```rust.*\n((?s:.*?))^```$", re.MULTILINE)
HIDDEN_LINE = re.compile(r"^#(?: (.*))?$", re.MULTILINE)


@dataclass
class Example:
    name: str
    arguments: list[str]
    """What rustc needs to find it."""


def program(block: str) -> str:
    """Completes a block as rustdoc does."""
    # The test kit is not promised, and only lines that readers do not see use it.
    hidden = "" if "dynamokv_testkit" in block else r"\1"
    code = HIDDEN_LINE.sub(hidden, block)
    return code if "fn main(" in code else f"fn main() {{ {code} }}"


def examples(release: Path) -> Iterator[Example]:
    """Yields the examples of an unpacked release, the library first."""
    library = [f"{COMPOSE}/lib.rs", "--crate-type=lib", "--crate-name=notes"]
    yield Example(COMPOSE, library)

    for page in sorted(release.rglob("*.md")):
        text = page.read_text()
        for block in BLOCK.finditer(text):
            line = text.count("\n", 0, block.start()) + 1
            source = page.with_name(f"{page.stem}-{line}.rs").relative_to(release)
            (release / source).write_text(program(block[1]))

            name = f"{page.relative_to(release)}:{line}"
            yield Example(name, [str(source), "--extern=notes", "-L."])


def build_libraries() -> list[str]:
    """Returns the flags that give rustc today's crates."""
    build = ["scripts/cargo.sh", "lean", "build", f"--features={','.join(FEATURES)}"]
    build += ["--message-format=json-render-diagnostics"]
    return library_flags(subprocess.check_output(build, cwd=ROOT, text=True))


def failures(commit: str) -> dict[str, str]:
    """Returns the compiler's errors, by the names of the examples."""
    rustc = ["rustc", "--edition=2024", "--emit=metadata", "--cap-lints=allow"]
    rustc += build_libraries()

    errors = {}
    with tempfile.TemporaryDirectory() as release:
        archive = ["git", "archive", commit, COMPOSE, *PAGES]
        files = subprocess.check_output(archive, cwd=ROOT)
        subprocess.run(["tar", "-x"], input=files, cwd=release, check=True)

        for example in examples(Path(release)):
            command = [*rustc, *example.arguments]
            done = subprocess.run(
                command, cwd=release, capture_output=True, text=True, check=False
            )
            print(f"{'broken' if done.returncode else 'ok'}: {example.name}")
            if done.returncode:
                errors[example.name] = done.stderr
    return errors


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="that of the last release")
    parser.add_argument(
        "--accept", action="store_true", help="add broken examples to breaks.txt"
    )
    args = parser.parse_args()

    errors = failures(args.commit)
    accepted = set(re.findall(rf"(?m)^{PREFIX}(.*)$", BREAKS.read_text()))
    broken = sorted(errors.keys() - accepted)
    for name in broken:
        print(f"\n== {name}\n{errors[name]}")

    if broken and args.accept:
        with BREAKS.open("a") as breaks:
            breaks.writelines(f"\nentry:\n{PREFIX}{name}\n" for name in broken)
    elif broken:
        sys.exit("Mend what breaks these examples, or run `make accept`.")

    if mended := sorted(accepted - errors.keys()):
        sys.exit(f"These are not broken, so delete them in {BREAKS.name}: {mended}")


if __name__ == "__main__":
    main()
