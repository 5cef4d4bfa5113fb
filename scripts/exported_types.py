#!/usr/bin/env python3
"""Finds the types in a crate's public signatures that its callers cannot name through that crate.

A type can be named if the crate re-exports it, its module or its crate. The signatures of a
re-exported type count as the crate's own; those of a re-exported crate do not. Implementations of
traits do not count, since a caller need not use them.

The signatures come from rustdoc's JSON, and a warning of rustdoc fails too. No C++ is compiled, but
libclang is needed.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent

# Rustdoc's JSON, whose shape depends on the kind of each item.
Json = Any
# The crate that defines an item, and the item's id there; its path if that crate has no document.
Key = tuple[str, str]

# Crates that other systems take alone. They export the types of our other crates.
REUSABLE = {
    f"dynamokv_{name}"
    for name in (
        "coordinator",
        "gossip",
        "gossip_core",
        "handoff",
        "outbox",
        "quorum",
        "replication",
    )
}
# These export the types of third crates too.
SELF_CONTAINED = {f"dynamokv_{name}" for name in ("ring", "rpc", "storage", "vclock")}
STANDARD = {"alloc", "core", "std"}
# A caller that uses a feature named after such a crate depends on that crate itself.
BY_FEATURE = {"proptest", "serde", "serde_core"}


class Workspace:
    """The documents of our crates, with references resolved between them."""

    def __init__(self, documents: Mapping[str, Json]) -> None:
        self.documents = documents
        self.ids = {
            tuple(entry["path"]): number
            for document in documents.values()
            for number, entry in document["paths"].items()
            if entry["crate_id"] == 0
        }

    def path(self, crate: str, number: object) -> list[str]:
        """Returns the path of an item to which the document of `crate` refers."""
        entry = self.documents[crate]["paths"].get(str(number))
        return list(entry["path"]) if entry else [crate, str(number)]

    def key(self, crate: str, number: object) -> Key:
        """Returns the definition of an item to which the document of `crate` refers."""
        home, *rest = self.path(crate, number)
        if home == crate:
            return crate, str(number)
        # A path leads through private modules, or is the public one.
        found = self.ids.get((home, *rest)) or self.ids.get((home, *rest[-1:]))
        return home, found or "::".join(rest)

    def item(self, key: Key) -> Json:
        """Returns the item, or `None` if it is hidden or of a third crate."""
        document = self.documents.get(key[0])
        return document["index"].get(key[1]) if document else None

    def root(self, crate: str) -> Key:
        document = self.documents.get(crate)
        return crate, str(document["root"]) if document else ""

    def exports(self, crate: str, *, other_crates: bool) -> set[Key]:
        """Returns the items below the root, with or without those of re-exported crates."""
        found: set[Key] = set()
        pending = [self.root(crate)]
        while pending:
            key = pending.pop()
            if key in found:
                continue
            found.add(key)
            inner = (self.item(key) or {}).get("inner", {})
            if "module" in inner:
                pending += [(key[0], str(child)) for child in inner["module"]["items"]]
            elif "use" in inner:
                target = self.key(key[0], inner["use"]["id"])
                is_crate = (
                    target == self.root(target[0]) and not inner["use"]["is_glob"]
                )
                if other_crates or not is_crate:
                    pending.append(target)
        return found

    def signature(self, key: Key) -> Iterator[Json]:
        """Yields the ids that an item names, and its public fields, variants and methods."""
        item = self.item(key)
        if item is None:
            return
        ((kind, inner),) = item["inner"].items()
        if kind == "module" or (kind == "impl" and inner["trait"]):
            return
        yield from references(inner)
        for member in members(inner):
            yield from self.signature((key[0], str(member)))


def references(value: Json) -> Iterator[Json]:
    """Yields the ids of all types and traits within a part of an item."""
    if isinstance(value, dict):
        if "path" in value and "id" in value:
            yield value["id"]
        value = list(value.values())
    if isinstance(value, list):
        for part in value:
            yield from references(part)


def members(value: Json) -> Iterator[int]:
    """Yields the ids of the fields, variants, implementations and methods of an item."""
    if isinstance(value, dict):
        for name, part in value.items():
            if name in ("fields", "impls", "items", "tuple", "variants"):
                # A private field of a tuple is `None`, and a tuple type lists types.
                yield from (number for number in part if isinstance(number, int))
            elif name in ("kind", "plain", "struct"):
                yield from members(part)


def unexported_types(documents: Mapping[str, Json]) -> Iterator[str]:
    """Yields a line for each type that a reusable crate names and does not export."""
    workspace = Workspace(documents)
    for crate in sorted(REUSABLE | SELF_CONTAINED):
        reachable = workspace.exports(crate, other_crates=True)
        missing: dict[str, str] = {}
        for user in sorted(workspace.exports(crate, other_crates=False)):
            for number in workspace.signature(user):
                key = workspace.key(user[0], number)
                is_due = key[0] in documents or (
                    crate in SELF_CONTAINED and key[0] not in STANDARD | BY_FEATURE
                )
                if is_due and not {key, workspace.root(key[0])} & reachable:
                    name = "::".join(workspace.path(user[0], number))
                    missing.setdefault(name, workspace.item(user)["name"])
        for name, example in sorted(missing.items()):
            yield f"{crate} does not export {name}, which `{example}` names: re-export it or its crate"


def run_rustdoc() -> dict[str, Json]:
    """Returns the document of each published library, by its name."""
    ask = ["cargo", "metadata", "--no-deps", "--format-version=1"]
    metadata = json.loads(subprocess.check_output(ask, cwd=ROOT))
    folder = Path(metadata["target_directory"])

    # JSON output is unstable. Only rustdoc may use it, or all dependencies would be built again.
    # Nothing is linked, so RocksDB's build script is told that the library exists.
    environment = os.environ | {
        "RUSTDOC": str(ROOT / "scripts/unstable_rustdoc.sh"),
        "RUSTDOCFLAGS": "-Zunstable-options --output-format json -D warnings",
        "ROCKSDB_LIB_DIR": str(folder),
    }
    # With this setting, that run of the build script does not replace a real one.
    doc = ["cargo", "doc", "--config=profile.dev.package.librocksdb-sys.opt-level=0"]
    doc += ["--quiet", "--keep-going", "--workspace", "--no-deps", "--lib"]
    # The example selects the features of the tests, for which the dependencies are compiled.
    doc += ["--example=node", "--features=dynamokv-coordinator/serde"]
    subprocess.check_call(doc, cwd=ROOT, env=environment)

    return {
        target["name"]: json.loads((folder / f"doc/{target['name']}.json").read_text())
        for package in metadata["packages"]
        if package["publish"] != []
        for target in package["targets"]
        if "lib" in target["kind"]
    }


if __name__ == "__main__":
    if missing := list(unexported_types(run_rustdoc())):
        sys.exit("\n".join(missing))
