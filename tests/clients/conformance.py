#!/usr/bin/env python3
"""Runs cases.toml with each client, against three real nodes: directly, and through nginx.

A driver of the client reads one step a line as JSON, runs it at once, and prints its result with
the step's `id`. cases.toml explains the steps.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import count, product
from pathlib import Path
from typing import Any

import lossy

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent))
import nginx
from harness.processes import PATIENCE_S, Cluster, await_that, cluster, free_address

Step = dict[str, Any]
CLIENTS = HERE.parent.parent / "clients"
DIRECT = "direct"
# What a case can set for all its steps.
SHARED = ("keyspace", "via", "timeout_ms")
# The Rust client speaks gRPC. To save time, each of the others takes one proxy by default.
ROUTES = {
    "blocking": [DIRECT, "nginx"],
    "asyncio": [DIRECT, "nginx-gzip"],
    "typescript": [DIRECT, "nginx-gzip"],
    "rust": [DIRECT],
}


class Driver:
    def __init__(self, process: "subprocess.Popen[bytes]") -> None:
        self.process, self.ids, self.lock = process, count(), threading.Lock()
        self.waiting: dict[int, Future[Step]] = {}
        threading.Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        for line in self.process.stdout or ():
            result = json.loads(line, object_hook=decoded)
            self.waiting.pop(result["id"]).set_result(result)
        for future in list(self.waiting.values()):
            future.set_result({"error": "the driver has ended"})

    def ask(self, step: Step) -> Step:
        return self.begin(step).result(PATIENCE_S)

    def begin(self, step: Step) -> Future[Step]:
        assert self.process.stdin
        with self.lock:
            number = next(self.ids)
            future = self.waiting[number] = Future()
            self.process.stdin.write(json.dumps(step | {"id": number}).encode() + b"\n")
            self.process.stdin.flush()
        return future


def decoded(field: Step) -> Any:
    """Returns bytes as cases.toml writes them: as text if they are UTF-8."""
    try:
        return bytes.fromhex(field["hex"]).decode() if "hex" in field else field
    except UnicodeDecodeError:
        return field


def filled(field: Any, saved: dict[str, Step], n: int) -> Any:
    """Replaces the placeholders of cases.toml."""
    match field:
        case {"fill": str(letter), "bytes": int(size)}:
            return filled(letter, saved, n).ljust(size, ".")
        case {"each": each, "times": int(times)}:
            return [filled(each, saved, at) for at in range(times)]
        case dict():
            return {name: filled(inner, saved, n) for name, inner in field.items()}
        case list():
            return [filled(inner, saved, n) for inner in field]
        case str() if field.startswith("$"):
            name, part = field[1:].split(".")
            return saved[name][part]
        case str():
            return field.replace("{n}", f"{n:04}")
    return field


def matches(found: Any, expected: Any, name: str = "") -> bool:
    match expected:
        case {"above": bound}:
            return found is not None and int(found) > int(bound)
        case {"absent": True}:
            return found is None
        case dict():
            is_success = "error" in expected or not (found or {}).get("error")
            fields = expected.items()
            return is_success and all(matches(found.get(k), v, k) for k, v in fields)
        case list():
            if name in ("values", "keys"):
                return sorted(map(str, found or [])) == sorted(map(str, expected))
            pairs = zip(found or [], expected)
            return len(found or []) == len(expected) and all(matches(*p) for p in pairs)
    # A number of 64 bits is a string in JavaScript.
    return str(found) == str(expected)


class Run:
    def __init__(self, nodes: Cluster, driver: Driver, ways: dict[str, Step]) -> None:
        self.nodes, self.driver, self.ways = nodes, driver, ways
        self.strangers = nodes.stack.enter_context(ExitStack())
        self.losses = lossy.Losses()
        self.delay = lossy.Delay()
        self.background: dict[str, Future[Step]] = {}

    def case(self, case: Step) -> None:
        saved: dict[str, Step] = {}
        shared = {name: case[name] for name in SHARED if name in case}
        if case.get("keyspace", "exact") not in ("exact", "latest"):
            self.nodes.run(f"keyspace create {case['keyspace']}")

        for step in case["steps"]:
            if "fault" in step and "do" not in step:
                self.fault(step["fault"], step["nodes"])
                continue
            step = {"keyspace": "default"} | shared | step
            self.losses.left, self.losses.lost = step.get("lose", 0), 0
            if step.get("delay"):
                self.delay = lossy.Delay()
                self.losses.delays.append(self.delay)

            results = self.repeatedly(step, saved)
            if step.get("deliver"):
                self.delay.released.set()
                await_that("the late write is answered", self.delay.answered.is_set)
            if "lose" in step and not self.losses.lost:
                raise SystemExit(f"FAILED: {case['name']}: no answer was lost: {step}")
            numbers = {result.get(step.get("distinct", "id")) for result in results}
            if len(numbers) != len(results):
                raise SystemExit(f"FAILED: {case['name']}: equal results: {step}")
            saved[step.get("as", "")] = results[-1]

    def repeatedly(self, step: Step, saved: dict[str, Step]) -> list[Step]:
        times = step.get("times", 1)

        def once(n: int) -> Step:
            if "fault" in step and n == times // 3:
                self.fault(step["fault"], step["nodes"])
            return self.checked(filled(step, saved, n))

        with ThreadPoolExecutor(step.get("at_once", 1)) as threads:
            return list(threads.map(once, range(times)))

    def checked(self, step: Step) -> Step:
        expected, deadline = step.pop("expect", {}), time.monotonic() + PATIENCE_S
        way = self.ways[step.get("via", "lossy" if "lose" in step else "nodes")]
        step = {"timeout_ms": 20_000, "connect": way, **step}
        while not matches(result := self.result(step), expected):
            if not step.get("eventually") or time.monotonic() > deadline:
                shown = [str(part)[:1000] for part in (step, expected, result)]
                raise SystemExit("FAILED: {}\nexpected {}\nfound {}".format(*shown))
            time.sleep(0.05)
        return result

    def result(self, step: Step) -> Step:
        if "background" in step:
            self.background[step["background"]] = self.driver.begin(step)
            return {"id": step["background"]}
        if "join" in step:
            return self.background.pop(step["join"]).result(PATIENCE_S)
        return self.driver.ask(step)

    def fault(self, name: str, indexes: list[int]) -> None:
        for index in indexes:
            if name == "kill":
                self.nodes.stop(index)
            elif name == "stop":
                self.nodes.stop(index, signal.SIGTERM)
            elif name == "usurp":
                self.usurp(index)
            elif name == "restart":
                self.strangers.close()
                self.nodes.restart(index)
            else:
                how = {"pause": signal.SIGSTOP, "resume": signal.SIGCONT}[name]
                self.nodes.nodes[index].send_signal(how)
        if name in ("restart", "resume"):
            await_that("all nodes are back", self.nodes.is_formed)
            await_that("all nodes are live", self.nodes.is_live)

    def usurp(self, index: int) -> None:
        """Kills a node, and gives its HTTP address to its cluster's successor until the next restart."""
        former = self.nodes.json("status")["nodes"][0]["cluster_id"]
        self.nodes.stop(index)
        folder = Path(self.strangers.enter_context(tempfile.TemporaryDirectory()))
        http = [self.ways["nodes"]["addresses"][index]]
        options = "--engine log --cluster staging"
        stranger = self.strangers.enter_context(
            cluster(self.nodes.program, folder, 1, options, http)
        )
        stranger.run(f"settings predecessor={former}")


