"""Every public call of the Python and TypeScript clients has a docstring or TSDoc.

The lint `missing_docs` checks the Rust client.

`python tests/clients/test_reference.py`
"""

import inspect
import re
import unittest
from pathlib import Path

import dynamokv as kv

SOURCES = Path(__file__).resolve().parents[2] / "clients/typescript/src"

PYTHON: list[type] = [
    kv.Client,
    kv.AsyncClient,
    kv.Counter,
    kv.AsyncCounter,
    kv.Set,
    kv.AsyncSet,
    kv.Map,
    kv.AsyncMap,
    kv.Watch,
    kv.AsyncWatch,
    kv.BlockingLock,
    kv.AsyncLock,
]
TYPESCRIPT = [
    "Client",
    "CrdtCounter",
    "CrdtSet",
    "CrdtMap",
    "Collection",
    "Handle",
    "Watch",
    "Lock",
    r"\w*Options",
]


def find(pattern: str, text: str) -> list[str]:
    """Fails without a match, so that a change of style cannot turn a check off."""
    found = re.findall(pattern, text, re.MULTILINE)
    assert found, f"nothing matches {pattern}"
    return found


class Reference(unittest.TestCase):
    def test_python(self) -> None:
        calls = {f"ops.{name}": getattr(kv.ops, name) for name in kv.ops.__all__}
        for each in PYTHON:
            for name, member in inspect.getmembers(each):
                if not name.startswith("_"):
                    calls[f"{each.__name__}.{name}"] = member

        missing = [name for name, call in calls.items() if not inspect.getdoc(call)]
        self.assertFalse(missing, "add a docstring to these")

    def test_typescript(self) -> None:
        sources = "\n".join(file.read_text() for file in SOURCES.glob("*.ts"))
        member = r"^  (?:async |get |readonly )?\*?(?!constructor)(\w+)[(<?:]"

        for each in TYPESCRIPT:
            opening = rf"^(?:export|abstract) (?:class|interface) {each}\b"
            for body in find(opening + r".*\{\n((?: .*\n|\n)*)\}", sources):
                # One comment covers all overloads of a name.
                documented = re.findall(rf"\*/\n{member}", body, re.MULTILINE)
                missing = set(find(member, body)) - set(documented)
                self.assertFalse(missing, f"add TSDoc to these members of {each}")


if __name__ == "__main__":
    unittest.main()
