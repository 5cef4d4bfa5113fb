#!/usr/bin/env python3
"""Runs a Django application through a gateway while one of five nodes after the other is killed.

No session may be lost, the rate limit must count exactly, and the lock never has two holders.
No request is repeated. With --address nothing is killed."""

from __future__ import annotations

import random
import secrets
import sys
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from itertools import pairwise
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from common import HERE, install_python, parser
from harness.processes import (
    PATIENCE_S,
    Cluster,
    cluster,
    printed,
    running,
    work_folder,
)

USERS = 12
LIMIT = 50
ANSWERS = (200, 409, 429)


@dataclass
class Reply:
    path: str
    status: int  # 0 without an answer
    body: str
    seconds: float

    @property
    def is_unknown(self) -> bool:
        return self.status not in ANSWERS and "NOTAPPLIED" not in self.body


class User:
    """A browser that keeps its cookie, and all replies."""

    def __init__(self, site: str) -> None:
        self.site, self.cookie = site, ""
        self.replies: list[Reply] = []

    def ask(self, method: str, path: str) -> Reply:
        start = time.monotonic()
        try:
            with closing(HTTPConnection(self.site, timeout=PATIENCE_S)) as connection:
                connection.request(method, f"/{path}", headers={"Cookie": self.cookie})
                response = connection.getresponse()
                status, body = response.status, response.read().decode()
                self.cookie = response.getheader("Set-Cookie", self.cookie).split(";")[
                    0
                ]
        except (OSError, HTTPException) as error:
            status, body = 0, repr(error)
        reply = Reply(path, status, body, time.monotonic() - start)
        self.replies.append(reply)
        return reply

    def browse(self, run: str, stop: threading.Event) -> None:
        # All users order the same offers, each until it is refused.
        offer = 0
        while not stop.is_set():
            self.ask("POST", "visit")
            while self.ask("POST", f"order/{run}-{offer}/{LIMIT}").status == 429:
                offer += 1
            if random.random() < 0.2:
                self.ask("POST", "receipt")
        self.ask("POST", "visit")


def disturb(nodes: Cluster, end: float) -> int:
    """Returns the number of kills."""
    kills = 0
    while time.monotonic() < end:
        time.sleep(random.uniform(1, 4))
        index = kills % len(nodes.nodes)
        print(time.strftime("%T", time.gmtime()), f"n{index + 1} killed", flush=True)
        with nodes.killed(index):
            time.sleep(random.uniform(0.1, 8))
        kills += 1
    return kills


def judge_sessions(users: list[User]) -> list[str]:
    """Each visit counts one more than the last, and at most the unknown ones between them."""
    faults, acknowledged, counted = [], 0, 0
    for number, user in enumerate(users):
        last = unknown = 0
        for reply in (each for each in user.replies if each.path == "visit"):
            unknown += reply.is_unknown
            if reply.status == 200:
                if not last < int(reply.body) <= last + 1 + unknown:
                    faults.append(
                        f"user {number}: visit {reply.body} after visit {last}"
                    )
                last, unknown = int(reply.body), 0
                acknowledged += 1
        if user.replies[-1].status != 200:
            faults.append(f"user {number}: no session at the end")
        counted += last
    print(f"sessions: {acknowledged} visits acknowledged, {counted} counted")
    return faults


def judge_limit(replies: list[Reply], reader: User) -> list[str]:
    """Each offer counts all its orders, and allows exactly LIMIT; unknown ones may count."""
    offers = defaultdict[str, list[Reply]](list)
    for reply in replies:
        if reply.path.startswith("order"):
            offers[reply.path].append(reply)
    faults, totals = [], Counter[str]()
    for path, orders in offers.items():
        allowed = sum(each.status == 200 for each in orders)
        refused = sum(each.status == 429 for each in orders)
        unknown = sum(each.is_unknown for each in orders)
        read = reader.ask("GET", path)
        counted = int(read.body) if read.status == 200 else -1
        sums = {
            "allowed": allowed,
            "refused": refused,
            "unknown": unknown,
            "counted": counted,
        }
        totals.update(sums)
        is_early = refused > 0 and allowed + unknown < LIMIT
        if (
            is_early
            or allowed > LIMIT
            or not 0 <= counted - allowed - refused <= unknown
        ):
            faults.append(f"{path}: {sums}")
    shown = ", ".join(f"{count} {name}" for name, count in totals.items())
    print(f"limit: {len(offers)} offers of {LIMIT} orders; {shown}")
    return faults if totals["refused"] else [*faults, "no order was refused"]


