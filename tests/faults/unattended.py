#!/usr/bin/env python3
"""Leaves one node alone with a small disk and little memory, under writes and flipped bits.

The node must never stop, serve no wrong value, and name each key that it has lost. Needs Linux,
`prlimit` and a mount namespace. A failed run keeps the node's log.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import subprocess
import sys
import time
from collections import Counter
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from hashlib import blake2b
from http.client import HTTPConnection
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.processes import (
    Cluster,
    Place,
    cluster,
    cpu_seconds,
    free_address,
    proc_field,
    waiting,
    work_folder,
)

MIB = 1 << 20
DISK_BYTES = MEMORY_BYTES = 256 * MIB
BYTES_PER_SECOND = 10.5 * DISK_BYTES / (20 * 60)
VALUE_BYTES = (1 << 10, 31 << 10)
HOT_KEYS = [f"hot-{number:06}" for number in range(2_500)]
# Written once, so that the node has to keep them through all compactions.
COLD_KEYS = [f"cold-{number:06}" for number in range(2_000)]
TTL_SECONDS = 10
CLOCK_SECONDS = 1  # Around its expiry, a value may be there or not.
WAIT_SECONDS = 60


class Node:
    """The process, with its only connection: a restart of the node would break it."""

    def __init__(self, single: Cluster, data: Path, http: str) -> None:
        self.cluster = single
        self.data = data
        self.log = single.log(0)
        self.http = HTTPConnection(http, timeout=WAIT_SECONDS)

    def ask(
        self, method: str, path: str, body: bytes | None = None
    ) -> tuple[int, bytes]:
        self.http.request(method, f"/v1/keyspaces/default/keys/{path}", body)
        response = self.http.getresponse()
        return response.status, response.read()

    def status(self) -> str:
        command = self.cluster.command("status")
        shown = subprocess.run(command, capture_output=True, text=True, check=False)
        return shown.stdout + shown.stderr

    def check(self) -> None:
        self.cluster.check()
        if "node restarts" in self.log.read_text():
            sys.exit("FAILED: the node has restarted its engine")


@dataclass(frozen=True)
class Value:
    """What the model keeps of a value."""

    start: bytes
    digest: bytes
    present_until: float
    absent_from: float


class Client:
    """Writes keys, and checks each answer against a model."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.values: dict[str, Value] = {}
        self.counts: Counter[str] = Counter()
        self.bytes_put = 0
        self.refused_seconds_max = 0.0

    def write(self, method: str, path: str, body: bytes | None = None) -> None:
        """Repeats a write until the node takes it."""
        began, status = time.monotonic(), 0
        for attempt, _ in enumerate(
            waiting(f"the node takes {method} {path}", WAIT_SECONDS)
        ):
            status, answer = self.node.ask(method, path, body)
            if status == 204:
                if attempt:
                    took = time.monotonic() - began
                    self.refused_seconds_max = max(self.refused_seconds_max, took)
                return
            if not attempt:
                print(
                    f"{method} {path} is refused with {status}: {answer[:300]!r}",
                    flush=True,
                )
                self.counts["writes refused at first"] += 1

    def put(self, key: str, *, expires: bool = False) -> None:
        body = random.randbytes(random.randint(*VALUE_BYTES))
        ttl = TTL_SECONDS if expires else float("inf")
        query = f"&ttl_ms={TTL_SECONDS * 1000}" if expires else ""
        sent = time.monotonic()
        self.write("PUT", f"{key}?replace=true{query}", body)
        times = sent + ttl - CLOCK_SECONDS, time.monotonic() + ttl + CLOCK_SECONDS
        self.values[key] = Value(body[:16], blake2b(body).digest(), *times)
        self.bytes_put += len(body)
        self.counts["puts with a ttl" if expires else "puts"] += 1

    def delete(self, key: str) -> None:
        self.write("DELETE", f"{key}?replace=true")
        self.values.pop(key, None)
        self.counts["deletes"] += 1

    def is_readable(self, key: str) -> bool:
        """Fails if the node serves anything but the last write."""
        value, sent = self.values.get(key), time.monotonic()
        status, body = self.node.ask("GET", key)
        self.counts["reads"] += 1
        if status >= 500:
            return False
        if value is None:
            is_right = status == 404
        elif status == 404:
            is_right = time.monotonic() > value.present_until
        else:
            is_same = status == 200 and blake2b(body).digest() == value.digest
            is_right = is_same and sent < value.absent_from
        if not is_right:
            sys.exit(
                f"FAILED: {key} is served with {status} {body[:100]!r}, but has {value}"
            )
        return True

    def check(self, key: str) -> None:
        """Reads a key. If it is lost, the node must name it, and a put or delete must mend it."""
        if self.is_readable(key):
            return
        for _ in waiting(f"the node names the unreadable key {key}", WAIT_SECONDS):
            if key in self.node.log.read_text() or key in self.node.status():
                break
        is_deleted = self.counts["keys lost, named and mended"] % 2
        if is_deleted:
            self.delete(key)
        else:
            self.put(key, expires=key.startswith("brief"))
        if not self.is_readable(key):
            sys.exit(f"FAILED: {key} stays unreadable after a write")
        self.counts["keys lost, named and mended"] += 1

    def step(self) -> None:
        choice = random.random()
        if choice < 0.25:
            number = self.counts["puts with a ttl"]
            self.put(f"brief-{number:09}", expires=True)
            # About half of these have expired.
            self.check(f"brief-{max(0, number - random.randrange(800)):09}")
            return
        if choice < 0.35:
            self.delete(random.choice(HOT_KEYS))
        else:
            self.put(random.choice(HOT_KEYS))
        self.check(random.choice(HOT_KEYS))


