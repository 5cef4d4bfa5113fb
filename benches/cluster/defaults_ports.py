"""Measures the Redis port by `redis-benchmark`, beside Kvrocks and Redis, and HTTP by `wrk`."""

import csv
import json
import math
import shutil
import sys
from collections.abc import Callable
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from cluster_page import Run, version
from stores import Store, call, dynamokv, free_port, primary_with_replicas, run

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import cpu_seconds

OVERLAP = "--redis-overlap-writes"
WRK_SCRIPT = Path(__file__).with_name("defaults_wrk.lua")


@dataclass
class Plan:
    keys: int = 10_000
    value: int = 100
    members: int = 100_000
    connections: int = 50
    pipeline: int = 100
    times: int = 5
    seconds: float = 1


TRIAL = Plan(keys=500, members=1_000, times=1, seconds=0.1)


class Load(NamedTuple):
    """A workload of `redis-benchmark`."""

    options: str
    connections: int = 1
    pipeline: int = 1


class Outcome(NamedTuple):
    requests: int
    throughput: float
    failed: int = 0


class Case(NamedTuple):
    """A workload on one store."""

    load: str
    store: str
    client: Callable[[], Outcome]


def check_programs(program: str) -> None:
    for tool in ("kvrocks", "redis-server", "redis-cli", "redis-benchmark", "wrk"):
        if not shutil.which(tool):
            raise SystemExit(f"{tool} is not on the PATH: install it")
    if OVERLAP not in run(program, "serve", "--help"):
        raise SystemExit(f"{program} lacks {OVERLAP}: build this checkout")


def fill(store: Store, plan: Plan) -> None:
    """Writes all keys and members that `redis-benchmark` can draw, so that each read finds one."""

    def batches(count: int, size: int) -> list[range]:
        return [range(count)[first : first + size] for first in range(0, count, size)]

    store.await_replicas()
    for numbers in batches(plan.keys, 500):
        sets = (f"SET key:{number:012} {'v' * plan.value}\r\n" for number in numbers)
        run("redis-cli", "-p", store.ports[0], "--pipe", given="".join(sets))
    for numbers in batches(plan.members, 20_000):
        call(store.ports[0], "SADD", "set", *(f"{number:012}" for number in numbers))
    store.await_replicas()


def redis_benchmark(store: Store, options: str, requests: int) -> Outcome:
    """Fails at the first error reply, as the tool does."""
    line = f"redis-benchmark --csv -p {store.ports[0]} -n {requests} {options}"
    (row,) = csv.DictReader(run(*line.split()).splitlines())
    return Outcome(requests, float(row["rps"]))


def calibrated(store: Store, load: Load, plan: Plan) -> Callable[[], Outcome]:
    """Returns a client that runs for about `plan.seconds`: the tool takes a count, not a time."""
    step = load.connections * load.pipeline
    options = f"-c {load.connections} -P {load.pipeline} {load.options}"

    requests = step
    while True:
        wanted = redis_benchmark(store, options, requests).throughput * plan.seconds
        if requests >= wanted / 10:
            break
        requests *= 4
    store.await_replicas()

    return partial(redis_benchmark, store, options, math.ceil(wanted / step) * step)


def redis_cases(stores: dict[str, Store], plan: Plan) -> list[Case]:
    strings = f"-r {plan.keys} -d {plan.value}"
    loads = {
        "set": Load(f"{strings} -t set", connections=plan.connections),
        "get": Load(f"{strings} -t get", connections=plan.connections),
        "pipelined set": Load(f"{strings} -t set", pipeline=plan.pipeline),
        "pipelined get": Load(f"{strings} -t get", pipeline=plan.pipeline),
        "sismember": Load(f"-r {plan.members} SISMEMBER set __rand_int__"),
    }
    return [
        Case(title, name, calibrated(store, load, plan))
        for title, load in loads.items()
        for name, store in stores.items()
        if name != "overlap" or title == "pipelined set"
    ]


def wrk(url: str, method: str, plan: Plan) -> Outcome:
    options = f"--threads 1 --connections {plan.connections} --duration {math.ceil(plan.seconds)}"
    arguments = f"{url} {method} {plan.keys} {plan.value}"
    shown = run(
        "wrk", *options.split(), "--script", str(WRK_SCRIPT), *arguments.split()
    )
    return Outcome(**json.loads(shown.splitlines()[-1]))


def metered(case: Case, store: Store) -> Run:
    """Returns a run in the form of `dynamokv bench --save`."""
    before = cpu_seconds(store.servers)
    outcome = case.client()
    # Replicas that lag would otherwise do the work of this run during the next.
    store.await_replicas()
    spent_ms = (cpu_seconds(store.servers) - before) * 1_000

    return {
        "operations": outcome.requests,
        "throughput": outcome.throughput,
        "cpu": {"servers_ms_per_operation": spent_ms / outcome.requests},
        "failed": outcome.failed,
    }


def take_turns(
    cases: list[Case], stores: dict[str, Store], times: int
) -> dict[str, dict[str, list[Run]]]:
    """Returns the runs by load and store."""
    runs: dict[str, dict[str, list[Run]]] = {case.load: {} for case in cases}
    for turn in range(1, times + 1):
        print(f"ports: time {turn} of {times}", flush=True)
        for case in cases:
            result = metered(case, stores[case.store])
            runs[case.load].setdefault(case.store, []).append(result)
    return runs


def measure(program: str, work: Path, quick: bool) -> dict[str, Any]:
    plan = TRIAL if quick else Plan()
    ordered = free_port()
    overlapping = free_port()
    http = f"127.0.0.1:{free_port()}"
    # The setting concerns only the connections of its own node, so one cluster serves both cases.
    options = [
        f"--redis-listen 127.0.0.1:{ordered} --http-listen {http}",
        f"--redis-listen 127.0.0.1:{overlapping} {OVERLAP}",
        "",
    ]

    with (
        primary_with_replicas("kvrocks", work) as kvrocks,
        primary_with_replicas("redis-server", work) as redis,
        dynamokv(program, work, options) as nodes,
    ):
        stores = {
            "dynamokv": Store(nodes.nodes, [ordered]),
            "overlap": Store(nodes.nodes, [overlapping]),
            "kvrocks": kvrocks,
            "redis": redis,
        }
        for store in (stores["dynamokv"], kvrocks, redis):
            fill(store, plan)

        nodes.run("keyspace create http --last-writer")
        rows = (
            {"key": str(key), "value": "v" * plan.value} for key in range(plan.keys)
        )
        nodes.run("import - --keyspace http", "\n".join(map(json.dumps, rows)).encode())

        url = f"http://{http}/v1/keyspaces/http/keys/KEY"
        cases = [
            *redis_cases(stores, plan),
            Case("http put", "dynamokv", partial(wrk, url, "PUT", plan)),
            Case("http get", "dynamokv", partial(wrk, url, "GET", plan)),
        ]
        return {
            "plan": asdict(plan),
            "kvrocks": version("kvrocks"),
            "redis": version("redis-server"),
            "runs": take_turns(cases, stores, plan.times),
        }
