#!/usr/bin/env python3
"""Loads Redis with pipelined puts, then gets. Prints JSON in the form of `dynamokv bench --save`.

The requests in flight are divided among three connections, each of which sends its share as one
batch. A batch of puts ends with one `WAIT` for a replica. Batches are encoded beforehand and their
responses compared as a whole, so Python works once a batch, not once a request.
"""

import argparse
import itertools
import json
import random
import selectors
import socket
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import cpu_ms

CONNECTIONS = 3


@dataclass
class Batch:
    requests: int
    sent: bytes
    responses: tuple[bytes, ...]
    """The correct ones, all of one length."""


def command(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(map(string, words))


def string(word: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(word), word)


def puts(records: Sequence[tuple[bytes, bytes]]) -> Batch:
    sent = b"".join(command(b"SET", key, value) for key, value in records)
    stored = b"+OK\r\n" * len(records)
    responses = (stored + b":1\r\n", stored + b":2\r\n")
    return Batch(len(records), sent + command(b"WAIT", b"1", b"0"), responses)


def gets(records: Sequence[tuple[bytes, bytes]]) -> Batch:
    sent = b"".join(command(b"GET", key) for key, _ in records)
    return Batch(len(records), sent, (b"".join(string(value) for _, value in records),))


def drive(lanes: dict[socket.socket, Iterator[Batch]], seconds: float) -> int:
    """Sends batches until they or the time end. Returns the number of requests answered."""
    end, answered = time.monotonic() + seconds, 0
    with selectors.DefaultSelector() as selector:
        waiting: dict[socket.socket, tuple[Batch, bytearray]] = {}

        def send(connection: socket.socket) -> None:
            if time.monotonic() < end and (batch := next(lanes[connection], None)):
                connection.sendall(batch.sent)
                waiting[connection] = batch, bytearray()

        for connection in lanes:
            selector.register(connection, selectors.EVENT_READ, connection)
            send(connection)
        while waiting:
            ready = selector.select(timeout=30)
            if not ready:
                raise SystemExit("Redis sent no complete response in 30 s")
            for key, _ in ready:
                part = key.data.recv(1 << 16)
                if not part:
                    raise SystemExit("Redis closed a connection")
                batch, received = waiting[key.data]
                received += part
                if len(received) < len(batch.responses[0]):
                    continue
                if received not in batch.responses:
                    raise SystemExit(f"unexpected response: {bytes(received[:200])!r}")
                answered += batch.requests
                del waiting[key.data]
                send(key.data)
    return answered


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", help="HOST:PORT of the primary")
    parser.add_argument("pids", help="process ids of all servers, separated by commas")
    for name in ("seconds", "warm-up"):
        parser.add_argument(f"--{name}", type=float, required=True)
    for name in ("records", "value", "in-flight"):
        parser.add_argument(f"--{name}", type=int, required=True)
    args = parser.parse_args()

    host, _, port = args.address.rpartition(":")
    dice = random.Random(1)
    records = [
        (b"user%016d" % at, dice.randbytes(args.value)) for at in range(args.records)
    ]
    dice.shuffle(records)
    shares = {}
    for lane in range(CONNECTIONS):
        connection = socket.create_connection((host, int(port)), timeout=30)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        own, size = records[lane::CONNECTIONS], (args.in_flight + lane) // CONNECTIONS
        shares[connection] = [own[at : at + size] for at in range(0, len(own), size)]
    drive({each: map(puts, share) for each, share in shares.items()}, float("inf"))

    runs, pids = [], args.pids.split(",")
    for name, encode in (("put", puts), ("get", gets)):
        lanes: dict[socket.socket, Iterator[Batch]] = {
            each: itertools.cycle(list(map(encode, share)))
            for each, share in shares.items()
        }
        drive(lanes, args.warm_up)
        before, begun = cpu_ms(pids), time.monotonic()
        answered = drive(lanes, args.seconds)
        runs.append(
            {
                "name": f"{name}, {args.in_flight} in flight",
                "throughput": answered / (time.monotonic() - begun),
                "cpu": {"servers_ms_per_operation": (cpu_ms(pids) - before) / answered},
                "failed": 0,
                "unsent": 0,
            }
        )
    print(json.dumps({"runs": runs}))


if __name__ == "__main__":
    main()
