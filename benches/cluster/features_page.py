#!/usr/bin/env python3
"""Merges results of features.py, and prints them or writes their part of the benchmarks page.

If several files have a row of the same system, the last one counts.
"""

import argparse
import json
import statistics
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from page_parts import number, page_in, replace_part, table

OURS = "DynamoKV"
BASELINE = "baseline"
PEERS = ("etcd", "Kvrocks", "Redis")
WORST = 10
CLIENT_ROWS = (
    "python: get, 100 B, default",
    "python: get, 64 at once by asyncio",
    "typescript: get, 1 at once",
    "typescript: get, 64 at once",
)
# The columns that `--counts` adds.
COUNTS = ("switches", "calls", "syncs", "network_bytes", "disk_bytes", "memory_mib")

# The costs of one operation, by their names.
Figures = dict[str, float]


@dataclass
class Results:
    """The content of a file of results."""

    systems: dict[str, dict[str, Any]] = field(default_factory=dict)
    """The build of each system, and the machine on which it was measured."""
    groups: dict[str, str] = field(default_factory=dict)
    """The description of each group."""
    rows: dict[str, dict[str, Figures]] = field(default_factory=dict)
    """The figures by `GROUP: ROW`, and then by system."""

    @classmethod
    def merged(cls, files: Iterable[Path]) -> Self:
        results = cls()
        for file in files:
            more = cls(**json.loads(file.read_text()))
            for name, about in more.systems.items():
                if results.systems.setdefault(name, about)["build"] != about["build"]:
                    raise SystemExit(
                        f"{file} has another build of {name}: leave out one file"
                    )
            results.groups |= more.groups
            for title, cells in more.rows.items():
                results.rows.setdefault(title, {}).update(cells)
        return results

    def ratios(
        self, others: Sequence[str], figure: str = "server_us"
    ) -> dict[str, float]:
        """Returns our cost divided by the least of the others, for each row that has both."""
        ratios = {}
        for title, cells in self.rows.items():
            theirs = [cells[name][figure] for name in others if name in cells]
            if OURS in cells and theirs:
                ratios[title] = cells[OURS][figure] / min(theirs)
        return ratios

    def cell(self, title: str, system: str, figure: str = "server_us") -> str:
        return optional(self.rows[title].get(system, {}).get(figure))


def optional(value: float | None) -> str:
    """A count is below zero if a thread has ended, and taken its total with it."""
    return "" if value is None or value < 0 else number(value)


def tally(results: Results) -> str:
    etcd = results.ratios(["etcd"]).values()
    kvrocks = results.ratios(["Kvrocks"]).values()
    dearer = sum(ratio > 1 for ratio in etcd)
    far_dearer = sum(ratio > 10 for ratio in kvrocks)
    return (
        f"DynamoKV takes more CPU time than etcd in **{dearer} of {len(etcd)}** rows, and more "
        f"than ten times that of Kvrocks in **{far_dearer} of {len(kvrocks)}**."
    )


def report(results: Results, with_counts: bool) -> str:
    """Returns all rows in aligned columns."""
    columns: dict[str, dict[str, str]] = {}

    def add_figure(head: str, system: str, figure: str) -> None:
        columns[head] = {
            title: results.cell(title, system, figure) for title in results.rows
        }

    def add_ratios(head: str, others: Sequence[str], figure: str) -> None:
        ratios = results.ratios(others, figure)
        columns[head] = {title: number(ratio) for title, ratio in ratios.items()}

    for system in (OURS, BASELINE, *PEERS):
        add_figure(system, system, "server_us")
    add_ratios("/ baseline", [BASELINE], "server_us")
    add_ratios("/ best peer", PEERS, "server_us")
    add_figure("our client", OURS, "client_us")
    add_ratios("client / baseline", [BASELINE], "client_us")
    add_figure("per second", OURS, "rate")
    for figure in COUNTS if with_counts else ():
        add_figure(figure, OURS, figure)

    widths = {
        head: max(len(head), 9)
        for head, cells in columns.items()
        if any(cells.values())
    }
    first = max(map(len, results.rows), default=0)
    lines = [
        [
            "µs of CPU".ljust(first),
            *(head.rjust(width) for head, width in widths.items()),
        ]
    ]
    for title in results.rows:
        cells = (
            columns[head].get(title, "").rjust(width) for head, width in widths.items()
        )
        lines.append([title.ljust(first), *cells])
    return "\n".join("  ".join(line).rstrip() for line in lines)


