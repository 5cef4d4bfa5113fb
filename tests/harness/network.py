"""Machines as network namespaces, with a router between them that can drop or delay packets.

The script itself is the router, so it reaches every machine during every fault. Needs Linux, `ip`,
`unshare` and `nsenter`, and root or user namespaces.
"""

import fcntl
import os
import select
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import count, product
from pathlib import Path

from harness.processes import Cluster, Place, await_that, cluster

GRPC_PORT = 7070
HTTP_PORT = 8080
ISOLATED = "IS_IN_TEST_NETWORK"

# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x1

_subnets = count(1)


def isolate() -> None:
    """Starts the script again in a network of its own, where all processes end with it."""
    if ISOLATED not in os.environ:
        user = ["--map-root-user"] if os.geteuid() else []
        spaces = [*user, "--net", "--uts", "--pid"]
        unshare = ["unshare", *spaces, "--mount-proc", "--kill-child"]
        os.environ[ISOLATED] = "1"
        os.execvp("unshare", [*unshare, sys.executable, "-u", *sys.argv])

    _ip(["link set lo up"])
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")


def _ip(lines: Iterable[str], prefix: Sequence[str] = ()) -> None:
    assert ISOLATED in os.environ, "call `isolate` first"
    script = "".join(f"{line}\n" for line in lines)
    subprocess.run([*prefix, "ip", "-batch", "-"], input=script, text=True, check=True)


class Machine:
    """A command runs on it if it begins with `prefix`."""

    def __init__(self) -> None:
        number = next(_subnets)
        router = f"10.0.{number}.1"
        self.interface = f"to{number}"
        self.host = f"10.0.{number}.2"
        self.grpc = f"{self.host}:{GRPC_PORT}"
        self.http = f"{self.host}:{HTTP_PORT}"

        # This process keeps the namespace while the machine's node is down.
        self._keeper = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        namespace = Path(f"/proc/{self._keeper.pid}/ns/net")
        await_that(
            "a new namespace", lambda: not namespace.samefile("/proc/self/ns/net")
        )
        self.prefix = ["nsenter", f"--net={namespace}"]

        outside = [
            f"link add {self.interface} up type veth peer name eth0 netns {self._keeper.pid}",
            f"address add {router}/24 dev {self.interface}",
        ]
        inside = [
            "link set lo up",
            "link set eth0 up",
            f"address add {self.host}/24 dev eth0",
            f"route add default via {router}",
        ]
        _ip(outside)
        _ip(inside, self.prefix)


@contextmanager
def dropped(senders: Iterable[Machine], receivers: Iterable[Machine]) -> Iterator[None]:
    """Drops packets in silence."""
    rules = [
        f"from {sender.host} to {receiver.host} blackhole"
        for sender, receiver in product(senders, receivers)
    ]
    _ip(f"rule add {rule}" for rule in rules)
    yield
    _ip(f"rule delete {rule}" for rule in rules)


@contextmanager
def partitioned(one: Sequence[Machine], other: Sequence[Machine]) -> Iterator[None]:
    with dropped(one, other), dropped(other, one):
        yield


def delay(one: Sequence[Machine], other: Sequence[Machine], seconds: float) -> None:
    """Delays each packet between the two groups from now on. A later `dropped` takes precedence.

    The packets take a detour through a TUN device, because not every kernel has netem.
    """
    number = next(_subnets)
    name = f"far{number}"
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN))
    threading.Thread(target=_echo, args=(device, seconds), daemon=True).start()

    # A packet returns on another interface than its sender's.
    for path in Path("/proc/sys/net/ipv4/conf").glob("*/rp_filter"):
        path.write_text("0")

    detour = [
        f"link set {name} up txqueuelen 10000",
        f"route add default dev {name} table {number}",
    ]
    rules = [
        f"rule add iif {sender.interface} to {receiver.host} table {number}"
        for sender, receiver in [*product(one, other), *product(other, one)]
    ]
    _ip(detour + rules)


def _echo(device: int, seconds: float) -> None:
    """Writes each packet back to the device, `seconds` after it has arrived."""
    held: deque[tuple[float, bytes]] = deque()
    while True:
        wait = max(0, held[0][0] - time.monotonic()) if held else None
        readable, _, _ = select.select([device], [], [], wait)
        if readable:
            held.append((time.monotonic() + seconds, os.read(device, 65536)))

        while held and held[0][0] <= time.monotonic():
            os.write(device, held.popleft()[1])


@dataclass
class Site:
    """A cluster with a machine for each node. Nodes are named by their index."""

    cluster: Cluster
    machines: list[Machine]

    def machines_of(self, nodes: Iterable[int]) -> list[Machine]:
        return [self.machines[node] for node in nodes]

    def owners(self, keyspace: str, key: str) -> frozenset[int]:
        copies = self.cluster.json(f"locate --keyspace {keyspace} {key}")["copies"]
        return frozenset(
            _index(copy["name"]) for copy in copies if copy["role"] == "owner"
        )

    def live_for(self, node: int) -> set[int]:
        view = self.cluster.json(f"members --node {self.machines[node].grpc}")
        return {_index(member["name"]) for member in view["members"] if member["live"]}

    @contextmanager
    def killed(self, nodes: Sequence[int]) -> Iterator[None]:
        for node in nodes:
            self.cluster.stop(node)
        yield
        for node in nodes:
            self.cluster.restart(node)

    def await_health(self) -> None:
        await_that("all nodes are members", self.cluster.is_formed)
        await_that("all nodes are live", self.cluster.is_live)


def _index(name: str) -> int:
    return int(name.removeprefix("n")) - 1


@contextmanager
def site(program: str, zones: Sequence[str], options: str = "") -> Iterator[Site]:
    """Starts a node for each entry of `zones`, with the default settings except for `options`."""
    machines = [Machine() for _ in zones]
    http = [machine.http for machine in machines]
    places = [
        Place(machine.grpc, machine.prefix, f"--insecure --zone {zone} {options}")
        for machine, zone in zip(machines, zones)
    ]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "nodes"
        nodes = cluster(program, folder, len(zones), http=http, places=places)
        started = Site(stack.enter_context(nodes), machines)
        started.await_health()
        yield started
