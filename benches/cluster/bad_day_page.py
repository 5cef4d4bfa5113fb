"""Writes the results of benches/cluster/bad_day.py into the benchmarks page and the README."""

import statistics
from pathlib import Path
from typing import Any

from bad_day_load import VALUE_BYTES
from page_parts import DOCS, ROOT, number, page_in, replace_part, table

# For each store its runs, and in each run the figures of each event.
Runs = dict[str, list[dict[str, dict[str, float]]]]

STORES = {
    "last-writer": "last writer wins",
    "linearizable": "linearizable",
    "etcd": "etcd",
}
EVENTS = {
    "calm": "nothing happens",
    "freeze": "a server freezes",
    "restart": "a node restarts cleanly",
    "replace": "a node is killed and replaced",
    "join": "a node joins",
    "backup": "a backup runs",
}
PERCENTILES = ("p50", "p99", "p99_9")


def median(runs: Runs, store: str, event: str, figure: str) -> str:
    return number(statistics.median(run[event][figure] for run in runs[store]))


def cell(runs: Runs, store: str, event: str) -> str:
    if event not in runs[store][0]:
        return ""
    return " / ".join(median(runs, store, event, figure) for figure in PERCENTILES)


def failures(runs: Runs, store: str) -> str:
    events = [event for run in runs[store] for event in run.values()]
    failed = sum(event["failed"] for event in events)
    return f"{failed:,.0f} of {sum(event['requests'] for event in events):,.0f}"


def page(about: dict[str, Any], runs: Runs) -> str:
    rows = [
        [title, *(cell(runs, store, event) for store in STORES)]
        for event, title in EVENTS.items()
    ]
    rows.append(["failed requests", *(failures(runs, store) for store in STORES)])
    times = about["times"]
    repeats = f"the median of {times} runs" if times > 1 else "from a single run"

    return f"""\
{about["rate"]} requests a second arrive by HTTP at random times, half of them puts, on
{about["keys"]:,} keys with values of {VALUE_BYTES:,} bytes. They go to two servers that nothing
happens to, and are never retried. DynamoKV has four nodes with default settings, and one keyspace
of either kind. etcd {about["etcd"]} has three members, and its leader freezes, which is its worst
case.

{table(["ms at 50 % / 99 % / 99.9 %", *STORES.values()], rows)}

Each figure is that of the puts or of the gets, whichever is worse, and is {repeats}. Latency counts
from the moment at which a request was due, also for one that failed. A figure for 99.9 % rests on a
few requests. The join took {median(runs, "last-writer", "join", "seconds")} s with last-writer
keys, and {median(runs, "linearizable", "join", "seconds")} s with linearizable ones.

This table is from commit {about["commit"]}, measured on {about["date"]} on {about["cores"]} cores
({about["processor"]}). An `fdatasync` took {number(about["fdatasync_ms"])} ms."""


def summary(runs: Runs) -> str:
    def frozen(store: str) -> str:
        return f"{median(runs, store, 'freeze', 'p99_9')} ms"

    return f"""\
While one of four nodes is frozen, 99.9 % of the requests for linearizable keys take at most
**{frozen("linearizable")}**. In etcd with a frozen leader they take {frozen("etcd")}. The
[benchmarks](docs/reference/benchmarks.md#the-slowest-requests-on-a-bad-day) have the method, and
the figures during a restart, a join and a backup."""


def write(about: dict[str, Any], runs: Runs, folder: Path) -> None:
    replace_part(page_in(folder), "bad day", page(about, runs))
    if folder == DOCS:
        replace_part(ROOT / "README.md", "bad day", summary(runs))