def by_group(results: Results) -> str:
    def spread(group: str, peers: Sequence[str]) -> str:
        ratios = results.ratios(peers).items()
        own = [ratio for title, ratio in ratios if title.startswith(f"{group}:")]
        if not own:
            return ""
        return (
            f"{number(statistics.median(own))} ({number(min(own))}–{number(max(own))})"
        )

    rows = [
        [
            text,
            spread(group, ["etcd"]),
            spread(group, ["Kvrocks"]),
            spread(group, PEERS),
        ]
        for group, text in results.groups.items()
    ]
    return table(
        [
            "CPU time of DynamoKV, divided by that of",
            "etcd",
            "Kvrocks",
            "the best peer",
        ],
        rows,
    )


def by_row(
    results: Results,
    head: str,
    titles: Iterable[str],
    peers: Sequence[str],
    figure: str,
) -> str:
    systems = [OURS, *peers]
    ratios = results.ratios(peers, figure)
    rows = [
        [
            title,
            *(results.cell(title, name, figure) for name in systems),
            number(ratios[title]),
        ]
        for title in titles
    ]
    return table([head, *systems, "ratio to the best peer"], rows)


def check_complete(results: Results) -> None:
    """A page without the rows that have failed, or were left out, would flatter DynamoKV."""
    missing = [name for name in (OURS, *PEERS) if name not in results.systems]
    if not missing:
        clients = results.ratios(["Redis"])
        missing = [title for title, cells in results.rows.items() if OURS not in cells]
        missing += [title for title in CLIENT_ROWS if title not in clients]
    if missing:
        raise SystemExit(
            f"the results lack {'; '.join(missing):.500}: measure that too"
        )


def part(results: Results) -> str:
    about = results.systems[OURS]
    build = about["build"]
    version = {name: results.systems[name]["build"]["version"] for name in PEERS}
    ratios = results.ratios(PEERS)
    worst = sorted(ratios, key=lambda title: -ratios[title])[:WORST]
    is_trial = any(system["build"]["trial"] for system in results.systems.values())
    trial = (
        "**This is a trial: its runs are too short to compare.**" if is_trial else ""
    )

    return f"""\
## What does each feature cost?

Each feature is timed through each interface, with small and large values, batches, collections or
numbers of clients. A row has the CPU time of one operation in all servers; for a batch or a range,
that of one key or item. Redis and Kvrocks have two replicas, sync their logs, and wait for one
replica, except under `redis-benchmark`. They read on one server, where DynamoKV asks two. etcd has
three members, and is called at its leader. A peer has only the rows for which it has a counterpart.

{tally(results)} Each cell has the median of a group's rows, and their range. Above 1, DynamoKV
costs more. {trial}

{by_group(results)}

These {len(worst)} of the {len(ratios)} rows have the worst ratios:

{by_row(results, "CPU time of the servers, µs", worst, PEERS, "server_us")}

The clients, beside redis-py and ioredis:

{by_row(results, "CPU time of the client, µs", CLIENT_ROWS, ["Redis"], "client_us")}

Each row is from one run of commit {build["commit"]}, with {build["nodes"]} nodes and the
engine `{build["engine"]}`, beside etcd {version["etcd"]}, Kvrocks {version["Kvrocks"]} and Redis
{version["Redis"]}. They were measured on {about["date"]} on {about["cores"]} cores
({about["processor"]}). An `fdatasync` took {number(about["fdatasync_ms"])} ms.
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "results", type=Path, nargs="+", help="files that features.py has saved"
    )
    parser.add_argument(
        "--counts", action="store_true", help="also print bytes and switches"
    )
    parser.add_argument(
        "--page",
        type=Path,
        metavar="FOLDER",
        help="write the page there, usually `docs/reference`",
    )
    args = parser.parse_args()
    for file in args.results:
        if not file.is_file():
            parser.error(f"{file} is not a file")

    results = Results.merged(args.results)
    if args.page:
        check_complete(results)
        replace_part(page_in(args.page), "features", part(results))
        print(f"wrote {args.page}/benchmarks.md")
    else:
        print(report(results, args.counts))
        if {OURS, "etcd", "Kvrocks"} <= results.systems.keys():
            print(f"\n{tally(results)}")


if __name__ == "__main__":
    main()
