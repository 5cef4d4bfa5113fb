"""What benches/cluster.sh measured, as tables in Markdown. Standard library only.

settled NODES              exits with 0 if the ring on standard input is that of so many live nodes, and no change is open
idle SECONDS PIDS ADMINS   CPU time and memory of nodes, as JSON, after so long
print WHAT FOLDER          the tables of scale, instructions, memory, tls, linearizable or redis
"""

import ctypes
import datetime
import json
import os
import platform
import re
import statistics
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

MIXES = {"put": "put", "get": "get", "a": "50/50"}
AT = 64
KINDS = ("ordinary", "linearizable")
COUNTERS = ("counter", "etcd_counter")


class Results:
    """The runs of --linearizable, by store and workload; each figure is the median of the repetitions."""

    def __init__(self, folder):
        self.runs, self.failed = {}, []
        for path in sorted(Path(folder).glob("*.json")):
            store = path.stem.rpartition("-")[0]
            if store in ("etcd", "grpc", "grpc_counter", "resp", "resp_counter", "redis_counter", *KINDS, *COUNTERS):
                self.take(json.loads(path.read_text())["runs"], store)
        self.times = max((len(runs) for runs in self.runs.values()), default=0)

    def take(self, runs, store):
        for run in runs:
            workload = run["name"].split(",")[0]
            in_flight = run["plan"]["pace"].get("in_flight")
            self.runs.setdefault((store, workload, in_flight), []).append(run)
            if run["failed"] or run["unsent"]:
                self.failed.append(f"{store}, {run['name']}: {run['failed']} failed, {run['unsent']} unsent")

    def median(self, key, figure):
        """Of a run, or none if it was not made or has no such figure."""
        figures = [figure(run) for run in self.runs.get(key, [])]
        figures = [each for each in figures if each is not None]
        return statistics.median(figures) if figures else None

    def cpu(self, *key):
        return self.median(key, lambda run: run["cpu"]["servers_ms_per_operation"])

    def rate(self, *key):
        return self.median(key, lambda run: run["throughput"])

    def latency(self, *key, action, quantile):
        """Milliseconds."""
        def of(run):
            for each in run["actions"]:
                if each["action"] == action:
                    return each["latency"][f"{quantile}_us"] / 1_000
            return None
        return self.median(key, of)


def number(value, digits=3):
    if value is None:
        return "-"
    if value >= 1_000:
        return f"{value:,.0f}"
    return f"{value:.{digits}g}" if value < 10 else f"{value:.1f}"


def quotient(part, whole):
    return "-" if part is None or not whole else f"{part / whole:.2f}"


def row(*cells):
    return "| " + " | ".join(cells) + " |"


def table(head, rows, left=1):
    rule = row(*(["---"] * left), *(["--:"] * (len(head) - left)))
    return "\n".join([row(*head), rule.replace(" ", ""), *(row(*each) for each in rows)])


# -- More nodes


def scale(folder):
    """Equal load on clusters of several sizes."""
    sizes, failed = {}, 0
    for path in Path(folder).glob("scale-*-*.json"):
        nodes, repetition = map(int, path.stem.split("-")[1:])
        runs = json.loads(path.read_text())["runs"]
        failed += sum(run["failed"] + run["unsent"] for run in runs)
        idle = json.loads((path.parent / f"idle-{nodes}-{repetition}.json").read_text())
        sizes.setdefault(nodes, []).append((runs, idle))
    head = ["nodes", "", "requests a second", "CPU ms of all nodes an operation", "ratio to the first row", "without idling", "ratio to the first row", "% of a core a node", "of which idle"]
    rows, first = [], {}
    for nodes, repetitions in sorted(sizes.items()):
        for at, run in enumerate(repetitions[0][0]):
            mix = run["name"].split(",")[0]
            of = [figures_of(runs[at], idle) for runs, idle in repetitions]
            rate, whole, busy, core, idle = (statistics.median(each) for each in zip(*of))
            whole_first, busy_first = first.setdefault(mix, (whole, busy))
            rows.append([str(nodes), MIXES[mix], number(rate), number(whole), quotient(whole, whole_first), number(busy), quotient(busy, busy_first), number(core), number(idle)])
    rows.sort(key=lambda cells: (list(MIXES.values()).index(cells[1]), int(cells[0])))
    times = max(len(each) for each in sizes.values())
    notes = f"\n\n{failed} requests failed or could not begin." if failed else ""
    return f"{made(times)} Unary, `sync`.\n\n{table(head, rows, left=2)}{notes}\n"


