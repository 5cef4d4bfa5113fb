"""Loads a million keys into three nodes, and measures gets and puts by `dynamokv bench`."""

import json
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from cluster_page import Run
from stores import await_idle, dynamokv

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import Cluster, cpu_seconds, proc_field


@dataclass
class Plan:
    keys: int = 1_000_000
    value: int = 1_024
    load_in_flight: int = 256
    in_flight: int = 64
    times: int = 5
    seconds: float = 2
    warm_up: float = 0.3
    # Compactions count as finished once the nodes use less than `idle_cores` for `idle_seconds`.
    idle_cores: float = 0.15
    idle_seconds: float = 2
    compaction_seconds_max: float = 45


TRIAL = Plan(keys=2_000, times=1, seconds=0.3, warm_up=0.1, idle_seconds=0.5)


def bench(nodes: Cluster, plan: Plan, options: str) -> Run:
    file = nodes.folder / "run.json"
    nodes.run(
        f"bench {options} --no-fill --mode pipelined --value {plan.value} --save {file}"
    )
    return dict(json.loads(file.read_text())["runs"][0])


def load(nodes: Cluster, plan: Plan) -> dict[str, float | None]:
    before = cpu_seconds(nodes.nodes)
    # A sequential run ends at its last key.
    options = (
        f"put --records {plan.keys} --pattern sequential --contexts blind "
        f"--in-flight {plan.load_in_flight} --warm-up 0 --duration 86400"
    )
    begun = time.monotonic()
    run = bench(nodes, plan, options)
    seconds = time.monotonic() - begun

    compaction_seconds = await_idle(
        nodes.nodes, plan.idle_cores, plan.idle_seconds, plan.compaction_seconds_max
    )
    return {
        "seconds": seconds,
        "failed": run["failed"],
        "compaction_seconds": compaction_seconds,
        "cpu_seconds": cpu_seconds(nodes.nodes) - before,
    }


def requests(nodes: Cluster, plan: Plan) -> dict[str, list[Run]]:
    pids = ",".join(str(node.pid) for node in nodes.nodes)
    common = (
        f"--pattern uniform --contexts read --in-flight {plan.in_flight} --watch-pids {pids} "
        f"--warm-up {plan.warm_up} --duration {plan.seconds}"
    )

    runs: dict[str, list[Run]] = {"get": [], "insert": [], "put": []}
    for turn, workload in enumerate(list(runs) * plan.times, start=1):
        # Inserts begin at the number `--records`, so each run needs a range of its own.
        records = turn * 10**8 if workload == "insert" else plan.keys
        # With the seed of an earlier run, a run would find its keys in the caches.
        options = f"{workload} --records {records} --seed {turn} {common}"
        runs[workload].append(bench(nodes, plan, options))
    return runs


def peak_memory_mib(pid: int) -> float:
    return proc_field(pid, "status", "VmHWM") / 1_024


def measure(program: str, work: Path, quick: bool) -> dict[str, Any]:
    plan = TRIAL if quick else Plan()
    with dynamokv(program, work) as nodes:
        print(f"loading {plan.keys:,} keys", flush=True)
        loaded = load(nodes, plan)
        print(f"loaded: {loaded}", flush=True)

        return {
            "plan": asdict(plan),
            "load": loaded,
            "runs": requests(nodes, plan),
            "memory_mib": max(peak_memory_mib(node.pid) for node in nodes.nodes),
        }
