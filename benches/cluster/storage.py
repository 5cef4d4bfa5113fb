#!/usr/bin/env python3
"""Measures what the engine `log` costs on a running node: writes, memory, disk, and waits.

Prints a table in Markdown. Needs Linux, and a --folder on a disk, since a tmpfs has neither writes
nor a cold cache. Nothing else should run meanwhile.
"""

import argparse
import http.client
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import Cluster, await_that, cluster, free_address, proc_field

KEY_BYTES = 20
MIB = 1 << 20


def get(connection: http.client.HTTPConnection, path: str) -> tuple[int, bytes]:
    connection.request("GET", path)
    answer = connection.getresponse()
    return answer.status, answer.read()


@dataclass
class Node:
    """A single node in a process of its own."""

    cluster: Cluster
    folder: Path
    admin: str
    keys: str

    def ask(self, path: str) -> tuple[int, bytes]:
        with closing(http.client.HTTPConnection(self.admin, timeout=30)) as connection:
            return get(connection, path)

    def is_ready(self) -> bool:
        try:
            return self.ask("/readyz")[0] == http.HTTPStatus.OK
        except OSError:
            return False

    def metric(self, pattern: str) -> float:
        page = self.ask("/metrics")[1].decode()
        return sum(
            map(float, re.findall(rf"^dynamokv_{pattern} (\S+)$", page, re.MULTILINE))
        )

    def process(self, file: str, field: str) -> int:
        return proc_field(self.cluster.nodes[0].pid, file, field)

    def resident(self) -> int:
        return self.process("status", "RssAnon") << 10

    def disk(self) -> int:
        # Compaction deletes files meanwhile, which `du` tolerates.
        listed = subprocess.run(
            ["du", "-sb", self.folder], capture_output=True, check=False
        )
        return int(listed.stdout.split()[0])

    def run(self, command: str, watch: Callable[[], int] = int) -> int:
        """Runs a command against the node. Returns the most that `watch` has returned meanwhile."""
        words = self.cluster.command(command)
        most = 0
        with subprocess.Popen(words, stdout=subprocess.DEVNULL) as child:
            while child.poll() is None:
                most = max(most, watch())
                time.sleep(0.1)
        if child.returncode:
            sys.exit(f"failed: {command}")
        return most

    def fill(self, keyspace: str, keys: int, value_bytes: int) -> int:
        """Writes new keys, and returns the most resident bytes meanwhile."""
        what = f"-k {keyspace} --records {keys} --value {value_bytes}"
        return self.run(f"bench get {what} --warm-up 0 --duration 0.1", self.resident)


@contextmanager
def running(program: str, folder: Path, cache_mib: int = 0) -> Iterator[Node]:
    admin, keys = free_address(), free_address()
    options = (
        f"--engine log --durability os --cache-mib {cache_mib} --admin-listen {admin}"
    )
    with cluster(program, folder, 1, options, http=[keys]) as single:
        node = Node(single, folder / "n1", admin, keys)
        await_that("the node is ready", node.is_ready)
        yield node
        single.stop(0, signal.SIGTERM)


def overwrites(node: Node, keys: int, seconds: float) -> str:
    """Returns the bytes written for each byte of key and value, once compaction is steady."""
    value_bytes = 4096
    node.run("keyspace create latest --last-writer")
    node.fill("latest", keys, value_bytes)
    live = node.disk()

    def overwrite(turns: int) -> tuple[float, int]:
        puts, largest = 0.0, 0
        counter = r'requests_total\{[^}]*"put"[^}]*\}'
        before = node.metric(counter)
        while puts < turns * keys:
            command = (
                f"bench put -k latest --records {keys} --value {value_bytes} --no-fill --warm-up 0 "
                f"--pattern uniform --contexts blind --duration {seconds} --seed {before + puts:.0f}"
            )
            largest = max(largest, node.run(command, node.disk))
            puts = node.metric(counter) - before
        return puts, largest

    overwrite(3)
    written = node.process("io", "write_bytes")
    puts, largest = overwrite(4)
    each = (node.process("io", "write_bytes") - written) / (
        puts * (KEY_BYTES + value_bytes)
    )
    return f"{each:.2f}, with files of at most {largest / live:.2f} times the live data"


def bytes_of_a_key(node: Node, keyspace: str, keys: int) -> str:
    # The threads of the start release their memory first; it would hide that of the keys.
    time.sleep(5)
    resident, index = node.resident(), node.metric("storage_memory_bytes")
    resident = node.fill(keyspace, keys, 32) - resident
    index = node.metric("storage_memory_bytes") - index
    return f"{resident / keys:.0f} (index {index / keys:.0f})"


def longest_wait(node: Node, seconds: float) -> float:
    """Returns the longest read of one cached key after a start, while the scrub reads the disk."""
    path, longest = f"/v1/keyspaces/default/keys/user{0:016}", 0.0
    with closing(http.client.HTTPConnection(node.keys, timeout=30)) as connection:
        get(connection, path)
        for file in node.folder.glob("log-*"):
            with file.open("rb") as opened:
                os.fsync(opened.fileno())
                os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end:
            if get(connection, path)[0] != http.HTTPStatus.OK:
                sys.exit("a read has failed")
            longest = max(longest, time.monotonic() - began)
            time.sleep(0.002)
    return longest


def row(name: str, value: str) -> None:
    print(f"| {name} | {value} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--bin", default="target/release/dynamokv", help="a release build"
    )
    parser.add_argument(
        "--folder", help="where the nodes keep their data; needs 600 MiB"
    )
    parser.add_argument(
        "--keys", type=int, default=1_000_000, help="keys with values of 32 bytes"
    )
    parser.add_argument(
        "--overwritten", type=int, default=50_000, help="keys with values of 4 KiB"
    )
    parser.add_argument(
        "--seconds", type=float, default=30, help="length of a run of reads"
    )
    parser.add_argument(
        "--runs", type=int, default=3, help="runs of reads; the median counts"
    )
    options = parser.parse_args()
    program, keys = options.bin, options.keys

    print("| engine `log` | measured |\n|---|--:|")
    with (
        tempfile.TemporaryDirectory(dir=options.folder) as work,
        running(program, Path(work)) as node,
    ):
        written = overwrites(node, options.overwritten, options.seconds / 10)
        row(
            "bytes written for each byte put, under lasting uniform overwrites", written
        )
    with (
        tempfile.TemporaryDirectory(dir=options.folder) as work,
        running(program, Path(work)) as node,
    ):
        node.run("keyspace create expires --ttl 1d")
        with_ttl = bytes_of_a_key(node, "expires", keys)
    with tempfile.TemporaryDirectory(dir=options.folder) as work:
        with running(program, Path(work)) as node:
            resident = f"{bytes_of_a_key(node, 'default', keys)}; {with_ttl}"
        row("resident bytes for a key of 20 bytes, while writing; with a ttl", resident)
        row(
            f"disk for {keys:,} keys of 20 bytes with values of 32",
            f"{node.disk() / MIB:.0f} MiB",
        )
        waits = []
        for _ in range(options.runs):
            with running(program, Path(work), cache_mib=1) as node:
                waits.append(longest_wait(node, options.seconds))
        wait = f"{statistics.median(waits) * 1000:.0f} ms"
        row(
            f"longest wait of a cached read while {keys:,} uncached keys are scrubbed",
            wait,
        )


if __name__ == "__main__":
    main()
