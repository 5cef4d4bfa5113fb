#!/usr/bin/env python3
"""Writes the part `engines` of docs/reference/benchmarks.md from the results that run.sh keeps.

describe RESULTS DISK NAME=VALUE...   records the machine, the disk of a folder, and the settings
write RESULTS FOLDER                  writes the page and its chart, usually to `docs/reference`
"""

import json
import re
import statistics
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from page_parts import (
    DOCS,
    ROOT,
    checked_out_commit,
    machine,
    number,
    output,
    replace_part,
    table,
    write_part,
)

Run = dict[str, Any]
Figure = Callable[[Run], float]

STORES = {
    "log": "DynamoKV, `log`",
    "rocksdb": "DynamoKV, `rocksdb`",
    "redis": "Redis",
    "etcd": "etcd",
}
ENGINES = {"log": "#0969da", "rocksdb": "#bc4c00"}
ACTIONS = ("put", "get")
GREY, RULE = "#8c959f", "#d1d9e0"
WIDTH = 760

# -- The settings


def version(program: str) -> str:
    found = re.search(r"\d+\.\d+\.\d+", output(program, "--version"))
    return found[0] if found else "of unknown version"


def describe(results: str, disk: str, *settings: str) -> None:
    about = {
        **machine(disk),
        "redis": version("redis-server"),
        "etcd": version("etcd"),
        **dict(setting.split("=", 1) for setting in settings),
    }
    about["commit"] = about["commit"] or checked_out_commit()
    Path(results, "about.json").write_text(json.dumps(about, indent=2) + "\n")


# -- The results


class Spread(NamedTuple):
    median: float
    least: float
    most: float

    def __str__(self) -> str:
        return f"{number(self.median)} ({number(self.least)}–{number(self.most)})"


class Results:
    """The runs in a folder of files that are named STORE-LOAD-REPETITION.json."""

    def __init__(self, folder: Path) -> None:
        self.about: dict[str, Any] = json.loads((folder / "about.json").read_text())
        self.engines: list[str] = self.about["engines"].split()
        self.stores = [*self.engines, "redis", "etcd"]
        self.runs: dict[tuple[str, str, str], list[Run]] = {}
        for store in self.stores:
            for load in ("pipelined", "lone"):
                for repetition in range(1, int(self.about["times"]) + 1):
                    for run in read(folder / f"{store}-{load}-{repetition}.json"):
                        workload = run["name"].partition(",")[0]
                        self.runs.setdefault((store, load, workload), []).append(run)

    def spread(self, store: str, load: str, workload: str, figure: Figure) -> Spread:
        values = [figure(run) for run in self.runs[store, load, workload]]
        return Spread(statistics.median(values), min(values), max(values))


def read(path: Path) -> list[Run]:
    if not path.exists():
        raise SystemExit(
            f"{path} is missing: let benches/cluster/run.sh run to its end"
        )
    return list(json.loads(path.read_text())["runs"])


def thousands_a_second(run: Run) -> float:
    return float(run["throughput"]) / 1_000


def cpu_us(run: Run) -> float:
    return float(run["cpu"]["servers_ms_per_operation"]) * 1_000


def median_ms(run: Run) -> float:
    return float(run["actions"][0]["latency"]["p50_us"]) / 1_000


# -- The chart


def svg(title: str, height: int, parts: Sequence[str]) -> str:
    """Returns a picture with a background of its own, which suits light and dark pages."""
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
        f'viewBox="0 0 {WIDTH} {height}" role="img" font-family="Helvetica, Arial, sans-serif" '
        'font-size="14" fill="#1f2328">'
    )
    background = (
        f'<rect x=".5" y=".5" width="{WIDTH - 1}" height="{height - 1}" rx="10" '
        f'fill="#f6f8fa" stroke="{RULE}"/>'
    )
    heading = f'<text x="18" y="28" font-weight="bold">{title}</text>'
    return (
        "\n  ".join([head, f"<title>{title}</title>", background, heading, *parts])
        + "\n</svg>\n"
    )


