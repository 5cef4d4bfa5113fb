#!/usr/bin/env python3
"""Runs Django, Express and a rate limit in two sites, while the link between them is cut.

Each site has three nodes, and the round trip between the sites is 80 ms. Django uses a node, and
Express a gateway. No request may fail, and afterwards both sites must have the same keys."""

from __future__ import annotations

import argparse
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace
from http.client import HTTPConnection, HTTPException
from itertools import count
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from common import HERE, install_node, install_python
from harness.network import Machine, Site, delay, isolate, partitioned, site
from harness.processes import PATIENCE_S, await_that, printed, running, work_folder

ZONES = ["east"] * 3 + ["west"] * 3
CREATE = "keyspace create redis --read-quorum local --write-quorum local --non-exclusive-nx --non-atomic"
ONE_WAY_S = 0.04
LINKED_S = 15
PAUSE_S = 0.2
# The short window of the limit ends many times during the cut, and the long one never.
SHORT_WINDOW = "hit/2"
LONG_WINDOW = "hit/3600"


@dataclass
class Application:
    name: str
    address: str
    log: Path
    requests: Counter[str] = field(default_factory=Counter)
    failures: list[str] = field(default_factory=list)


@dataclass
class Browser:
    application: Application
    cookie: str = ""
    visits: int = 0

    def get(self, path: str, expected: int | None = None) -> str:
        """Returns the body of the response. An error, or another number, counts as a failure."""
        application = self.application
        application.requests[path] += 1
        try:
            with closing(
                HTTPConnection(application.address, timeout=PATIENCE_S)
            ) as server:
                server.request("GET", f"/{path}", headers={"Cookie": self.cookie})
                response = server.getresponse()
                body = response.read().decode()
        except (OSError, HTTPException) as error:
            application.failures.append(f"{path}: {error!r}")
            return ""

        # The cookie outlasts a logout, so that a session which came back would show.
        self.cookie = self.cookie or response.getheader("Set-Cookie", "").split(";")[0]
        if response.status != 200 or (expected is not None and body != str(expected)):
            application.failures.append(
                f"{path}: {response.status} {body[:80]!r}, expected {expected}"
            )
        return body

    def visit(self) -> None:
        self.visits += 1
        self.get("visit", self.visits)
        self.get("look", self.visits)

    def log_out(self) -> None:
        self.visits = 0
        self.get("logout", 0)


def browse(
    application: Application, paths: list[str], stop: threading.Event
) -> list[Browser]:
    """Keeps one session throughout, begins further ones, and ends every second of those."""
    regular = Browser(application)
    browsers = [regular]
    for turn in count():
        if stop.wait(PAUSE_S):
            break

        regular.visit()
        for path in paths:
            regular.get(path)

        browsers.append(Browser(application))
        browsers[-1].visit()
        if turn % 2:
            browsers[-2].log_out()
    return browsers


@dataclass
class Launcher:
    """Starts the applications, which end with the `stack`."""

    stack: ExitStack
    program: str
    folder: Path

    def django(self, zone: str, machine: Machine) -> Application:
        python = str(self.folder / "python/bin/python")
        options = ["--chdir", str(HERE), "--bind", "127.0.0.1:0", "--timeout", "0"]
        command = [
            python,
            "-B",
            "-m",
            "gunicorn",
            *options,
            "--no-control-socket",
            "two_sites_django",
        ]
        return self._start(
            f"django-{zone}", command, f"{machine.host}:6379?socket_timeout=10"
        )

    def express(self, zone: str, machine: Machine) -> Application:
        ports = f"--http-listen 127.0.0.1:0 --redis-listen {machine.host}:0"
        line = f"gateway --insecure --zone {zone} --seeds {machine.grpc} {ports}"
        log = self._run(
            f"gateway-{zone}", [*machine.prefix, self.program, *line.split()]
        )

        command = ["node", str(self.folder / "node/two_sites_express.js")]
        return self._start(
            f"express-{zone}", command, printed(r"Redis on (\S+)\n", log)
        )

    def _start(self, name: str, command: list[str], redis: str) -> Application:
        log = self._run(name, ["env", f"REDIS_URL=redis://{redis}", *command])
        return Application(name, printed(r"Listening at: http://(\S+)", log), log)

    def _run(self, name: str, command: list[str]) -> Path:
        log = self.folder / f"{name}.log"
        log.unlink(missing_ok=True)
        self.stack.enter_context(running(command, log))
        return log


def await_equal(django: list[Application]) -> list[str]:
    """Waits until both sites have the same keys, values and expiry times, and returns them."""
    await_that(
        "the sites are equal",
        lambda: len({Browser(it).get("dump") for it in django}) == 1,
    )
    return Browser(django[0]).get("dump").splitlines()


def check(nodes: Site, launcher: Launcher, cut_s: float) -> None:
    east = nodes.machines[:3]
    west = nodes.machines[3:]
    delay(east, west, ONE_WAY_S)
    nodes.cluster.run(CREATE)
    django = [launcher.django("east", east[0]), launcher.django("west", west[0])]
    express = [launcher.express("east", east[1]), launcher.express("west", west[1])]

    stop = threading.Event()
    with ThreadPoolExecutor(4) as pool:
        paths = ["cache", SHORT_WINDOW, LONG_WINDOW]
        users = [pool.submit(browse, it, paths, stop) for it in django]
        users += [pool.submit(browse, it, [], stop) for it in express]
        try:
            time.sleep(LINKED_S)
            with partitioned(east, west):
                time.sleep(cut_s)
                assert nodes.live_for(0) <= {0, 1, 2}, "the cut has no effect"
            time.sleep(LINKED_S)
        finally:
            stop.set()

    for it in django + express:
        print(f"{it.name}: {len(it.failures)} of {it.requests.total()} requests failed")

    nodes.await_health()
    keys = await_equal(django)
    faults = [f"no expiry: {key}" for key in keys if key.endswith(" -1")]
    hits = sum(it.requests[LONG_WINDOW] for it in django)
    Browser(django[0]).get(LONG_WINDOW, hits + 1)

    # Each session goes on in the other site, unless it has ended.
    for user, other in zip(users, django[::-1] + express[::-1]):
        for browser in user.result():
            replace(browser, application=other).get("look", browser.visits)

    # Clearing the cache ends all sessions, so it has a cut of its own.
    with partitioned(east, west):
        for it in django:
            Browser(it).get("clear", 0)

    for it in django + express:
        faults += [f"{it.name}: {failure}" for failure in it.failures]
        # Express saves a session while it responds, and only logs a failure of that.
        if "Error" in it.log.read_text():
            faults.append(f"{it.log} has an error")
    if faults:
        sys.exit("\n".join(["FAILED", *faults]))
    print(f"both sites have the same {len(keys)} keys, and all {hits} hits are counted")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="path of dynamokv")
    parser.add_argument("--seconds", type=float, default=60, help="length of the cut")
    parser.add_argument(
        "--folder", type=Path, help="that of an earlier run, with its libraries"
    )
    args = parser.parse_args()

    # The network of the test reaches no registry.
    if not args.folder:
        with work_folder() as folder:
            install_python(folder)
            install_node(folder, "two_sites_express.js")
            subprocess.run([sys.executable, *sys.argv, "--folder", folder], check=True)
        return

    isolate()
    options = "--replicas 4 --redis-listen 0.0.0.0:6379"
    with site(args.program, ZONES, options) as nodes, ExitStack() as stack:
        check(nodes, Launcher(stack, args.program, args.folder), args.seconds)


if __name__ == "__main__":
    main()
