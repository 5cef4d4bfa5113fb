"""The stores that the scripts of this folder measure, each as three servers on loopback."""

import json
import subprocess
import sys
import time
import urllib.request
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import (
    PATIENCE_S,
    Cluster,
    Place,
    Servers,
    await_that,
    cluster,
    cpu_seconds,
    free_address,
    running,
)

SYNCED = {
    "kvrocks": ["rocksdb.write_options.sync yes", "replication-group-sync yes"],
    "redis-server": [
        "appendonly yes",
        "appendfsync always",
        'save ""',
        "repl-diskless-sync-delay 0",
    ],
}


def free_port() -> str:
    return free_address().rpartition(":")[2]


def run(*command: str, given: str | None = None) -> str:
    """Returns the output of a client. If the client fails, so does the script, with its message."""
    done = subprocess.run(
        command,
        input=given,
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        check=False,
    )
    if done.returncode != 0:
        raise SystemExit(
            f"FAILED: {' '.join(command):.200}: {done.stdout}{done.stderr}"
        )
    return done.stdout


def call(port: str, *words: str) -> str:
    """Returns the reply to a Redis command."""
    return run("redis-cli", "-e", "-p", port, *words).strip()


def replies(port: str, line: str, reply: str) -> bool:
    try:
        return call(port, *line.split()) == reply
    except SystemExit:
        return False


def await_idle(
    servers: Servers, cores: float, seconds: float, seconds_max: float
) -> float | None:
    """Waits until the servers use less than `cores` for `seconds`.

    Returns the seconds for which they stayed busy, or `None` if they still are.
    """
    begun = time.monotonic()
    while (busy := time.monotonic() - begun) < seconds_max:
        before = cpu_seconds(servers)
        time.sleep(seconds)
        if cpu_seconds(servers) - before < cores * seconds:
            return busy
    return None


@dataclass
class Store:
    """Servers and their Redis ports. Clients use the first port."""

    servers: Servers
    ports: Sequence[str]

    def await_replicas(self) -> None:
        """Waits until all servers return a new write, which a replica gets after earlier ones."""
        mark = uuid.uuid4().hex
        first, *others = self.ports
        await_that("a write succeeds", lambda: replies(first, f"SET mark {mark}", "OK"))
        await_that(
            "the replicas have caught up",
            lambda: all(replies(port, "GET mark", mark) for port in others),
        )


@contextmanager
def dynamokv(
    program: str, work: Path, options: Sequence[str] = ()
) -> Iterator[Cluster]:
    """Runs three nodes. `options` is empty, or has an entry for each."""
    places = [Place(free_address(), options=own) for own in options]
    with cluster(program, work / "dynamokv", 3, "", places=places) as nodes:
        if not any(nodes.folder.rglob("OPTIONS-*")):
            raise SystemExit(
                f"{program} does not use RocksDB: build it with the default features"
            )
        yield nodes


@contextmanager
def primary_with_replicas(
    program: str, work: Path, more: Sequence[str] = ()
) -> Iterator[Store]:
    """Runs a program of `SYNCED` three times, with `more` lines of settings."""
    ports = [free_port() for _ in range(3)]
    with ExitStack() as stack:
        servers = []
        for port in ports:
            folder = work / f"{program}-{port}"
            folder.mkdir()
            settings = [
                "bind 127.0.0.1",
                f"port {port}",
                f'dir "{folder}"',
                *SYNCED[program],
                *more,
            ]
            if port != ports[0]:
                settings.append(f"slaveof 127.0.0.1 {ports[0]}")
            file = folder / "server.conf"
            file.write_text("\n".join(settings) + "\n")

            flag = ["--config"] if program == "kvrocks" else []
            server = running([program, *flag, str(file)], folder / "server.log")
            servers.append(stack.enter_context(server))

        yield Store(servers, ports)


def is_leader(address: str) -> bool:
    with suppress(OSError):
        url = f"http://{address}/v3/maintenance/status"
        with urllib.request.urlopen(url, b"{}", timeout=1) as response:
            status = json.load(response)
        return bool(status.get("leader") == status["header"]["member_id"])
    return False


@contextmanager
def etcd_members(work: Path) -> Iterator[dict[str, subprocess.Popen[bytes]]]:
    """Runs three members, and yields each by its address for clients. The leader comes first."""
    peers = {f"e{at}": f"http://{free_address()}" for at in range(3)}
    initial = ",".join(f"{name}={url}" for name, url in peers.items())

    with ExitStack() as stack:
        members = {}
        for name, peer in peers.items():
            client = free_address()
            line = f"""etcd --name {name} --data-dir {work / name} --initial-cluster {initial}
                --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}
                --listen-client-urls http://{client} --advertise-client-urls http://{client}"""
            server = running(line.split(), work / f"{name}.log")
            members[client] = stack.enter_context(server)

        await_that("etcd has a leader", lambda: any(map(is_leader, members)))
        leader = next(filter(is_leader, members))
        yield {leader: members[leader]} | members