@contextmanager
def started(
    program: str, command: list[str], is_grpc: bool, is_secured: bool, route: str
) -> Iterator[Run]:
    with tempfile.TemporaryDirectory() as name:
        folder, http = Path(name), [free_address() for _ in range(3)]
        ca, certificate = folder / "certs/ca.crt", None
        env = dict(os.environ)
        if is_secured:
            for line in ("certs create", "certs node n --host 127.0.0.1"):
                certs = [program, *line.split()]
                subprocess.run(certs, cwd=folder, check=True, capture_output=True)
            certificate, env["NODE_EXTRA_CA_CERTS"] = folder / "certs/n.crt", str(ca)
        # For siblings that need more than one response.
        options = f"--engine log --siblings-bytes-max {32 << 20}"
        pipe = subprocess.PIPE
        with (
            cluster(program, folder / "nodes", 3, options, http, certificate) as nodes,
            subprocess.Popen(command, stdin=pipe, stdout=pipe, env=env) as process,
            ExitStack() as stack,
        ):
            nodes.run("keyspace create exact --kind linearizable")
            nodes.run("keyspace create latest --last-writer")
            if route != DIRECT:
                proxy = nginx.started(folder / route, http, nginx.SETTINGS[route])
                http = [stack.enter_context(proxy)]

            addresses = nodes.addresses if is_grpc else http
            run = Run(nodes, Driver(process), {"nodes": {"addresses": addresses}})
            if is_secured:
                run.ways["nodes"]["ca"] = str(ca)
                for role in ("read", "write"):
                    token = nodes.run(f"token create {role} --role {role}").decode()
                    run.ways[role] = run.ways["nodes"] | {"token": token}
            else:
                # The Rust client learns the addresses of nodes, and would pass a proxy by.
                gateway = free_address()
                nodes.start_gateway(f"--grpc-listen {gateway}")
                await_that("the gateway answers", lambda: nodes.answers(gateway))
                upstreams = [gateway] if is_grpc else http
                proxies = [lossy.start(upstream, run.losses) for upstream in upstreams]
                run.ways["lossy"] = {"addresses": proxies}
                # The drivers keep one client for each spelling of the addresses.
                run.ways["first"] = {"addresses": http[:1]}
                run.ways["first-anew"] = {"addresses": [f"http://{http[0]}"]}
                run.ways["nodes-anew"] = {"addresses": [f"http://{at}" for at in http]}
            try:
                yield run
            finally:
                process.kill()