def judge_lock(printer: Path) -> list[str]:
    lines = printer.read_text().splitlines()
    holds = sorted(tuple(map(int, line.split())) for line in lines)
    twice = [f"two holders: {a} and {b}" for a, b in pairwise(holds) if b[0] < a[1]]
    print(f"lock: held {len(holds)} times, {len(twice)} times by two")
    return twice if len(holds) > 1 else ["the lock did not change hands"]


def report(replies: list[Reply], kills: int) -> None:
    failed = Counter(
        f"{each.path.split('/')[0]}: {each.status} {' '.join(each.body.split())}"
        for each in replies
        if each.status not in ANSWERS
    )
    print(f"{kills} kills, {len(replies)} requests, {failed.total()} failed")
    for error, count in failed.most_common():
        print(f"{count:>9} {error}")
    busy = sum(each.status == 409 for each in replies)
    print(f"{busy} receipts gave up after waiting 1 s for the lock")
    for view in ("visit", "order", "receipt"):
        took = (each.seconds for each in replies if each.path.startswith(view))
        print(f"longest {view}: {max(took, default=0):.2f} s")


def start_site(stack: ExitStack, python: str, folder: Path, address: str) -> str:
    """Returns the address of the application, which runs in two processes."""
    log, printer = folder / "site.log", folder / "printer"
    printer.touch()
    command = ["env", f"REDIS_URL=redis://{address}", f"PRINTER={printer}"]
    command += ["DJANGO_SETTINGS_MODULE=shop_settings", python, "-B", "-m", "gunicorn"]
    command += ["--chdir", str(HERE), "--bind", "127.0.0.1:0", "--no-control-socket"]
    command += ["--workers", "2", "--threads", str(USERS)]
    command += ["django.core.wsgi:get_wsgi_application()"]
    site = stack.enter_context(running(command, log))
    # SIGKILL would leave its workers behind.
    stack.callback(site.wait)
    stack.callback(site.terminate)
    return printed(r"Listening at: http://(\S+) ", log)


def main() -> None:
    arguments = parser(__doc__)
    arguments.add_argument("--seconds", type=float, default=300)
    args = arguments.parse_args()
    with work_folder() as folder, ExitStack() as stack:
        python, nodes, address = install_python(folder), None, args.address
        if args.program:
            nodes = stack.enter_context(cluster(args.program, folder / "cluster", 5))
            log = nodes.start_gateway("--redis-listen 127.0.0.1:0")
            address = printed(r"Redis on (\S+)\n", log)
        site = start_site(stack, python, folder, address)
        users = [User(site) for _ in range(USERS)]
        run, stop, kills = secrets.token_hex(4), threading.Event(), 0
        with ThreadPoolExecutor(USERS) as pool:
            browsing = [pool.submit(user.browse, run, stop) for user in users]
            try:
                if nodes:
                    kills = disturb(nodes, time.monotonic() + args.seconds)
                else:
                    time.sleep(args.seconds)
            finally:
                stop.set()
        for each in browsing:
            each.result()
        replies = [reply for user in users for reply in user.replies]
        report(replies, kills)
        faults = judge_sessions(users) + judge_limit(replies, User(site))
        faults += judge_lock(folder / "printer")
        if faults:
            sys.exit("\n".join(["FAILED", *faults]))
    print("no session was lost, the limit is exact, and the lock was never held twice")


if __name__ == "__main__":
    main()