def flip(file: Path, place: int) -> None:
    with file.open("r+b", buffering=0) as opened:
        if byte := os.pread(opened.fileno(), 1, place):
            os.pwrite(
                opened.fileno(), bytes([byte[0] ^ 1 << random.randrange(8)]), place
            )
            print(
                time.strftime("%T", time.gmtime()),
                f"flipped {file.name} at {place}",
                flush=True,
            )


def flip_some_bit(data: Path, value: Value | None) -> None:
    """Flips a bit of the newest copy of `value`, or without one any bit of any file."""
    for _ in waiting("a file to damage", WAIT_SECONDS):
        # Compaction removes files meanwhile.
        with suppress(FileNotFoundError):
            files = sorted(file for file in data.iterdir() if file.is_file())
            if value is None:
                file = random.choice(files)
                if size := file.stat().st_size:
                    return flip(file, random.randrange(size))
                continue
            for file in reversed(files):
                if (place := file.read_bytes().rfind(value.start)) >= 0:
                    return flip(file, place + random.randrange(VALUE_BYTES[0]))


def run(node: Node, seconds: float, flip_seconds: float) -> None:
    client, began = Client(node), time.monotonic()
    for key in COLD_KEYS:
        client.put(key)
    flips, disk_bytes_max, aimed_at = 0, 0, None
    # A slow machine takes longer for the same bytes.
    while client.bytes_put < seconds * BYTES_PER_SECOND:
        now = time.monotonic() - began
        client.step()
        disk_bytes_max = max(disk_bytes_max, shutil.disk_usage(node.data).used)
        time.sleep(max(0, min(0.05, client.bytes_put / BYTES_PER_SECOND - now)))
        if now >= (flips + 0.5) * flip_seconds:
            node.check()
            # Until now, the node has had to live with that damage.
            if aimed_at:
                client.check(aimed_at)
            # Most bytes of a log are garbage, so every other flip aims at a live value.
            live = [key for key in COLD_KEYS if key in client.values]
            aimed_at = None if flips % 2 else random.choice(live)
            flip_some_bit(node.data, client.values[aimed_at] if aimed_at else None)
            flips += 1
    for key in sorted({*HOT_KEYS, *COLD_KEYS, *client.values}):
        client.check(key)
    node.check()

    took = time.monotonic() - began
    for what, count in sorted({**client.counts, "bits flipped": flips}.items()):
        print(f"{count:>9} {what}")
    disks = client.bytes_put / DISK_BYTES
    print(
        f"{client.bytes_put // MIB} MiB were put in {took:.0f} s, {disks:.1f} times the disk"
    )
    print(f"at most {disk_bytes_max // MIB} MiB of the disk were used")
    resident_kib = proc_field(node.cluster.nodes[0].pid, "status", "VmHWM")
    print(f"at most {resident_kib >> 10} MiB of memory were resident")
    print(f"the node used {cpu_seconds(node.cluster.nodes) / took:.0%} of a core")
    print(f"the longest refusal of a write lasted {client.refused_seconds_max:.1f} s")
    print(node.status(), end="")
    if not client.counts["keys lost, named and mended"]:
        sys.exit("no key was lost: run for longer, or flip more often")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="path of dynamokv")
    parser.add_argument("--minutes", type=float, default=20)
    parser.add_argument(
        "--flip-seconds", type=float, default=60, help="time between two flips"
    )
    parser.add_argument("--unshared", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.unshared:
        user = ["--user", "--map-root-user"] if os.geteuid() else []
        os.execvp(
            "unshare",
            ["unshare", *user, "--mount", sys.executable, *sys.argv, "--unshared"],
        )

    with work_folder() as folder, ExitStack() as stack:
        disk = folder / "n1"
        disk.mkdir()
        mount = ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", str(disk)]
        subprocess.run(mount, check=True)
        stack.callback(subprocess.run, ["umount", str(disk)], check=True)

        # A control group would also count the pages of the tmpfs.
        limit = ["prlimit", f"--data={MEMORY_BYTES}"]
        place = Place(free_address(), limit, "--log info")
        http = free_address()
        with cluster(options.program, folder, 1, http=[http], places=[place]) as single:
            run(Node(single, disk, http), options.minutes * 60, options.flip_seconds)


if __name__ == "__main__":
    main()
