#!/usr/bin/env python3
"""Makes, restores and prunes backups on a real S3 server, `rclone serve s3`, behind a proxy that
throttles, fails and drops some requests."""

from __future__ import annotations

import argparse
import os
import random
import socket
import subprocess
import tempfile
import threading
from collections import Counter
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import ClassVar

from processes import Cluster, await_that, cluster, free_address, running

PLACE = "s3://bucket/backups"
FAULTS = {2: (503, "SlowDown"), 9: (500, "InternalError"), 16: (0, "dropped")}


class Proxy(BaseHTTPRequestHandler):
    upstream: ClassVar[str] = ""
    seen: ClassVar[Counter[str]] = Counter()

    def relay(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        self.seen["all"] += 1
        self.seen["further pages"] += "continuation-token" in self.path
        status, code = FAULTS.get(self.seen["all"] % 40, (200, "passed"))
        self.seen[code] += 1
        if status == 0:
            return
        answer = f"<Error><Code>{code}</Code></Error>".encode()
        headers: list[tuple[str, str]] = []
        if status == 200:
            server = HTTPConnection(self.upstream)
            server.request(self.command, self.path, body, dict(self.headers))
            got = server.getresponse()
            status, answer, headers = got.status, got.read(), got.getheaders()
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in {"content-length", "transfer-encoding"}:
                self.send_header(name, value)
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    do_GET = do_PUT = do_POST = do_DELETE = relay


def listens(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(address.split(":")[1]))) == 0


def refusal(node: Cluster, place: str, **variables: str) -> str:
    command, env = node.command(f"backup create --to {place}"), os.environ | variables
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and place in done.stderr, done
    return done.stderr


def check(node: Cluster, stored: Path) -> None:
    node.run("import", b"".join(b'{"key":"%d","value":"v"}\n' % n for n in range(500)))
    node.run("put large", random.Random(1).randbytes(4 << 20))
    full = node.json(f"backup create --to {PLACE}")
    node.run("delete 7")
    later = node.json(f"backup create --to {PLACE}")
    assert later["base"] == full["name"] and later["keys"] == 500, later
    node.run(f"backup verify --from {PLACE}/{full['name']}")
    node.run(f"backup restore --from {PLACE} --keyspaces default=copy --yes")
    copy, original = node.run("export -k copy"), node.run("export")
    assert sorted(copy.splitlines()) == sorted(original.splitlines())

    last = node.json(f"backup create --to {PLACE} --full")
    node.run(f"backup prune --from {PLACE} --keep 1")
    assert node.json(f"backup list --from {PLACE}")["backups"] == [last]
    assert {file.parent.name for file in stored.glob("*/*")} == {last["name"]}
    assert len(list(stored.glob("0-foreign-*"))) == 1_100

    assert "Signature" in refusal(node, PLACE, AWS_SECRET_ACCESS_KEY="wrong")
    assert "NoSuchBucket" in refusal(node, "s3://missing/backups")
    expected = ["further pages", *(code for _, code in FAULTS.values())]
    assert all(Proxy.seen[what] for what in expected), Proxy.seen


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    program = parser.parse_args().program
    Proxy.upstream = free_address()
    proxy = ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{proxy.server_port}"
    os.environ["AWS_ACCESS_KEY_ID"] = "backup-id"
    os.environ["AWS_SECRET_ACCESS_KEY"] = "backup-secret"
    with tempfile.TemporaryDirectory() as work:
        folder = Path(work)
        stored = folder / "s3/bucket/backups"
        stored.mkdir(parents=True)
        # The backups are on the second page of the listing.
        for number in range(1_100):
            (stored / f"0-foreign-{number}").touch()
        keys = "backup-id,backup-secret"
        serve = f"rclone serve s3 --addr {Proxy.upstream} --auth-key {keys}"
        server = [*serve.split(), str(folder / "s3")]
        with (
            running(server, folder / "s3.log"),
            cluster(program, folder / "node", 1) as node,
        ):
            await_that("the S3 server listens", lambda: listens(Proxy.upstream))
            check(node, stored)
    print(f"backups on S3: passed, with {dict(Proxy.seen)}")


if __name__ == "__main__":
    main()
