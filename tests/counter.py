#!/usr/bin/env python3
"""Increments one counter through a gateway while nodes fail, and checks that its sum is exact.

Usage: counter.py PATH-OF-DYNAMOKV [SECONDS], on Linux. A failed run keeps its data and logs.
"""

from __future__ import annotations

import json
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from multiprocessing import get_context
from pathlib import Path

HOST = "127.0.0.1"
KEYS = "/v1/keyspaces/counters/keys"
CLIENTS = 20
SETTLED_SHARE = 0.2
WAIT_SECONDS = 90  # Below the idempotency window.
NOT_APPLIED = (429, 503)
UNKNOWN = (0, 500, 504)


def waiting(what: str) -> Iterator[None]:
    """Yields until the caller stops; fails if that takes too long."""
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        yield
        time.sleep(0.05)
    sys.exit(f"not in time: {what}")


class Server:
    """A node or gateway behind a relay, which keeps its address and can hold back its traffic."""

    def __init__(self, log: Path, nodes: list[Server]) -> None:
        """`nodes` are the callers whose connections a partition can cut."""
        self.log, self.nodes = log, nodes
        self.command: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None
        self.port: int | None = None
        # Cut off from the other nodes; then also from the gateway, if it is hidden.
        self.is_cut = self.is_hidden = False
        self.relay = socket.create_server((HOST, 0))
        self.address = f"{HOST}:{self.relay.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def start(self) -> None:
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(self.command, stdout=output, stderr=output)
        for _ in waiting(f"{self.log.stem} listens"):
            self.check()
            if ports := [own for own, other in self.sockets() if other == 0]:
                self.port = ports[0]
                return

    def check(self) -> None:
        if self.process and self.process.poll() is not None:
            sys.exit(f"{self.log.stem} has ended by itself")

    def send(self, number: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(number)

    def kill(self) -> None:
        process, self.process, self.port = self.process, None, None
        if process:
            process.kill()
            process.wait()

    def sockets(self) -> list[tuple[int, int]]:
        """Returns both ports of each TCP socket of the process; the second is 0 for a listener."""
        names = set()
        if process := self.process:
            for file in Path(f"/proc/{process.pid}/fd").glob("*"):
                with suppress(OSError):
                    names.add(str(file.readlink()))
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        own = (row for row in rows if f"socket:[{row[9]}]" in names)
        return [(int(row[1][-4:], 16), int(row[2][-4:], 16)) for row in own]

    def accept(self) -> None:
        while True:
            near, _ = self.relay.accept()
            threading.Thread(target=self.connect, args=[near], daemon=True).start()

    def connect(self, near: socket.socket) -> None:
        with near, suppress(OSError):
            ports = near.getpeername()[1], near.getsockname()[1]
            caller = next((n for n in self.nodes if ports in n.sockets()), None)
            if port := self.port:
                with socket.create_connection((HOST, port)) as far:
                    back = (far, near, caller)
                    threading.Thread(target=self.copy, args=back, daemon=True).start()
                    self.copy(near, far, caller)

    def copy(self, source: socket.socket, to: socket.socket, by: Server | None) -> None:
        """Copies bytes. Those of a partition arrive after it, as TCP would deliver them."""
        with suppress(OSError):
            to.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                while (self.is_cut or by.is_cut) if by else self.is_hidden:
                    time.sleep(0.01)
                to.sendall(data)
        with suppress(OSError):
            to.shutdown(socket.SHUT_RDWR)


@contextmanager
def fault(server: Server, kind: str) -> Iterator[None]:
    if kind == "killed":
        server.kill()
        yield
        server.start()
    elif kind == "suspended":
        server.send(signal.SIGSTOP)
        yield
        server.send(signal.SIGCONT)
    else:
        server.is_cut, server.is_hidden = True, kind == "cut off from all"
        yield
        server.is_cut = server.is_hidden = False


def disturb(nodes: list[Server], gateway: Server, end: float) -> None:
    kinds = ["killed", "suspended", "cut off from nodes", "cut off from all"]
    while time.monotonic() < end:
        victims = random.sample(nodes, random.choice([1, 1, 2]))
        faults = [(node, random.choice(kinds)) for node in victims]
        if random.random() < 0.25:
            faults.insert(0, (gateway, "killed"))
        names = ", ".join(f"{server.log.stem} {kind}" for server, kind in faults)
        print(time.strftime("%T", time.gmtime()), names, flush=True)
        with ExitStack() as stack:
            for server, kind in faults:
                time.sleep(random.uniform(0.5, 1.5))
                stack.enter_context(fault(server, kind))
            time.sleep(random.uniform(0.1, 4))
        time.sleep(random.uniform(0, 2))
        for server in [*nodes, gateway]:
            server.check()


def ask(gateway: HTTPConnection, method: str, path: str, key: str) -> tuple[int, str]:
    """Returns status and body; the status is 0 without an answer."""
    try:
        headers = {"Idempotency-Key": key} if key else {}
        gateway.request(method, f"{KEYS}/{path}", headers=headers)
        response = gateway.getresponse()
        return response.status, response.read().decode()
    except (OSError, HTTPException) as error:
        gateway.close()
        return 0, repr(error)


def increment(gateway: HTTPConnection, key: str, by: int) -> tuple[str, bool]:
    """Returns how a write has ended, and whether the caller was told that it is applied."""
    sent, query = time.monotonic(), f"increment={by}"
    status, body = ask(gateway, "POST", f"sum?{query}", key)
    if status == 200:
        return "applied", True
    if status in NOT_APPLIED:
        time.sleep(0.1)
        return "not applied", False
    settles = random.random() < SETTLED_SHARE
    # A repeat that is not applied says nothing of the first attempt.
    while status in UNKNOWN + NOT_APPLIED and time.monotonic() < sent + WAIT_SECONDS:
        time.sleep(0.1)
        age = round((time.monotonic() - sent) * 1000)
        path = f"sum?{'settle' if settles else query}&age_ms={age}"
        status, body = ask(gateway, "POST", path, key)
    if status != 200:
        print(f"{key}, an increment by {by}, has ended with {status} {body}")
        return "unresolved", False
    if not settles:
        return "unknown, repeated", True
    applied = json.loads(body)["applied"]
    return f"unknown, settled as {'applied' if applied else 'not applied'}", applied


def client(address: str, name: int, end: float) -> tuple[Counter[str], int]:
    """Returns the numbers of writes by how they ended, and the sum of those that are applied."""
    gateway = HTTPConnection(address, timeout=5)
    endings: Counter[str] = Counter()
    total = 0
    while time.monotonic() < end and not endings["unresolved"]:
        # Different amounts, so that a lost write and a doubled one do not cancel out.
        by = random.randint(1, 1_000_000)
        ending, applied = increment(gateway, f"@slot/{name}/{endings.total() + 1}", by)
        endings[ending] += 1
        total += by if applied else 0
    return endings, total


def answer(gateway: Server, method: str, path: str) -> str:
    body = ""
    for _ in waiting(f"{method} {path}"):
        status, body = ask(HTTPConnection(gateway.address, timeout=5), method, path, "")
        if status == 200:
            break
    return body


def start(program: str, nodes: list[Server], gateway: Server) -> None:
    seed, any_port = nodes[0].address, f"{HOST}:0"
    for node in nodes:
        node.command = [program, "serve", "--log", "info", "--name", node.log.stem]
        node.command += ["--data-dir", str(node.log.with_suffix("")), "--engine", "log"]
        node.command += ["--listen", any_port, "--advertise", node.address]
        node.command += ["--durability", "sync"]
        node.command += ["--bootstrap"] if node is nodes[0] else ["--seed", seed]
        node.start()
    order = [program, "--node", seed, "--output", "json"]
    for _ in waiting("all nodes are members"):
        shown = subprocess.run([*order, "ring"], capture_output=True, check=False)
        ring = json.loads(shown.stdout) if shown.returncode == 0 else {"members": []}
        if len(ring["members"]) == len(nodes) and not ring["open"]:
            break
    order += ["keyspace", "create", "counters", "--kind", "linearizable"]
    subprocess.run([*order, "--wait-ms", "60000"], stdout=subprocess.PIPE, check=True)
    gateway.command = [program, "gateway", "--log", "info", "--http-listen", any_port]
    gateway.command += ["--seeds", ",".join(node.address for node in nodes)]
    gateway.start()
    answer(gateway, "POST", "sum?increment=0")


def main(program: str, seconds: str = "300") -> None:
    folder = Path(tempfile.mkdtemp(prefix="dynamokv-counter-"))
    print(f"data and logs are in {folder}")
    nodes: list[Server] = []
    nodes += [Server(folder / f"n{number}.log", nodes) for number in (1, 2, 3)]
    gateway = Server(folder / "gateway.log", [])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with get_context("spawn").Pool(CLIENTS) as pool, ExitStack() as stack:
        for server in [*nodes, gateway]:
            stack.callback(server.kill)
        start(program, nodes, gateway)
        end = time.monotonic() + float(seconds)
        jobs = [(gateway.address, name, end) for name in range(CLIENTS)]
        running = pool.starmap_async(client, jobs, chunksize=1)
        disturb(nodes, gateway, end)
        results = running.get(2 * WAIT_SECONDS)
        stored = int(answer(gateway, "GET", "sum"))

    endings = sum((each for each, _ in results), Counter[str]())
    told = sum(total for _, total in results)
    for ending, count in sorted(endings.items()):
        print(f"{count:>9} {ending}")
    resolved = sum(count for ending, count in endings.items() if "unknown" in ending)
    unknown = resolved + endings["unresolved"]
    if not unknown or not endings["applied"]:
        sys.exit("no write was unknown, or none succeeded at once: run for longer")
    print(f"{resolved / unknown:.2%} of {unknown} unknown writes got a definite answer")
    print(f"the counter is {stored}, the clients were told {told}")
    if stored != told or resolved < unknown:
        sys.exit("FAILED")
    shutil.rmtree(folder)


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main(*sys.argv[1:])