def figures_of(run, idle):
    """Of a run: operations a second; CPU ms an operation, and that without what the nodes do anyhow; % of a core a node, and when idle."""
    cpu = run["cpu"]
    nodes = len(cpu["servers_s"])
    used, idling = sum(cpu["servers_s"]) / cpu["elapsed_s"], sum(idle["cpu_s"]) / idle["elapsed_s"]
    rate = cpu["operations"] / cpu["elapsed_s"]
    return rate, used * 1_000 / rate, (used - idling) * 1_000 / rate, used * 100 / nodes, idling * 100 / nodes


def instructions(folder):
    """What a request adds to the instructions of all nodes, of clusters of several sizes."""
    counts = {}
    for path in Path(folder).glob("instructions-*-*-*.json"):
        nodes, mix, rate = path.stem.split("-")[1:]
        run = json.loads(path.read_text())["runs"][0]
        counted = int((path.parent / f"counted-{nodes}-{mix}-{rate}").read_text())
        counts.setdefault((mix, int(nodes)), {})[int(rate)] = (run["cpu"]["operations"], counted, run["failed"] + run["unsent"])
    head = ["nodes", "", "requests a second", "instructions an operation", "ratio to the first row"]
    rows, first = [], {}
    for (mix, nodes), by_rate in sorted(counts.items(), key=lambda each: (list(MIXES).index(each[0][0]), each[0][1])):
        (few, few_cost, _), (many, many_cost, _) = (by_rate[rate] for rate in sorted(by_rate))
        cost = (many_cost - few_cost) / (many - few)
        rates = " and ".join(map(str, sorted(by_rate)))
        rows.append([str(nodes), MIXES[mix], rates, number(cost), quotient(cost, first.setdefault(mix, cost))])
    failed = sum(run[2] for by_rate in counts.values() for run in by_rate.values())
    notes = f"\n\n{failed} requests failed or could not begin." if failed else ""
    return f"{made(1)} Unary, `sync`; the nodes' own instructions, without the kernel's.\n\n{table(head, rows, left=2)}{notes}\n"


# -- Memory


def memory(folder):
    """Of a node without keys, and by key."""
    by_keys = {}
    for path in Path(folder).glob("memory-*-*.json"):
        for rss, engine in json.loads(path.read_text())["memory"]:
            by_keys.setdefault(int(path.stem.split("-")[1]), []).append((rss, engine, rss - engine))
    medians = {keys: [statistics.median(each) for each in zip(*nodes)] for keys, nodes in sorted(by_keys.items())}
    head = ["keys", "resident, MiB", "of the engine, MiB", "beside it, MiB", "bytes a key beside it"]
    rows = []
    for keys, (rss, engine, rest) in medians.items():
        a_key = number((rest - medians[0][2]) / keys, 4) if keys else ""
        rows.append([f"{keys:,}", *(f"{each / 2**20:.1f}" for each in (rss, engine, rest)), a_key])
    return f"{made(len(by_keys[0]) // 3)}\n\n{table(head, rows, left=0)}\n"


# -- TLS


def tls(folder):
    """Each figure without TLS, with it, and their quotient."""
    figures = {
        "CPU ms of the nodes for a pipelined put": ("put", lambda run: run["cpu"]["servers_ms_per_operation"]),
        "median of a lone get, ms": ("get", lambda run: run["actions"][0]["latency"]["p50_us"] / 1_000),
    }
    rows = []
    for name, (mix, figure) in figures.items():
        medians = []
        for secured in ("no", "yes"):
            paths = list(Path(folder).glob(f"tls-{secured}-{mix}-*.json"))
            medians.append(statistics.median(figure(json.loads(path.read_text())["runs"][0]) for path in paths))
        rows.append([name, *map(number, medians), quotient(medians[1], medians[0])])
    return f"{made(len(paths))}\n\n{table(['', 'without TLS', 'with TLS', 'ratio'], rows)}\n"


def linearizable(folder):
    """A linearizable keyspace beside an ordinary one and etcd."""
    results, rows = Results(folder), []
    for workload, action in (("put", "update"), ("get", "read")):
        ordinary, ours, etcd = (results.cpu(kind, workload, 64) for kind in (*KINDS, "etcd"))
        cells = [number(ours), number(ordinary), quotient(ours, ordinary), number(etcd), quotient(ours, etcd)]
        rows.append([f"CPU ms of all servers for a {workload}, 64 in flight", *cells])
        lone = [(kind, workload, 1) for kind in KINDS]
        ordinary, ours = (results.latency(*key, action=action, quantile="p50") for key in lone)
        rows.append([f"median of a lone {workload}, ms", number(ours), number(ordinary), quotient(ours, ordinary), "", ""])
    head = ["", "linearizable", "ordinary", "ratio", "etcd", "ratio"]
    return "\n\n".join([made(results.times), table(head, rows), recipes(results, folder), *results.failed]) + "\n"


