#!/usr/bin/env python3
"""Increments one counter through a gateway while nodes fail, and checks that its sum is exact.

Usage: counter.py PATH-OF-DYNAMOKV [SECONDS], on Linux. A failed run keeps its data and logs.
"""

from __future__ import annotations

import json
import random
import signal
import socket
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from multiprocessing import get_context
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.processes import (
    Cluster,
    Place,
    await_that,
    free_address,
    waiting,
    work_folder,
)

HOST = "127.0.0.1"
KEYS = "/v1/keyspaces/counters/keys"
CLIENTS = 20
SETTLED_SHARE = 0.2
WAIT_SECONDS = 90  # Below the idempotency window.
NOT_APPLIED = (429, 503)
UNKNOWN = (0, 500, 504)


class Relay:
    """The address of a node, which outlasts its restarts and can hold back its traffic."""

    def __init__(self, cluster: Cluster, index: int, relays: list[Relay]) -> None:
        """`relays` are those of the callers whose connections a partition can cut."""
        self.cluster, self.relays = cluster, relays
        self.index = index
        # Cut off from the other nodes; then also from the gateway, if it is hidden.
        self.is_cut = self.is_hidden = False
        self.listener = socket.create_server((HOST, 0))
        self.address = f"{HOST}:{self.listener.getsockname()[1]}"

    def port(self) -> int | None:
        """Returns the port on which the node itself listens now."""
        return next((own for own, other in self.sockets() if other == 0), None)

    def sockets(self) -> list[tuple[int, int]]:
        """Returns both ports of each TCP socket of the node; the second is 0 for a listener."""
        names = set()
        for file in Path(f"/proc/{self.cluster.nodes[self.index].pid}/fd").glob("*"):
            with suppress(OSError):
                names.add(str(file.readlink()))
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        own = (row for row in rows if f"socket:[{row[9]}]" in names)
        return [(int(row[1][-4:], 16), int(row[2][-4:], 16)) for row in own]

    def accept(self) -> None:
        while True:
            near, _ = self.listener.accept()
            threading.Thread(target=self.connect, args=[near], daemon=True).start()

    def connect(self, near: socket.socket) -> None:
        with near, suppress(OSError):
            ports = near.getpeername()[1], near.getsockname()[1]
            caller = next((n for n in self.relays if ports in n.sockets()), None)
            if port := self.port():
                with socket.create_connection((HOST, port)) as far:
                    back = (far, near, caller)
                    threading.Thread(target=self.copy, args=back, daemon=True).start()
                    self.copy(near, far, caller)

    def copy(self, source: socket.socket, to: socket.socket, by: Relay | None) -> None:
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
def fault(relay: Relay, kind: str) -> Iterator[None]:
    cluster = relay.cluster
    if kind == "killed":
        cluster.stop(relay.index)
        yield
        cluster.restart(relay.index)
        await_that("the node listens", lambda: relay.port() is not None)
    elif kind == "suspended":
        cluster.nodes[relay.index].send_signal(signal.SIGSTOP)
        yield
        cluster.nodes[relay.index].send_signal(signal.SIGCONT)
    else:
        relay.is_cut, relay.is_hidden = True, kind == "cut off from all"
        yield
        relay.is_cut = relay.is_hidden = False


@contextmanager
def killed_gateway(cluster: Cluster, address: str) -> Iterator[None]:
    assert cluster.gateway
    cluster.gateway.kill()
    cluster.gateway.wait()
    yield
    cluster.start_gateway("--log info", address)


def disturb(cluster: Cluster, relays: list[Relay], gateway: str, end: float) -> None:
    kinds = ["killed", "suspended", "cut off from nodes", "cut off from all"]
    while time.monotonic() < end:
        faults = {}
        if random.random() < 0.25:
            faults["gateway killed"] = killed_gateway(cluster, gateway)
        for relay in random.sample(relays, random.choice([1, 1, 2])):
            kind = random.choice(kinds)
            faults[f"n{relay.index + 1} {kind}"] = fault(relay, kind)
        print(time.strftime("%T", time.gmtime()), ", ".join(faults), flush=True)

        with ExitStack() as stack:
            for each in faults.values():
                time.sleep(random.uniform(0.5, 1.5))
                stack.enter_context(each)
            time.sleep(random.uniform(0.1, 4))
        time.sleep(random.uniform(0, 2))
        cluster.check()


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


def answer(gateway: str, method: str, path: str) -> str:
    body = ""
    for _ in waiting(f"{method} {path}", WAIT_SECONDS):
        status, body = ask(HTTPConnection(gateway, timeout=5), method, path, "")
        if status == 200:
            break
    return body


def start_nodes(cluster: Cluster) -> list[Relay]:
    relays: list[Relay] = []
    relays += [Relay(cluster, index, relays) for index in range(3)]
    for relay in relays:
        role = f"--seed {relays[0].address}" if relay.index else "--bootstrap"
        place = Place(relay.address, listen=f"{HOST}:0")
        cluster.add(place, f"{role} --log info --engine log --durability sync")

    # A relay looks for its caller among the processes, so all of them must exist.
    for relay in relays:
        threading.Thread(target=relay.accept, daemon=True).start()
    cluster.await_members()
    return relays


def main(folder: Path, program: str, seconds: str = "300") -> None:
    with get_context("spawn").Pool(CLIENTS) as pool, ExitStack() as stack:
        cluster = Cluster(program, folder, stack, [], [])
        relays = start_nodes(cluster)
        cluster.run("keyspace create counters --kind linearizable --wait-ms 60000")
        # On a host of its own, no node takes its port while it is down.
        gateway = free_address().replace(HOST, "127.0.0.2")
        cluster.start_gateway("--log info", gateway)
        answer(gateway, "POST", "sum?increment=0")

        end = time.monotonic() + float(seconds)
        jobs = [(gateway, name, end) for name in range(CLIENTS)]
        running = pool.starmap_async(client, jobs, chunksize=1)
        disturb(cluster, relays, gateway, end)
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


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    with work_folder() as work:
        main(work, *sys.argv[1:])