def text(x: float, y: float, words: str, anchor: str = "start") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}">{words.replace("`", "")}</text>'


def line(path: str, colour: str, more: str = "") -> str:
    return f'<path d="{path}" fill="none" stroke="{colour}"{more}/>'


def cpu_chart(results: Results) -> str:
    spreads = {
        workload: [
            results.spread(each, "pipelined", workload, cpu_us)
            for each in results.stores
        ]
        for workload in ACTIONS
    }
    scale = 240 / max(spread.most for column in spreads.values() for spread in column)
    rows = [80 + 28 * at for at in range(len(results.stores))]
    parts = [text(18, y + 5, STORES[store]) for store, y in zip(results.stores, rows)]
    for left, (workload, column) in zip((165, 465), spreads.items()):
        parts.append(text(left, 58, workload))
        for store, y, spread in zip(results.stores, rows, column):
            median, least, most = (left + scale * each for each in spread)
            parts += [
                line(
                    f"M{left} {y}H{median:.1f}",
                    ENGINES.get(store, GREY),
                    ' stroke-width="18"',
                ),
                line(f"M{least:.1f} {y - 4}v8m0 -4H{most:.1f}m0 -4v8", "#1f2328"),
                text(most + 7, y + 5, number(spread.median)),
            ]
    title = "CPU time of three servers for a pipelined request, in µs: median and range"
    return svg(title, rows[-1] + 26, parts)


# -- The page


def comparison(results: Results, load: str, columns: dict[str, Figure]) -> str:
    """Returns a table of all stores. A heading has `{}` for the workload."""
    cells = [
        (head, each, figure) for head, figure in columns.items() for each in ACTIONS
    ]
    rows = [
        [
            STORES[store],
            *(str(results.spread(store, load, each, of)) for _, each, of in cells),
        ]
        for store in results.stores
    ]
    return table(["", *(head.format(each) for head, each, _ in cells)], rows)


def failures(results: Results) -> str:
    counts = {
        f"{STORES[store]}, {load}, workload `{workload}`": count
        for (store, load, workload), runs in results.runs.items()
        if (count := sum(run["failed"] + run["unsent"] for run in runs))
    }
    listed = "; ".join(f"{count:,} of {name}" for name, count in counts.items())
    return (
        f"**Requests failed or were never sent:** {listed}."
        if counts
        else "No request failed."
    )


def page(results: Results) -> str:
    about = results.about
    warning = (
        ""
        if "rocksdb" in results.engines
        else "**The program was built without RocksDB.**"
    )
    pipelined: dict[str, Figure] = {
        "{}s per second, thousands": thousands_a_second,
        "CPU of a {}, µs": cpu_us,
    }
    lone: dict[str, Figure] = {
        "latency of a {}, ms": median_ms,
        "CPU of a {}, µs": cpu_us,
    }
    return f"""\
Each store has three servers. Values have {int(about["value"]):,} bytes, and keys are chosen
uniformly. {warning}

| | a put is acknowledged after | a get asks |
|---|---|---|
| DynamoKV, N = 3, R = W = 2, `durability = sync` | an fsync on 2 of 3 | 2 of 3 |
| Redis {about["redis"]}, `appendfsync always`, `WAIT 1` | an fsync on 2 of 3 | the primary alone |
| etcd {about["etcd"]} | an fsync on 2 of 3 | the leader and a majority |

DynamoKV runs with each of its [engines](deployment.md#storage-engines), configured for
[nodes that share a machine](deployment.md#several-nodes-on-one-machine). Each put passes the
context of the key's last response.

The stores take turns for {about["times"]} runs, each time on new servers. {failures(results)}

### What does a request cost under load?

{about["in_flight"]} requests are in flight, on {int(about["keys"]):,} keys, for
{about["seconds"]} s per run. All clients pipeline over three connections. The Redis client sends
a third of the requests at once on each, with one `WAIT` for all their puts. The etcd client
multiplexes calls over HTTP/2.

{comparison(results, "pipelined", pipelined)}

![CPU time of a pipelined put and get, for each store](benchmarks-cpu.svg)

Throughput also depends on the load tool, which takes its share of the cores.

### How long does a single request take?

Each client waits for a response before it sends the next request. A run takes
{about["lone_seconds"]} s, on {int(about["lone_keys"]):,} keys. Its latency is the median of its
requests.

{comparison(results, "lone", lone)}

A single request shares no system call, wake-up or fsync with others, so it takes more CPU time.
"""


def summary(results: Results) -> str:
    """Returns the three figures that the README repeats."""

    def cost(store: str) -> str:
        return f"{number(results.spread(store, 'pipelined', 'put', cpu_us).median)} µs"

    return f"""\
A put of {int(results.about["value"]):,} bytes that two of three servers sync to disk takes
**{cost("rocksdb")}** of CPU time on RocksDB, summed over the servers. It takes {cost("etcd")} in etcd
and {cost("redis")} in Redis. These are pipelined puts to {int(results.about["keys"]):,} keys; the
[benchmarks](docs/reference/benchmarks.md) also measure reads, latency and larger data."""


def write(source: str, folder: str) -> None:
    results = Results(Path(source))
    write_part(Path(folder), "engines", page(results), results.about)
    if Path(folder).resolve() == DOCS:
        replace_part(ROOT / "README.md", "speed", summary(results))

    Path(folder, "benchmarks-cpu.svg").write_text(cpu_chart(results), encoding="utf-8")


def main() -> None:
    match sys.argv[1:]:
        case ["describe", results, disk, *settings]:
            describe(results, disk, *settings)
        case ["write", results, folder]:
            write(results, folder)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
