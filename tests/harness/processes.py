"""Clusters of real processes on loopback, for the scripts that test and measure them."""

from __future__ import annotations

import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

PATIENCE_S = 120
# Below the ports that the kernel hands out, so that no connection takes that of a stopped node.
PORTS = range(12_000, 32_000)
_unused_ports = iter(random.Random().sample(PORTS, len(PORTS)))

Servers = Sequence[subprocess.Popen[bytes]]


def free_address() -> str:
    """Returns an address on which nothing listens, and never the same one twice."""
    for port in _unused_ports:
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return f"127.0.0.1:{port}"
    raise SystemExit("FAILED: no free port is left")


def waiting(what: str, seconds: float = PATIENCE_S) -> Iterator[None]:
    """Yields until the caller stops; fails if that takes too long."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        yield
        time.sleep(0.05)
    raise SystemExit(f"FAILED: not within {seconds} s: {what}")


def await_that(what: str, holds: Callable[[], bool]) -> None:
    for _ in waiting(what):
        if holds():
            return


@contextmanager
def work_folder() -> Iterator[Path]:
    """Yields a temporary folder, which a failed run keeps."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    folder = Path(tempfile.mkdtemp(prefix="dynamokv-"))
    print(f"data and logs are in {folder}", flush=True)
    yield folder
    shutil.rmtree(folder)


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


def cpu_ms(pids: Sequence[str]) -> float:
    """Returns CPU time with that of ended children, in which Redis compacts its log."""
    # The clock that `clock_getcpuclockid` returns has nanoseconds, where /proc has ticks of 10 ms.
    own = sum(time.clock_gettime(~int(pid) << 3 | 2) for pid in pids)

    stats = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2] for pid in pids)
    ticks = sum(int(field) for stat in stats for field in stat.split()[13:15])
    return (own + ticks / os.sysconf("SC_CLK_TCK")) * 1_000


def cpu_seconds(servers: Servers) -> float:
    if any(server.poll() is not None for server in servers):
        raise SystemExit("FAILED: a server has ended during the measurement")
    return cpu_ms([str(server.pid) for server in servers]) / 1_000


def proc_field(pid: int, file: str, field: str) -> int:
    """Returns a number of /proc/PID/FILE. The sizes in `status` are in KiB."""
    text = Path(f"/proc/{pid}/{file}").read_text()
    return int(re.findall(rf"(?m)^{field}:\s+(\d+)", text)[0])


@dataclass
class Place:
    """Where a node runs: its address, the words before its command, and its own options."""

    address: str
    prefix: Sequence[str] = ()
    options: str = ""
    listen: str = ""
    """Where the node listens, if `address` is that of a relay."""


@dataclass
class Cluster:
    program: str
    folder: Path
    stack: ExitStack
    addresses: list[str]
    nodes: list[subprocess.Popen[bytes]]
    certificate: Path | None = None
    gateway: subprocess.Popen[bytes] | None = None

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
        listen = place.listen or place.address
        line = f"serve --name {name} --listen {listen} {options} {place.options}"
        command = [*place.prefix, self.program, *line.split()]
        command += ["--advertise", place.address] if place.listen else []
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

    def start_gateway(self, options: str, http: str = "127.0.0.1:0") -> Path:
        """Starts a gateway that ends with the cluster, and returns its log."""
        seeds, log = ",".join(self.addresses), self.folder / "gateway.log"
        line = f"gateway --seeds {seeds} --http-listen {http} {options}"
        command = [self.program, *line.split()]
        self.gateway = self.stack.enter_context(running(command, log))
        return log

    def check(self) -> None:
        """Fails if a node or the gateway has ended."""
        for index, node in enumerate(self.nodes):
            if node.poll() is not None:
                log = self.log(index).read_text()[-2_000:]
                sys.exit(f"FAILED: n{index + 1} ended with {node.returncode}:\n{log}")
        if self.gateway and self.gateway.poll() is not None:
            sys.exit(f"FAILED: the gateway ended with {self.gateway.returncode}")

    def await_members(self) -> None:
        for _ in waiting(f"{len(self.nodes)} nodes are members"):
            self.check()
            if self.is_formed():
                return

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
    folder.mkdir(exist_ok=True)
    with ExitStack() as stack:
        started = Cluster(program, folder, stack, [], [], certificate)
        for number in range(1, size + 1):
            place = places[number - 1] if places else Place(free_address())
            first = "--single" if size == 1 else "--bootstrap"
            role = f"--seed {started.addresses[0]}" if number > 1 else first
            door = f"--http-listen {http[number - 1]}" if http else ""
            started.add(place, f"{role} {options} {door}")
        started.await_members()
        # A node prints this line once all its ports are open.
        for index in range(len(http)):
            printed("( listens on )", started.log(index))
        yield started
