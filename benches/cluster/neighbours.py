#!/usr/bin/env python3
"""Measures the gets of one keyspace beside two callers of heavy Redis commands in another.

All use the first of three nodes. The cases take turns, and each figure is a median of the runs."""

from __future__ import annotations

import argparse
import socket
import statistics
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import cluster, printed

MEMBERS = 100_000
GET_INTERVAL_S = 0.005
LAST_WORD = "end-of-replies"


def encode(*words: object) -> bytes:
    bulks = "".join(f"${len(text)}\r\n{text}\r\n" for text in map(str, words))
    return f"*{len(words)}\r\n{bulks}".encode()


def transaction(commands: bytes) -> bytes:
    return encode("MULTI") + commands + encode("EXEC")


def cases() -> dict[str, bytes]:
    loop = "local n = 0 for i = 1, 4000000 do n = n + i end return n"
    return {
        "nothing": b"",
        "60,000 ranks": transaction(encode("ZRANK", "board", "u99999") * 60_000),
        "searches of a list": transaction(encode("LPOS", "list", "x") * 400),
        "writes of a large set": encode("ZINCRBY", "board", 1, "u1"),
        "a long script": encode("EVAL", loop, 1, "script"),
        "an endless script": encode("EVAL", "while true do end", 0),
        "a long pattern": encode("KEYS", "*" + "a" * 8_000 + "b"),
        "a million elements": encode("ZRANDMEMBER", "board", -1_000_000),
        "MGET of 60 MiB": encode("MGET", *["page1", "page2"] * 30),
        "MGET of 100,000 keys": encode("MGET", *range(MEMBERS)),
    }


def connect(address: str, keyspace: str) -> socket.socket:
    host, port = address.split(":")
    link = socket.create_connection((host, int(port)), timeout=120)
    assert call(link, encode("SELECT", keyspace)) == "served"
    return link


def call(link: socket.socket, commands: bytes) -> str:
    """Returns the code of the last reply if that is an error, or else `served`."""
    link.sendall(commands + encode("ECHO", LAST_WORD))
    tail = b""
    while not tail.endswith(f"{LAST_WORD}\r\n".encode()):
        if tail.endswith(b"pipeline is unknown\r\n"):
            return "UNKNOWN"
        received = link.recv(1 << 20)
        assert received, "the node has closed the connection"
        tail = tail[-1000:] + received[-1000:]

    last = tail.splitlines()[-3].decode()
    return last[1:].split()[0] if last.startswith("-") else "served"


def fill(address: str) -> None:
    scores = [word for number in range(MEMBERS) for word in (number, f"u{number}")]
    with connect(address, "heavy") as link:
        for command in (
            encode("ZADD", "board", *scores),
            encode("RPUSH", "list", *range(MEMBERS)),
            encode("SET", "a" * 40_000, 1),
            encode("MSET", "page1", "x" * 2**20, "page2", "x" * 2**20),
        ):
            assert call(link, command) == "served"
    with connect(address, "light") as link:
        assert call(link, encode("SET", "key", "x" * 1024)) == "served"


def repeat(address: str, commands: bytes, seconds: float) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    end = time.monotonic() + seconds
    with connect(address, "heavy") as link:
        while commands and time.monotonic() < end:
            outcomes[call(link, commands)] += 1
    return outcomes


def time_gets(address: str, seconds: float) -> float:
    """Returns the 99th percentile in ms. A get counts from when it was due, and must succeed."""
    latencies = []
    with connect(address, "light") as link:
        began = time.monotonic()
        for number in range(int(seconds / GET_INTERVAL_S)):
            due = began + number * GET_INTERVAL_S
            time.sleep(max(0, due - time.monotonic()))
            assert call(link, encode("GET", "key")) == "served"
            latencies.append((time.monotonic() - due) * 1000)
    return statistics.quantiles(latencies, n=100)[-1]


def measure(address: str, runs: int, seconds: float) -> None:
    heavy = cases()
    tails: dict[str, list[float]] = {name: [] for name in heavy}
    outcomes: dict[str, Counter[str]] = {name: Counter() for name in heavy}
    with ProcessPoolExecutor(2) as pool:
        for name, commands in list(heavy.items()) * runs:
            callers = [
                pool.submit(repeat, address, commands, seconds) for _ in range(2)
            ]
            tails[name].append(time_gets(address, seconds))
            for caller in callers:
                outcomes[name] += caller.result()

    print(
        "| beside | 99th percentile | in the worst run | heavy calls |\n|---|--:|--:|---|"
    )
    for name, tail in tails.items():
        calls = ", ".join(f"{count} {code}" for code, count in outcomes[name].items())
        print(
            f"| {name} | {statistics.median(tail):.0f} ms | {max(tail):.0f} ms | {calls} |"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="path of dynamokv, optimised and with scripts")
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3)
    args = parser.parse_args()

    options = "--engine log --redis-listen 127.0.0.1:0"
    with (
        tempfile.TemporaryDirectory() as folder,
        cluster(args.program, Path(folder) / "cluster", 3, options) as nodes,
    ):
        for name in ("heavy", "light"):
            nodes.run(f"keyspace create {name} --kind linearizable")
        address = printed(r"Redis clients connect to (\S+)\n", nodes.log(0))
        fill(address)
        measure(address, args.runs, args.seconds)


if __name__ == "__main__":
    main()
