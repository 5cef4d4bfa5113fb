#!/usr/bin/env python3
"""Prints the libraries that are in the program, with their licences and the texts of those.

Fails on a licence that is not allowed, on a library without a text, and on C or C++ that is not
listed here.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# None of them asks for more than its text beside the program.
ALLOWED = {
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "ISC",
    "MIT",
    "Unicode-3.0",
    "Zlib",
}

# What each crate compiles beside Rust: its name, the licence that the program uses it under, and
# the files with the text, each as CRATE/PATH. Of a source file, the comment with the copyright counts.
ROCKSDB = "librocksdb-sys/rocksdb"
BUNDLED = {
    "libmimalloc-sys": [("mimalloc", "MIT", "libmimalloc-sys/mimalloc/LICENSE")],
    "librocksdb-sys": [
        ("RocksDB", "Apache-2.0", f"{ROCKSDB}/LICENSE.Apache"),
        ("LevelDB", "BSD-3-Clause", f"{ROCKSDB}/LICENSE.leveldb"),
        ("xxHash", "BSD-2-Clause", f"{ROCKSDB}/util/xxhash.h"),
        ("PerconaFT", "Apache-2.0", f"{ROCKSDB}/utilities/**/locktree/locktree.cc"),
    ],
    "lz4-sys": [("LZ4", "BSD-2-Clause", "lz4-sys/liblz4/lib/LICENSE")],
    "mlua-sys": [("Lua", "MIT", "lua-src/lua-5.1.*/lua.h")],
    "ring": [
        ("BoringSSL", "Apache-2.0 AND ISC", "ring/LICENSE-BoringSSL"),
        ("fiat-crypto", "Apache-2.0", "ring/third_party/fiat/LICENSE"),
    ],
    "zstd-sys": [("zstd", "BSD-3-Clause", "zstd-sys/zstd/LICENSE")],
}

# Crates whose package has no text, and the crate of the same repository that has it.
TEXT_OF = {
    "librocksdb-sys": "rocksdb",
    "mimalloc": "libmimalloc-sys",
    "mlua-sys": "mlua",
    "tonic-prost": "tonic",
}

TEXT_PLACES = ["*", "LICENSES/*", "src/**/*", "mimalloc/*"]
TEXT_NAME = re.compile(
    r"(^|/)(LICEN[SC]E|COPYING|COPYRIGHT|NOTICE)(?!.*\.rs$)", re.IGNORECASE
)

HEAD = """\
The libraries in the program dynamokv, and their licences. Where there is a choice, the program uses
a library under one of: {allowed}.
DEPENDENCIES-rust.html covers the standard library of Rust.
"""


@dataclass
class Library:
    name: str
    licence: str
    files: list[Path]


def cargo(line: str) -> str:
    command = ["cargo", *line.split(), "--locked"]
    return subprocess.check_output(command, cwd=Path(__file__).parent, text=True)


def crates(options: str) -> set[tuple[str, str]]:
    """Returns names and versions from the program's tree of dependencies, for this platform."""
    tree = cargo(f"tree --package dynamokv-cli --prefix none {options}")
    return set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))


def is_allowed(expression: str) -> bool:
    """Returns whether allowed licences satisfy an SPDX expression. A slash means OR."""
    if group := re.search(r"\(([^()]*)\)", expression):
        stand_in = min(ALLOWED) if is_allowed(group[1]) else "none"
        return is_allowed(expression.replace(group[0], stand_in))
    return any(
        all(licence.strip() in ALLOWED for licence in choice.split(" AND "))
        for choice in re.split(" OR |/", expression)
    )


def texts_in(folder: Path) -> list[Path]:
    files = (file for place in TEXT_PLACES for file in folder.glob(place))
    return sorted(
        file
        for file in files
        if file.is_file() and TEXT_NAME.search(str(file.relative_to(folder)))
    )


def text_of(file: Path) -> str:
    text = file.read_text(encoding="utf-8")
    if file.suffix in (".h", ".cc"):
        comments: list[str] = re.findall(r"/\*.*?\*/", text, re.DOTALL)
        return next(each for each in comments if re.search(r"Copyright \([Cc]\)", each))
    return text.strip("\n")


def libraries() -> Iterator[Library]:
    packages: list[Any] = json.loads(cargo("metadata --format-version 1"))["packages"]
    folders = {each["name"]: Path(each["manifest_path"]).parent for each in packages}
    linked = crates("--edges normal,no-proc-macro")
    compile_c = crates("--edges normal,build --invert cc --depth 1")
    for package in packages:
        name, version = package["name"], package["version"]
        if (name, version) not in linked or package["source"] is None:
            continue
        folder = Path(package["manifest_path"]).parent
        files = texts_in(folders[TEXT_OF[name]] if name in TEXT_OF else folder)
        yield Library(f"{name} {version}", package["license"] or "none", files)
        if (name, version) in compile_c and name not in BUNDLED:
            raise SystemExit(f"FAILED: {name} compiles C or C++; add that to BUNDLED")
        for bundled, licence, place in BUNDLED.get(name, []):
            crate, pattern = place.split("/", 1)
            files = sorted(folders[crate].glob(pattern))
            yield Library(f"{bundled}, in {name}", licence, files)


def main() -> None:
    print(HEAD.format(allowed=", ".join(sorted(ALLOWED))))
    users: dict[str, list[str]] = defaultdict(list)
    for library in libraries():
        if not is_allowed(library.licence):
            raise SystemExit(
                f"FAILED: {library.name} has the licence {library.licence}; "
                "replace the library, or read the licence and add it to ALLOWED"
            )
        if not library.files:
            raise SystemExit(
                f"FAILED: {library.name} has no licence text; correct TEXT_OF or BUNDLED"
            )
        print(f"{library.name:<40} {library.licence}")
        for text in dict.fromkeys(map(text_of, library.files)):
            users[text].append(library.name)
    for text, names in users.items():
        print("", "=" * 100, *names, "-" * 100, text, sep="\n")


if __name__ == "__main__":
    main()
