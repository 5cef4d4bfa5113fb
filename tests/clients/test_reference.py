"""The tables of docs/reference/clients.md name every public call and option of the three clients.

`python tests/clients/test_reference.py`
"""

import inspect
import re
import unittest
from collections.abc import Iterable, Iterator
from pathlib import Path

import dynamokv as kv

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/reference/clients.md"

# How the page writes the receiver of a call, and the types that have such calls.
PYTHON: dict[str, list[type]] = {
    "client": [kv.Client, kv.AsyncClient],
    "counter": [kv.Counter, kv.AsyncCounter],
    "set": [kv.Set, kv.AsyncSet],
    "map": [kv.Map, kv.AsyncMap],
    "watch": [kv.Watch, kv.AsyncWatch],
    "lock": [kv.BlockingLock, kv.AsyncLock],
}
TYPESCRIPT = {
    "client": ["Client"],
    "counter": ["CrdtCounter", "Handle"],
    "set": ["CrdtSet", "Collection", "Handle"],
    "map": ["CrdtMap", "Collection", "Handle"],
    "watch": ["Watch"],
    "lock": ["Lock"],
}
RUST = ["Client", "Counter", "Set", "Map", "Watch", "Lock", "Pipeline", "Operation"]


def find(pattern: str, text: str) -> list[str]:
    """Fails without a match, so that a change of style cannot turn a check off."""
    found = re.findall(pattern, text, re.MULTILINE)
    assert found, f"nothing matches {pattern}"
    return found


def cells_of(language: str) -> Iterator[str]:
    """Yields the table cells whose row or column is labelled with the language."""
    for table in find(r"(?:^\|.*\n)+", PAGE.read_text()):
        header, *rows = [line.split("|")[1:-1] for line in table.splitlines()]
        for row in rows:
            for title, cell in zip(header, row, strict=True):
                if language in title or language in row[0]:
                    yield cell


def bodies(folder: str, opening: str) -> str:
    """Returns the top-level blocks of a folder's sources whose first line matches."""
    files = (ROOT / folder).rglob("*.[rt]s")
    sources = "\n".join(file.read_text() for file in files)
    return "".join(find(rf"^{opening}.*\{{\n((?: .*\n|\n)*)\}}", sources))


def python_names() -> Iterator[str]:
    yield from inspect.signature(kv.Client).parameters
    yield from (f"ops.{name}" for name in kv.ops.__all__ if name.islower())

    for receiver, classes in PYTHON.items():
        members = [member for each in classes for member in inspect.getmembers(each)]
        for name, member in members:
            if name.startswith("_"):
                continue
            yield f"{receiver}.{name}"
            if callable(member):
                yield from inspect.signature(member).parameters.keys() - {"self"}


def typescript_names() -> Iterator[str]:
    folder = "clients/typescript/src"
    member = r"^  (?:async |get |readonly )?\*?(?!constructor)(\w+)[(<?:]"
    yield from find(member, bodies(folder, r"export interface \w*Options\b"))

    for receiver, types in TYPESCRIPT.items():
        for each in types:
            body = bodies(folder, rf"(?:export|abstract) (?:class|interface) {each}\b")
            yield from (f"{receiver}.{name}" for name in find(member, body))


def rust_names() -> Iterator[str]:
    folder = "crates/client/src"
    for each in ("ClientConfig", "Options"):
        yield from find(r"^    pub (\w+):", bodies(folder, rf"pub struct {each}\b"))

    function = r"^    pub (?:async |const )?fn (\w+)"
    for each in RUST:
        body = bodies(folder, rf"impl(?:<.*>)? {each}\b")
        methods = re.findall(
            rf"{function}[^(]*\(\s*&?(?:mut )?self", body, re.MULTILINE
        )
        for name in find(function, body):
            yield f"{each.lower()}.{name}" if name in methods else f"{each}::{name}"


class Reference(unittest.TestCase):
    def assert_documented(self, language: str, names: Iterable[str]) -> None:
        code = " ".join(find("`([^`]+)`", " ".join(cells_of(language))))
        missing = {n for n in names if not re.search(rf"\b{re.escape(n)}\b", code)}
        self.assertFalse(missing, f"add these to a table for {language} in {PAGE}")

    def test_python(self) -> None:
        self.assert_documented("Python", python_names())

    def test_typescript(self) -> None:
        self.assert_documented("TypeScript", typescript_names())

    def test_rust(self) -> None:
        self.assert_documented("Rust", rust_names())


if __name__ == "__main__":
    unittest.main()
