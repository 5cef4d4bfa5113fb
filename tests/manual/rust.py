"""Compiles the Rust programs of a page against libraries that cargo has already built."""

import json
import shlex
from pathlib import Path

from page import Command, RustProgram

# A program may use these, and every crate of the workspace.
FOREIGN_CRATES = ("bytes", "crc", "fastrand", "futures_util", "serde_json", "tokio")


def commands(program: RustProgram, build: Path) -> list[Command]:
    """`build` has the messages of `cargo build --message-format json`."""
    rustc = ["rustc", "-", "--edition=2024", "--deny=warnings", "-o", "rust-program"]
    rustc += library_flags(build.read_text())

    return [
        Command(program.line, f"{shlex.join(rustc)} <<<{shlex.quote(program.text)}"),
        Command(program.line, "./rust-program", program.output),
    ]


def library_flags(messages: str) -> list[str]:
    """Returns the flags that give rustc the libraries which cargo's JSON messages name."""
    built = [
        (message["target"]["name"], Path(file))
        for message in map(json.loads, messages.splitlines())
        for file in message.get("filenames", [])
        if file.endswith((".rlib", ".rmeta", ".so", ".dylib"))
    ]
    flags = [
        f"--extern={name}={file}"
        for name, file in built
        if name.startswith("dynamokv") or name in FOREIGN_CRATES
    ]

    # Cargo builds each crate in a folder of its own.
    flags += {f"-Ldependency={file.parent}" for _, file in built}
    return flags
