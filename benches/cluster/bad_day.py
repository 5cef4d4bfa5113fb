#!/usr/bin/env python3
"""Measures the slowest requests while one thing after another happens to a cluster, beside etcd.

Writes the part `bad day` of docs/reference/benchmarks.md, and the README's quote of it. The results
are kept in a new folder of target/benchmarks. Nothing else should run meanwhile.
"""

import argparse
import json
import multiprocessing
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import bad_day_page
from bad_day_load import KEYSPACE, Sample, Target, fill, sustain
from page_parts import DOCS, checked_out_commit, machine, new_results_folder, output
from stores import await_idle, etcd_members

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import (
    PATIENCE_S,
    Cluster,
    Place,
    Servers,
    await_that,
    cluster,
    free_address,
)

RATE = 500
# The node of DynamoKV that is hit. The load goes to the first two.
VICTIM = 2


@dataclass
class Store:
    """Servers, and what happens to them. Each event returns when it is over."""

    target: Target
    servers: Servers
    events: dict[str, Callable[[], object]]


@contextmanager
def frozen(server: subprocess.Popen[bytes]) -> Iterator[None]:
    server.send_signal(signal.SIGSTOP)
    yield
    server.send_signal(signal.SIGCONT)


def await_ring(nodes: Cluster, members: int) -> None:
    """Waits until the last node is one of so many members. Each look is load, so they are few."""

    def is_done() -> bool:
        time.sleep(0.5)
        ring = nodes.json(f"ring --node {nodes.addresses[0]}")
        names = [member["name"] for member in ring["members"]]
        is_member = f"n{len(nodes.nodes)}" in names
        return is_member and len(names) == members and not ring["open"]

    await_that("the membership change has finished", is_done)


@contextmanager
def dynamokv(
    program: str, work: Path, kind: str, keys: int, seconds: float
) -> Iterator[Store]:
    http = [free_address() for _ in range(4)]
    with cluster(program, work, len(http), "", http) as nodes:
        nodes.run(f"keyspace create {KEYSPACE} --kind {kind}")
        seed = f"--seed {nodes.addresses[0]}"

        def freeze() -> None:
            with frozen(nodes.nodes[VICTIM]):
                time.sleep(seconds)

        def restart() -> None:
            nodes.stop(VICTIM, signal.SIGTERM)
            nodes.restart(VICTIM)
            time.sleep(seconds)

        def replace() -> None:
            members = nodes.json(f"ring --node {nodes.addresses[0]}")["members"]
            dead = next(it["node"] for it in members if it["name"] == f"n{VICTIM + 1}")
            nodes.stop(VICTIM)
            nodes.add(Place(free_address()), f"{seed} --replace {dead}")
            await_ring(nodes, 4)

        def join() -> None:
            nodes.add(Place(free_address()), seed)
            await_ring(nodes, 5)

        events: dict[str, Callable[[], object]] = {
            "calm": lambda: time.sleep(2 * seconds),
            "freeze": freeze,
            "restart": restart,
            "replace": replace,
            "join": join,
            "backup": lambda: nodes.run(f"backup create --to {work / 'backups'}"),
        }
        yield Store(Target(http[:VICTIM], False, keys), nodes.nodes, events)


@contextmanager
def etcd(work: Path, keys: int, seconds: float) -> Iterator[Store]:
    """Its leader freezes, and the load goes to the other two members."""
    with etcd_members(work) as members:
        leader, *followers = members

        def freeze() -> None:
            with frozen(members[leader]):
                time.sleep(seconds)

        events: dict[str, Callable[[], object]] = {
            "calm": lambda: time.sleep(2 * seconds),
            "freeze": freeze,
        }
        yield Store(Target(followers, True, keys), list(members.values()), events)


def figures(samples: list[Sample], began: float, ended: float) -> dict[str, float]:
    """Each percentile is the worse of that of the puts and that of the gets."""
    during = [sample for sample in samples if began <= sample.due < ended]

    def percentile(share: float, is_put: bool) -> float:
        times = sorted(it.latency_ms for it in during if it.is_put == is_put)
        return times[int(len(times) * share)]

    shares = {"p50": 0.5, "p99": 0.99, "p99_9": 0.999}
    return {
        name: max(percentile(share, True), percentile(share, False))
        for name, share in shares.items()
    } | {
        "seconds": ended - began,
        "requests": len(during),
        "failed": sum(sample.has_failed for sample in during),
    }


def measure(store: Store, rest_s: float) -> dict[str, dict[str, float]]:
    fill(store.target)
    if await_idle(store.servers, 0.15, 2, PATIENCE_S) is None:
        raise SystemExit(f"FAILED: the servers are still busy after {PATIENCE_S} s")

    own, theirs = multiprocessing.Pipe()
    arguments = (store.target, RATE, theirs)
    load = multiprocessing.Process(target=sustain, args=arguments, daemon=True)
    load.start()

    spans = {}
    for name, event in store.events.items():
        time.sleep(rest_s)
        began = time.monotonic()
        event()
        spans[name] = (began, time.monotonic())

    own.send("stop")
    samples = own.recv()
    load.join()
    return {name: figures(samples, *span) for name, span in spans.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="path of dynamokv, optimised and with RocksDB")
    parser.add_argument(
        "--commit", help="commit of the program (that of this checkout)"
    )
    parser.add_argument("--times", type=int, default=5, help="runs of each store (5)")
    parser.add_argument(
        "--quick",
        action="store_true",
        help="a trial, whose page goes beside its results",
    )
    args = parser.parse_args()
    for program in (args.program, "etcd"):
        if not shutil.which(program):
            parser.error(f"{program} is not a program: build or install it")
    if args.times < 1:
        parser.error("--times: at least 1")

    keys, seconds, times = (2_000, 2, 1) if args.quick else (100_000, 12, args.times)
    runs: dict[str, list[Any]] = {kind: [] for kind in bad_day_page.STORES}
    for run in range(1, times + 1):
        for kind, results in runs.items():
            print(f"run {run} of {times}: {kind}", flush=True)
            with (
                tempfile.TemporaryDirectory() as work,
                etcd(Path(work), keys, seconds)
                if kind == "etcd"
                else dynamokv(args.program, Path(work), kind, keys, seconds) as store,
            ):
                results.append(measure(store, seconds / 4))

    about = machine(tempfile.gettempdir()) | {
        "commit": args.commit or checked_out_commit(),
        "etcd": output("etcd", "--version").split()[2],
        "keys": keys,
        "rate": RATE,
        "times": times,
    }
    kept = new_results_folder("bad-day", args.quick)
    path = kept / "bad-day.json"
    path.write_text(json.dumps({"about": about, "runs": runs}, indent=2) + "\n")

    folder = kept if args.quick else DOCS
    bad_day_page.write(about, runs, folder)
    print(f"wrote {folder}/benchmarks.md from {path}")


if __name__ == "__main__":
    main()