def driver_commands(program: Path) -> dict[str, list[str]]:
    python = [sys.executable, str(HERE / "driver.py")]
    return {
        "blocking": [*python, "blocking"],
        "asyncio": [*python, "asyncio"],
        "typescript": ["node", str(CLIENTS / "typescript/build/driver.js")],
        "rust": [str(program.parent / "examples/conformance-driver")],
    }


def is_chosen(case: Step, route: str, options: argparse.Namespace) -> bool:
    if case.get("heavy") and not options.slow:
        return False

    is_left_out = case.get("direct") or (case.get("slow") and not options.slow)
    return options.case in case["name"] and (route == DIRECT or not is_left_out)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the program `dynamokv`")
    parser.add_argument("--client", action="append", help="by default all")
    parser.add_argument("--case", default="", help="a part of the names of cases")
    parser.add_argument("--route", action="append", choices=[DIRECT, *nginx.SETTINGS])
    parser.add_argument("--slow", action="store_true", help="slow and heavy cases too")
    options = parser.parse_args()
    program = Path(options.program).resolve()
    drivers = driver_commands(program)
    cases = tomllib.loads((HERE / "cases.toml").read_text())["case"]
    for client in options.client or drivers:
        routes = options.route if options.route and client != "rust" else ROUTES[client]
        for route, is_secured in product(routes, (False, True)):
            chosen = [
                case
                for case in cases
                if case.get("secured", False) == is_secured
                and is_chosen(case, route, options)
                and not (case.get("http") and client == "rust")
            ]
            if not chosen:
                continue
            command, is_grpc = drivers[client], client == "rust"
            with started(str(program), command, is_grpc, is_secured, route) as run:
                for case in chosen:
                    began = time.monotonic()
                    print(f"{client}, {route}: {case['name']}", end=" ", flush=True)
                    run.case(case)
                    print(f"({time.monotonic() - began:.1f} s)")
    print("passed")


if __name__ == "__main__":
    main()
