"""Clusters of real processes on loopback, for the scripts that test and measure backups."""

from __future__ import annotations

import json
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

PATIENCE_S = 120


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def await_that(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > deadline:
            raise SystemExit(f"FAILED: not within {PATIENCE_S} s: {what}")
        time.sleep(0.05)


@contextmanager
def running(command: list[str], log: Path) -> Iterator[subprocess.Popen[bytes]]:
    with (
        log.open("wb") as out,
        subprocess.Popen(command, stdout=out, stderr=out) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


@dataclass
class Cluster:
    program: str
    addresses: list[str]
    nodes: list[subprocess.Popen[bytes]]

    def command(self, line: str) -> list[str]:
        """Returns a command whose words have no spaces."""
        nodes = ",".join(self.addresses)
        return ["env", f"DYNAMOKV_NODES={nodes}", self.program, *line.split()]

    def run(self, line: str, given: bytes = b"") -> bytes:
        done = subprocess.run(
            self.command(line), input=given, capture_output=True, check=False
        )
        if done.returncode != 0:
            raise SystemExit(f"FAILED: {line}: {done.stderr.decode()}")
        return done.stdout

    def json(self, line: str) -> Any:
        return json.loads(self.run(f"{line} --output json"))

    def is_formed(self) -> bool:
        try:
            rings = [self.json(f"ring --node {node}") for node in self.addresses]
        except SystemExit:
            return False
        count = len(self.nodes)
        return all(len(ring["members"]) == count and not ring["open"] for ring in rings)


@contextmanager
def cluster(
    program: str, folder: Path, size: int, options: str = "--engine log"
) -> Iterator[Cluster]:
    folder.mkdir()
    started = Cluster(program, [], [])
    with ExitStack() as stack:
        for number in range(1, size + 1):
            address, name = free_address(), f"n{number}"
            first = "--single" if size == 1 else "--bootstrap"
            role = f"--seed {started.addresses[0]}" if number > 1 else first
            line = f"serve --name {name} --listen {address} {role} {options}"
            command = [program, *line.split(), "--data-dir", str(folder / name)]
            node = stack.enter_context(running(command, folder / f"{name}.log"))
            started.addresses.append(address)
            started.nodes.append(node)
        await_that(f"{size} nodes are members", started.is_formed)
        yield started