def recipes(results, folder):
    """A counter, a lock and idle registers, each beside what it is compared with."""
    def read(name):
        return [json.loads(path.read_text()) for path in Path(folder).glob(f"{name}-*.json")]

    def compared(name, ours, other_name, other):
        return [name, other_name, number(ours), number(other), quotient(ours, other)]

    increments, etcd = (results.rate(each, "increment", AT) for each in COUNTERS)
    puts = results.rate("linearizable", "put", AT)
    keys = f"{results.runs['linearizable', 'put', AT][0]['plan']['records']:,}"
    ordinary, registers = (statistics.median(100 * sum(each["cpu_s"]) / each["elapsed_s"] for each in read(f"idle-{kind}")) for kind in KINDS)
    takeovers = [seconds for each in read("lease") for seconds in each]
    rows = [
        compared(f"increments of one key a second, {AT} in flight", increments, f"puts over {keys} linearizable keys", puts),
        compared("the same", increments, "etcd, in a loop of read and compare", etcd),
        compared(f"% of a core for three idle nodes with {keys} registers", registers, "as many ordinary keys", ordinary),
        ["seconds until a rival has a lock of 5 s", "", f"{min(takeovers):.3f} to {max(takeovers):.3f}", "", ""],
    ]
    return table(["", "compared with", "result", "the other", "ratio"], rows, left=2)


def redis(folder):
    """The port for Redis clients beside gRPC, and its counter beside that of Redis."""
    results, rows = Results(folder), []
    for way, keys, counter in ((f"gRPC, {AT} clients", "grpc", "grpc_counter"), ("gRPC, one client", "linearizable", "counter")):
        for name, workload, stores in (("SET", "put", ("resp", keys)), ("GET", "get", ("resp", keys)), ("INCR", "increment", ("resp_counter", counter))):
            ours, other = (results.cpu(store, workload, AT) for store in stores)
            rows.append([f"CPU ms of all nodes for {name}", way, number(ours), number(other), quotient(ours, other)])
    ours, other = (results.rate(store, "increment", AT) for store in ("resp_counter", "redis_counter"))
    rows.append(["INCR of one key a second", "Redis", number(ours), number(other), quotient(ours, other)])
    head = [f"{AT} in flight", "compared with", "result", "the other", "ratio"]
    return "\n\n".join([made(results.times), table(head, rows, left=2), *results.failed]) + "\n"


def made(times):
    how = f"Medians of {times}" if times > 1 else "One run"
    return f"{machine()} {how}; {datetime.date.today()}, commit {commit()}."


def machine():
    info = Path("/proc/cpuinfo")
    names = re.findall(r"model name\s*: (.*)", info.read_text()) if info.exists() else []
    return f"{os.cpu_count()} cores of {names[0] if names else platform.processor()}, {platform.system()} {platform.release()}."


def commit():
    command = ["git", "describe", "--always", "--dirty", "--exclude", "*"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip() or "unknown"


# -- For the script


def is_settled(nodes):
    ring = json.load(sys.stdin)
    members = ring["members"]
    return len(members) == nodes and ring["open"] is None and all(each["live"] for each in members)


def idle(seconds, pids, admins):
    pids = [int(pid) for pid in pids.split(",")]
    before, begun = [cpu_s(pid) for pid in pids], time.monotonic()
    time.sleep(seconds)
    used = [cpu_s(pid) - at for pid, at in zip(pids, before)]
    elapsed = time.monotonic() - begun
    sizes = [(rss(pid), engine_bytes(admin)) for pid, admin in zip(pids, admins.split(","))]
    return {"elapsed_s": elapsed, "cpu_s": used, "memory": sizes}


def cpu_s(pid):
    """Of all threads, since the start. The ticks of /proc are too coarse for an idle node."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)


def rss(pid):
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def engine_bytes(admin):
    """What the engine says of its blocks, filters, indices and write buffers; 0 for one that does not."""
    with urllib.request.urlopen(f"http://{admin}/metrics", timeout=10) as response:
        found = re.search(r"^dynamokv_storage_memory_bytes(?:\{.*\})? (\S+)$", response.read().decode(), re.M)
    return float(found[1]) if found else 0


TABLES = {"scale": scale, "instructions": instructions, "memory": memory, "tls": tls, "linearizable": linearizable, "redis": redis}


def main(command, *args):
    if command == "settled":
        sys.exit(not is_settled(int(args[0])))
    elif command == "idle":
        print(json.dumps(idle(float(args[0]), *args[1:])))
    elif command == "print":
        what, folder = args
        print(TABLES[what](folder))
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    main(*sys.argv[1:])
