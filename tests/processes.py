"""Clusters of real processes on loopback, for the scripts that test and measure them."""

from __future__ import annotations

import json
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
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
        log.open("ab") as out,
        subprocess.Popen(command, stdout=out, stderr=out) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def printed(pattern: str, log: Path) -> str:
    """Waits until a log matches a pattern, and returns the first group of the latest match."""
    await_that(
        f"{log} has {pattern}", lambda: bool(re.search(pattern, log.read_text()))
    )
    return str(re.findall(pattern, log.read_text())[-1])


@dataclass
class Place:
    """Where a node runs: its address, the words before its command, and its own options."""

    address: str
    prefix: Sequence[str] = ()
    options: str = ""


@dataclass
class Cluster:
    program: str
    folder: Path
    stack: ExitStack
    addresses: list[str]
    nodes: list[subprocess.Popen[bytes]]
    certificate: Path | None = None

    def command(self, line: str) -> list[str]:
        """Returns a command whose words have no spaces."""
        nodes = ",".join(self.addresses)
        tls = [f"DYNAMOKV_TLS_CERT={self.certificate}"] if self.certificate else []
        return ["env", f"DYNAMOKV_NODES={nodes}", *tls, self.program, *line.split()]

    def run(self, line: str, given: bytes = b"") -> bytes:
        done = subprocess.run(
            self.command(line), input=given, capture_output=True, check=False
        )
        if done.returncode != 0:
            raise SystemExit(f"FAILED: {line}: {done.stderr.decode()}")
        return done.stdout

    def json(self, line: str) -> Any:
        return json.loads(self.run(f"{line} --output json"))

    def log(self, index: int) -> Path:
        return self.folder / f"n{index + 1}.log"

    def add(self, place: Place, options: str) -> None:
        """Starts a further node, and does not wait for it."""
        index = len(self.nodes)
        name = f"n{index + 1}"
        line = f"serve --name {name} --listen {place.address} {options} {place.options}"
        command = [*place.prefix, self.program, *line.split()]
        command += ["--data-dir", str(self.folder / name)]
        command += ["--tls-cert", str(self.certificate)] if self.certificate else []
        self.nodes.append(self.stack.enter_context(running(command, self.log(index))))
        self.addresses.append(place.address)

    def stop(self, index: int, how: signal.Signals = signal.SIGKILL) -> None:
        node = self.nodes[index]
        assert node.poll() is None, f"{self.log(index).stem} has ended by itself"
        node.send_signal(how)
        node.wait()

    def restart(self, index: int) -> None:
        """Starts a node again with the same address and data, as the present `program`."""
        former = self.nodes[index].args
        assert isinstance(former, list)
        verb = former.index("serve")
        command = [*former[: verb - 1], self.program, *former[verb:]]
        self.nodes[index] = self.stack.enter_context(running(command, self.log(index)))

    @contextmanager
    def killed(self, index: int) -> Iterator[None]:
        """Kills a node by SIGKILL, and afterwards starts it again."""
        self.stop(index)
        yield
        self.restart(index)
        await_that(f"{self.log(index).stem} is back", self.is_formed)

    def start_gateway(self, options: str) -> Path:
        """Starts a gateway that ends with the cluster, and returns its log."""
        seeds, log = ",".join(self.addresses), self.folder / "gateway.log"
        line = f"gateway --seeds {seeds} --http-listen 127.0.0.1:0 {options}"
        self.stack.enter_context(running([self.program, *line.split()], log))
        return log

    def answers(self, address: str) -> bool:
        command = self.command(f"keys --limit 1 --node {address}")
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def is_live(self) -> bool:
        """Returns whether each node takes all others for live."""
        views = [self.json(f"members --node {node}") for node in self.addresses]
        return all(member["live"] for view in views for member in view["members"])

    def is_formed(self) -> bool:
        try:
            rings = [self.json(f"ring --node {node}") for node in self.addresses]
        except SystemExit:
            return False
        count = len(self.nodes)
        return all(len(ring["members"]) == count and not ring["open"] for ring in rings)


@contextmanager
def cluster(
    program: str,
    folder: Path,
    size: int,
    options: str = "--engine log",
    http: Sequence[str] = (),
    certificate: Path | None = None,
    places: Sequence[Place] = (),
) -> Iterator[Cluster]:
    """`http` and `places` have an entry for each node. Nodes and commands share the `certificate`."""
    folder.mkdir()
    with ExitStack() as stack:
        started = Cluster(program, folder, stack, [], [], certificate)
        for number in range(1, size + 1):
            place = places[number - 1] if places else Place(free_address())
            first = "--single" if size == 1 else "--bootstrap"
            role = f"--seed {started.addresses[0]}" if number > 1 else first
            door = f"--http-listen {http[number - 1]}" if http else ""
            started.add(place, f"{role} {options} {door}")
        await_that(f"{size} nodes are members", started.is_formed)
        yield started
