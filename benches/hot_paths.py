#!/usr/bin/env python3
"""Measures the ring and the clocks, and writes that part of docs/reference/benchmarks.md.

The results are kept in a new folder of target/benchmarks. Nothing else should run meanwhile.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import tomllib
from collections import defaultdict
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent / "cluster"))

from page_parts import (
    DOCS,
    ROOT,
    checked_out_commit,
    machine,
    new_results_folder,
    number,
    table,
    write_part,
)

RUNS = 5
SECONDS = 0.2
NODES = 100
ACTORS = (3, 100)

# These map the names in the Rust programs to their titles on the page.
PLACEMENTS = {
    "successive": "`PartitionRing::next`",
    "stateless": "`PartitionRing::new`",
    "random tokens": "`TokenRing`",
}
QUALITIES = {
    "peak": "highest load / fair share",
    "join": "data moved by a join / minimum",
    "leave": "data moved by a leave / minimum",
}
RINGS = {
    "partitions": "`PartitionRing::next`",
    "partitions, new": "`PartitionRing::new`",
    "named": "`NamedRing`",
    "tokens": "`TokenRing`",
}
RING_OPERATIONS = {
    "look_up, N = 1": "find 1 replica",
    "look_up, N = 3": "find 3 replicas",
    "add_node, N = 1": "add a node",
    "add_node, N = 3": "add a node, N = 3",
    "remove_node, N = 1": "remove a node",
    "build, N = 1": "build",
}
CLOCK_OPERATIONS = {
    "compare, before": "compare, one before the other",
    "compare, concurrent early": "compare, concurrent in the first two entries",
    "merge, same actors": "merge, same actors",
    "merge, gaps": "merge contexts with gaps",
    "covers": "look for a dot in a context",
    "increment": "increment",
    "sibling join, successor": "join a write that replaces a value",
    "encode": "encode",
    "decode": "decode",
}
OTHER_RINGS = ("anchorhash", "fliphash", "hashring", "consistent_hash_ring")
OTHER_CLOCKS = ("crdts", "dson", "vclock")

# The nanoseconds of each run, by criterion's id: OPERATION/CRATE/SIZE.
Times = dict[str, list[float]]


def cargo(*arguments: str, **variables: str) -> str:
    environment = os.environ | variables
    return subprocess.check_output(
        ["cargo", *arguments], cwd=ROOT, env=environment, text=True
    )


def measure(kept: Path, runs: int) -> Times:
    """Runs the benches of the tables. Each run has all crates, so they take turns."""
    wanted = [f"^{operation}/.*/{NODES}$" for operation in RING_OPERATIONS]
    wanted += [
        f"^{each}/.*/{actors}$" for each in CLOCK_OPERATIONS for actors in ACTORS
    ]
    command = ["bench", "--bench=ring", "--bench=vclock", "--", "|".join(wanted)]
    command += [f"--warm-up-time={SECONDS / 4}", f"--measurement-time={SECONDS}"]
    command += ["--nresamples=2000", "--noplot"]

    for run in range(runs):
        cargo(*command, CRITERION_HOME=str(kept / str(run)))

    times: Times = defaultdict(list)
    for folder in kept.rglob("new"):
        name = json.loads((folder / "benchmark.json").read_text())["full_id"]
        estimates = json.loads((folder / "estimates.json").read_text())
        times[name].append(estimates["median"]["point_estimate"])
    return times


def median_time(runs: list[float]) -> str:
    if not runs:
        return ""

    nanoseconds = statistics.median(runs)
    for unit, size in (("ms", 1e6), ("µs", 1e3)):
        if nanoseconds >= size:
            return f"{number(nanoseconds / size)} {unit}"
    return f"{number(nanoseconds)} ns"


def with_versions(crates: tuple[str, ...]) -> dict[str, str]:
    packages = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    versions = {package["name"]: package["version"] for package in packages}
    return {crate: f"`{crate}` {versions[crate]}" for crate in crates}


def placement_table(printed: str) -> str:
    """Reduces the table of the example `placement` to the worst case of each placement."""
    head, _, *lines = (line.strip("| ").split(" | ") for line in printed.splitlines())
    cases = [dict(zip(head, line, strict=True)) for line in lines]

    rows = []
    for name, title in PLACEMENTS.items():
        # Each of three nodes stores everything, whatever the placement.
        own = [it for it in cases if it["placement"] == name and it["nodes"] != "3"]
        worst = (max(float(case[quality]) for case in own) for quality in QUALITIES)
        rows.append([title, *(f"{ratio:.2f}" for ratio in worst)])
    return table(["placement", *QUALITIES.values()], rows)


def ring_table(times: Times) -> str:
    rows = []
    for ring, title in (RINGS | with_versions(OTHER_RINGS)).items():
        runs = (times[f"{operation}/{ring}/{NODES}"] for operation in RING_OPERATIONS)
        rows.append([title, *map(median_time, runs)])
    return table(["placement", *RING_OPERATIONS.values()], rows)


def clock_table(times: Times) -> str:
    crates = {"dynamokv": "`dynamokv-vclock`"} | with_versions(OTHER_CLOCKS)

    rows = []
    for operation, title in CLOCK_OPERATIONS.items():
        for label, actors in zip((title, ""), ACTORS, strict=True):
            runs = (times[f"{operation}/{crate}/{actors}"] for crate in crates)
            rows.append([label, str(actors), *map(median_time, runs)])
    return table(["operation on clocks", "actors", *crates.values()], rows)


def part(placements: str, times: Times, runs: int) -> str:
    return f"""\
This table compares the placements of the ring crate; 1.00 is ideal. A figure is the worst case for
N = 3 and 10, 100 or 1,000 nodes, with equal or unequal weights, in one or three zones.

{placement_table(placements)}

For the times below, the crates take turns, for {runs} runs of {SECONDS} s. An empty cell means that
the crate lacks the operation, or that it is not measured.

{ring_table(times)}

The rings have {NODES} nodes, and 16,384 partitions or 128 virtual nodes per node. Changes and builds
are for N = 1 unless noted. Every lookup includes XXH3-64 of a 16-byte key. `anchorhash` has no spare
capacity during lookups, which is its best case.

{clock_table(times)}

An actor has 16 bytes, or 4 in `dson`, whose clocks are always contexts. `crdts` and `vclock` are
encoded by postcard. A merge in `crdts` also frees its argument.
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--quick",
        action="store_true",
        help="a trial, whose page goes beside its results",
    )
    args = parser.parse_args()

    kept = new_results_folder("hot-paths", args.quick)
    folder = kept if args.quick else DOCS
    runs = 1 if args.quick else RUNS
    about = machine(tempfile.gettempdir())
    about |= {"commit": checked_out_commit(), "trial": args.quick}

    placements = cargo(
        "run", "--release", "--package=dynamokv-ring", "--example=placement"
    )
    times = measure(kept, runs)
    write_part(folder, "hot paths", part(placements, times, runs), about)
    print(f"wrote {folder}/benchmarks.md from {kept}")


if __name__ == "__main__":
    main()
