#!/usr/bin/env python3
"""Checks that inner crates promise nothing new, unless an outer crate exposes it.

An outer crate exposes what it re-exports by name, and the types that the signatures of all that
lead to. To re-export a whole crate exposes nothing. Run `public_api.py` first: it writes rustdoc's
JSON, and checks the lists of new items that this script reads.
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from exported_types import Key, Workspace

ROOT = Path(__file__).resolve().parent.parent
LISTS = ROOT / "tests/compatibility"

THE_SEVEN = ("ring", "vclock", "gossip", "handoff", "coordinator", "storage", "rpc")
OUTER = {"dynamokv"} | {f"dynamokv_{name}" for name in (*THE_SEVEN, "client", "node")}

# A derived trait cannot be hidden, so a released type may gain one.
DERIVED = re.compile(
    r"impl(<.*>)? (Clone|Copy|Debug|Default|Hash|(Partial)?(Eq|Ord)|Send|Sync)\b.*"
)


def read_workspace() -> Workspace:
    """Reads rustdoc's JSON of each crate that has a list."""
    command = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    metadata = json.loads(subprocess.check_output(command, cwd=ROOT))
    folder = Path(metadata["target_directory"]) / "doc"

    crates = {path.stem for path in LISTS.glob("*/api/*.txt")}
    return Workspace(
        {crate: json.loads((folder / f"{crate}.json").read_text()) for crate in crates}
    )


def exposed_items(workspace: Workspace) -> set[Key]:
    """Returns the definitions that a user of the outer crates meets."""
    pending = [
        key for crate in OUTER for key in workspace.exports(crate, other_crates=False)
    ]

    found: set[Key] = set()
    while pending:
        key = pending.pop()
        if key not in found:
            found.add(key)
            pending += [workspace.key(key[0], n) for n in workspace.signature(key)]
    return found


def named_items(workspace: Workspace, module: Key) -> Iterator[tuple[str, Key]]:
    """Yields the name and the definition of each item of a module."""
    crate = module[0]
    inner = (workspace.item(module) or {}).get("inner", {})

    for number in inner.get("module", {}).get("items", []):
        child = workspace.item((crate, str(number)))
        use = child["inner"].get("use")
        if use is None:
            yield child["name"], (crate, str(number))
        elif use["is_glob"]:
            yield from named_items(workspace, workspace.key(crate, use["id"]))
        else:
            yield use["name"], workspace.key(crate, use["id"])


def definitions(workspace: Workspace, path: str) -> set[Key]:
    """Returns what a public path stands for. A function and a module may share a name."""
    crate, *names = path.split("::")

    keys = {workspace.root(crate)}
    for wanted in names:
        items = [item for key in keys for item in named_items(workspace, key)]
        keys = {key for name, key in items if name == wanted}
    return keys


def grown_paths(additions: str) -> Iterator[str]:
    """Yields the path of each item of a list that is new, or has a new member."""
    for heading, lines in re.findall(r"(\S.*)\n((?: .*\n)*)", additions):
        kind, path = heading.split("<")[0].split()[:2]
        members = [line.strip() for line in lines.splitlines()]

        if kind == "mod":
            for member in members:
                name = re.sub(r"[(<:=!].*", "", re.sub(r"^use .* as ", "", member))
                yield f"{path}::{name.split()[-1]}"
        elif is_new(heading) or not all(map(DERIVED.fullmatch, members)):
            yield path


def is_new(heading: str) -> bool:
    """Returns whether no release lists the type or trait."""
    lists = set(LISTS.glob("*/api/*.txt")) - set(LISTS.glob("unreleased/api/*.txt"))
    return not any(heading in path.read_text().splitlines() for path in lists)


def main() -> None:
    workspace = read_workspace()
    exposed = exposed_items(workspace)

    frozen = [
        path
        for additions in sorted(LISTS.glob("unreleased/api/*.txt"))
        if additions.stem not in OUTER
        for path in grown_paths(additions.read_text())
        if not definitions(workspace, path) & exposed
    ]
    for path in frozen:
        print(f"{path} is new or has grown, and no outer crate exposes it")
    if frozen:
        sys.exit("Hide what is new by #[doc(hidden)], and run `make accept`.")


if __name__ == "__main__":
    main()
