#!/usr/bin/env python3
"""Measures backup, restore, export and import on clusters of this machine. Prints medians."""

from __future__ import annotations

import argparse
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import Cluster, cluster, running

SMALL_KEYS = 200_000


def timed(nodes: Cluster, line: str) -> tuple[float, float]:
    """Returns the seconds of a command, and its most resident MiB."""
    began = time.monotonic()
    process = subprocess.Popen(nodes.command(line), stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, line
    return time.monotonic() - began, usage.ru_maxrss / 1024


def show(name: str, runs: list[tuple[float, float]], units: tuple[str, str]) -> None:
    cells = [
        f"{statistics.median(values):,.1f} {unit} ({min(values):,.1f} to {max(values):,.1f})"
        for values, unit in zip(zip(*runs), units)
    ]
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


def write(path: Path, numbers: Iterable[int], half_bytes: int) -> None:
    """Writes rows whose values are half random digits, and half text."""
    text = ("a cart with tea and milk, " * half_bytes)[:half_bytes]
    with path.open("w") as file:
        for number in numbers:
            value = random.randbytes(half_bytes // 2).hex() + text
            print(json.dumps({"key": f"key-{number}", "value": value}), file=file)


def tail_ms(nodes: Cluster) -> float:
    load = "bench a -k load --records 1000 --rate 2000 --duration 4 --warm-up 1"
    actions = nodes.json(load)["runs"][0]["actions"]
    return max(float(action["latency"]["p99_us"]) for action in actions) / 1_000


def backups(nodes: Cluster, folder: Path, records: int, times: int) -> None:
    rows, place = folder / "rows.jsonl", folder / "backups"
    write(rows, range(records), 512)
    timed(nodes, f"import {rows}")
    create, runs = f"backup create --keyspaces default --to {place}", []
    for _ in range(times):
        shutil.rmtree(place, ignore_errors=True)
        runs.append(timed(nodes, f"{create} --rate 0"))
    show("full backup", runs, ("s", "MiB"))
    write(rows, range(0, records, 100), 512)
    timed(nodes, f"import {rows}")
    show("differential backup", [timed(nodes, f"{create} --rate 0")], ("s", "MiB"))
    listed = nodes.json(f"backup list --from {place}")["backups"]
    full, later = (backup["stored_bytes"] for backup in listed)
    print(f"| stored | {full / 2**20:,.0f} MiB | then {later / full:.1%} |", flush=True)
    tails = []
    for _ in range(times):
        alone = tail_ms(nodes)
        with running(nodes.command(f"{create}-slow --anew"), folder / "log") as backup:
            tails.append((alone, tail_ms(nodes)))
            assert backup.poll() is None, "the backup has ended before the load"
    show("99th percentile", tails, ("ms alone", "ms beside a backup"))


def small_keys(program: str, folder: Path) -> tuple[float, float]:
    with cluster(program, folder / "small", 3) as nodes:
        lines = [f"import {folder / 'rows.jsonl'}", "export"]
        imported, exported = (timed(nodes, line)[0] for line in lines)
    shutil.rmtree(folder / "small")
    return SMALL_KEYS / imported, SMALL_KEYS / exported


def restore(program: str, folder: Path) -> tuple[float, float]:
    with cluster(program, folder / "new", 5) as nodes:
        run = timed(nodes, f"backup restore --from {folder / 'backups'} --yes")
    shutil.rmtree(folder / "new")
    return run


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--records", type=int, default=1_000_000, help="of 1 KiB")
    parser.add_argument("--times", type=int, default=5)
    args = parser.parse_args()
    program, times = args.program, range(args.times)
    with tempfile.TemporaryDirectory() as work:
        folder = Path(work)
        write(folder / "rows.jsonl", range(SMALL_KEYS), 16)
        runs = [small_keys(program, folder) for _ in times]
        show("small keys", runs, ("imported a second", "exported"))
        with cluster(program, folder / "old", 3) as nodes:
            backups(nodes, folder, args.records, args.times)
        shutil.rmtree(folder / "old")
        show("restore", [restore(program, folder) for _ in times], ("s", "MiB"))


if __name__ == "__main__":
    main()
