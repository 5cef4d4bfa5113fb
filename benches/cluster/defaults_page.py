#!/usr/bin/env python3
"""Writes the parts of docs/reference/benchmarks.md whose results defaults.py has kept."""

import argparse
import json
import math
import statistics
from pathlib import Path
from typing import Any

from cluster_page import Figure, Run, Spread, cpu_us, thousands_a_second
from defaults_ports import OVERLAP
from page_parts import number, table, write_part

WORKLOADS = {
    "get": "get",
    "insert": "put of a new key",
    "put": "update: a get, then a put with its context",
}
STORES = {"dynamokv": "DynamoKV", "kvrocks": "Kvrocks", "redis": "Redis"}

# Runs by the title of their row.
Rows = dict[str, list[Run]]


def cpu_of_each_us(run: Run) -> float:
    """Returns infinity if no request ended, as when writes stall for a whole run."""
    return math.inf if run["cpu"]["servers_ms_per_operation"] is None else cpu_us(run)


def p99_ms(run: Run) -> float:
    if not run["operations"]:
        return math.inf
    return float(run["actions"][0]["latency"]["p99_us"]) / 1_000


COSTS: dict[str, Figure] = {
    "thousands per second": thousands_a_second,
    "CPU per request, µs": cpu_of_each_us,
}


def cell(runs: list[Run], figure: Figure) -> str:
    values = [figure(run) for run in runs]
    return str(Spread(statistics.median(values), min(values), max(values)))


def by_figure(rows: Rows, figures: dict[str, Figure]) -> str:
    lines = [
        [title, *(cell(runs, figure) for figure in figures.values())]
        for title, runs in rows.items()
    ]
    return table(["", *figures], lines)


def by_store(loads: dict[str, Rows], cost: str) -> str:
    lines = [
        [
            title,
            *(
                cell(runs[store], COSTS[cost]) if store in runs else ""
                for store in STORES
            ),
        ]
        for title, runs in loads.items()
    ]
    return table([cost, *STORES.values()], lines)


def failures(rows: Rows) -> str:
    counts = [
        f"{count:,} in the row “{title}”"
        for title, runs in rows.items()
        if (count := sum(run["failed"] + run.get("missing", 0) for run in runs))
    ]
    if counts:
        return f"**Requests failed or found no value:** {'; '.join(counts)}."
    return "No request failed in these runs."


def loading(load: dict[str, Any], plan: dict[str, Any]) -> str:
    """Returns the table of the load, and what its CPU time includes."""
    if load["compaction_seconds"] is None:
        busy = f"over {plan['compaction_seconds_max']}"
        counted = "**The nodes were still busy when the count ended and the runs below began.**"
    else:
        busy = f"{load['compaction_seconds']:.0f}"
        counted = f"It counts until the nodes together use less than {plan['idle_cores']:g} cores."

    rows = [
        ["time until the last put is acknowledged", f"{number(load['seconds'])} s"],
        ["further time until the nodes are idle", f"{busy} s"],
        ["failed puts", f"{load['failed']:,}"],
        ["CPU time", f"{number(load['cpu_seconds'])} s"],
        [
            "CPU time for each key",
            f"{number(load['cpu_seconds'] / plan['keys'] * 1e6)} µs",
        ],
    ]
    head = [f"loading {plan['keys']:,} keys", "a single run"]
    return f"{table(head, rows)}\n\nThis CPU time includes compactions. {counted}"


def million(results: dict[str, Any]) -> str:
    plan = results["plan"]
    rows = {title: results["runs"][name] for name, title in WORKLOADS.items()}
    return f"""\
Three nodes run with default settings: RocksDB, N = 3, R = W = 2, and an fsync on two nodes before a
put is acknowledged. [`dynamokv bench`](../guides/sizing.md#measure-on-your-own-hardware) loads the empty cluster with values of
{plan["value"]:,} random bytes, and keeps {plan["load_in_flight"]} pipelined puts in flight.

{loading(results["load"], plan)}

Then three workloads take turns, for {plan["times"]} runs of {plan["seconds"]} s, with {plan["in_flight"]} pipelined
requests in flight. Gets and updates choose uniformly among the {plan["keys"]:,} keys.
{failures(rows)}

{by_figure(rows, {**COSTS, "99th percentile, ms": p99_ms})}

A compaction is charged to whichever run it overlaps, so the initial load is the better guide to
the long-term cost of writes. The resident memory of a node reached {number(results["memory_mib"])} MiB.
"""


def ports(results: dict[str, Any]) -> str:
    plan = results["plan"]
    runs = results["runs"]
    connections = f"{plan['connections']} connections"
    pipeline = f"one pipeline of {plan['pipeline']}"
    commands = {
        f"`SET`, {connections}": runs["set"],
        f"`GET`, {connections}": runs["get"],
        f"`SET`, {pipeline}": runs["pipelined set"],
        f"the same with `{OVERLAP}`": {"dynamokv": runs["pipelined set"]["overlap"]},
        f"`GET`, {pipeline}": runs["pipelined get"],
        f"`SISMEMBER`, {plan['members']:,} members, one connection": runs["sismember"],
    }
    http = {
        "`PUT`": runs["http put"]["dynamokv"],
        "`GET`": runs["http get"]["dynamokv"],
    }

    return f"""\
These tables have **{plan["keys"]:,} keys of {plan["value"]} bytes**, which fit into the caches. All
requests go to one of three servers, and choose uniformly among existing keys. Stores and workloads
take turns, for {plan["times"]} runs of about {plan["seconds"]} s. {failures(http)}

### The Redis port

`redis-benchmark` loads three stores, whose guarantees differ:

| | a write is acknowledged after | a read asks | if the server is lost |
|---|---|---|---|
| DynamoKV, default settings | an fsync on 2 of 3 | 2 of 3 | the others go on, with all acknowledged writes |
| Apache Kvrocks {results["kvrocks"]}, two replicas, `rocksdb.write_options.sync yes`, `replication-group-sync yes` | an fsync on the primary | the primary | a replica must be promoted, and may lack acknowledged writes |
| Redis {results["redis"]}, two replicas, `appendfsync always` | an fsync on the primary | the primary | as with Kvrocks |

The tool sends no `WAIT`, so Kvrocks and Redis wait for no replica. Their CPU time counts until the
replicas have caught up. Redis keeps all data in memory; the other two keep it in RocksDB.

{by_store(commands, "thousands per second")}

{by_store(commands, "CPU per request, µs")}

With [`{OVERLAP}`](../guides/redis.md#overlapping-writes), the writes of a pipeline to different keys can
take effect in any order.
Kvrocks and Redis keep the order, as DynamoKV does by default. That row is measured on the
one node that has the setting.

### HTTP

`wrk` loads the same nodes on {connections}, in a
[last-writer-wins](data-model.md#last-writer-wins) keyspace, so that a `PUT` needs no context.

{by_figure(http, COSTS)}
"""


PARTS = {"million": million, "ports": ports}


def write(results: Path, folder: Path) -> None:
    """Writes the part after which a file of results is named."""
    measured = json.loads(results.read_text())
    write_part(folder, results.stem, PARTS[results.stem](measured), measured["about"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "results", type=Path, help="folder of a run in target/benchmarks"
    )
    parser.add_argument(
        "folder", type=Path, help="folder of the page, such as `docs/reference`"
    )
    args = parser.parse_args()

    files = [file for file in args.results.glob("*.json") if file.stem in PARTS]
    if not files:
        parser.error(f"{args.results} has no results of benches/cluster/defaults.py")
    for file in files:
        write(file, args.folder)


if __name__ == "__main__":
    main()
