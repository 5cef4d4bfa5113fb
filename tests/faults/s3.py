#!/usr/bin/env python3
"""Makes, restores and prunes backups on a real S3 server, `rclone serve s3`, behind proxies that
imitate the rules and the outages of other stores.

Each command has both keys and an endpoint on loopback, so none asks a metadata address. The choice
among the sources of credentials has unit tests."""

from __future__ import annotations

import argparse
import base64
import hashlib
import json
import os
import random
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.processes import (
    PATIENCE_S,
    Cluster,
    await_that,
    cluster,
    free_address,
    running,
)
from s3_proxy import OUTAGE_S, Fault, Proxy, Refusal, Request, Rule, Verdict

KEY_ID = "backup-id"
SECRET = "backup-secret"
SLOW_DOWN = Refusal(503, "SlowDown")
ROWS = b"".join(b'{"key":"%d","value":"v"}\n' % n for n in range(500))


@dataclass
class Setup:
    node: Cluster
    folder: Path
    upstream: str


class Place:
    """A path in the bucket, behind a proxy of its own."""

    def __init__(
        self,
        setup: Setup,
        name: str,
        rule: Rule = lambda _: None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.node = setup.node
        self.url = f"s3://bucket/{name}"
        self.stored = setup.folder / "s3/bucket" / name
        self.proxy = Proxy(setup.upstream, rule, tls)

    def backup(
        self, line: str, code: int = 0, **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command of `dynamokv backup` on this place, and checks its exit code."""
        flag = "--to" if line.startswith("create") else "--from"
        defaults = {
            "AWS_ENDPOINT_URL": self.proxy.url,
            "AWS_ACCESS_KEY_ID": KEY_ID,
            "AWS_SECRET_ACCESS_KEY": SECRET,
        }
        done = subprocess.run(
            self.node.command(f"backup {line} {flag} {self.url}"),
            env=os.environ | defaults | variables,
            capture_output=True,
            text=True,
            check=False,
            timeout=PATIENCE_S,
        )
        assert done.returncode == code, done
        assert code == 0 or self.url in done.stderr, done
        return done

    def json(self, line: str) -> Any:
        return json.loads(self.backup(f"{line} --output json").stdout)

    def create(self, code: int = 0, **variables: str) -> str:
        """Backs up a keyspace that no check changes. Returns the warnings and errors."""
        line = "create --full --keyspaces steady --rate 0"
        return self.backup(line, code, **variables).stderr

    def folders(self) -> set[str]:
        return {file.parent.name for file in self.stored.glob("*/*")}


def listens(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(address.split(":")[1]))) == 0


def check_round_trip(setup: Setup) -> None:
    faults: dict[int, Verdict] = {
        2: SLOW_DOWN,
        9: Refusal(500, "InternalError"),
        16: Fault.CLOSE,
        23: Fault.CUT,
        30: Refusal(400, "RequestTimeout"),
    }
    place = Place(
        setup, "backups", lambda request: faults.get(len(request.server.paths) % 40)
    )
    node = setup.node

    node.run("import", ROWS)
    node.run("put large", random.Random(1).randbytes(4 << 20))
    full = place.json("create")
    node.run("delete 7")
    later = place.json("create")
    assert later["base"] == full["name"] and later["keys"] == 500, later

    Place(setup, f"backups/{full['name']}", place.proxy.rule).backup("verify")
    place.backup("restore --keyspaces default=copy --yes")
    copy = node.run("export -k copy")
    assert sorted(copy.splitlines()) == sorted(node.run("export").splitlines())

    last = place.json("create --full")
    place.backup("prune --keep 1")
    assert place.json("list")["backups"] == [last]
    assert place.folders() == {last["name"]}
    assert len(list(place.stored.glob("0-foreign-*"))) == 1_100

    assert any("continuation-token" in path for path in place.proxy.paths)
    assert set(faults.values()) <= set(place.proxy.verdicts)


def check_object_lock(setup: Setup) -> None:
    def rule(request: Request) -> Verdict:
        digest = base64.b64encode(hashlib.sha256(request.body).digest()).decode()
        if (
            request.command == "PUT"
            and request.headers["x-amz-checksum-sha256"] != digest
        ):
            return Refusal(400, "InvalidRequest")
        return None

    place = Place(setup, "locked", rule)
    place.create()
    place.backup("verify")


def check_store_without_checksums(setup: Setup) -> None:
    refusal = Refusal(400, "InvalidArgument")

    def rule(request: Request) -> Verdict:
        return refusal if "x-amz-checksum-sha256" in request.headers else None

    place = Place(setup, "no-checksums", rule)
    place.create()
    place.backup("verify")
    assert place.proxy.verdicts.count(refusal) == 1


def check_keys_that_may_not_delete(setup: Setup) -> None:
    def rule(request: Request) -> Verdict:
        deletes = request.command in {"DELETE", "POST"}
        return Refusal(403, "AccessDenied") if deletes else None

    place = Place(setup, "no-delete", rule)
    for _ in range(2):
        assert "warning" in place.create()

    assert "AccessDenied" in place.backup("prune --keep 1", 1).stderr
    assert len(place.folders()) == 2
    for name in place.folders():
        place.backup(f"verify --backup {name}")

    # Keys that may delete also remove what `create` has left.
    Place(setup, "no-delete").backup("prune --keep 1")
    assert len(place.folders()) == 1


def check_store_without_bulk_delete(setup: Setup) -> None:
    def rule(request: Request) -> Verdict:
        return Refusal(501, "NotImplemented") if request.command == "POST" else None

    place = Place(setup, "no-bulk", rule)
    for _ in range(2):
        place.create()
    assert not list(place.stored.glob("*/progress-*"))

    place.backup("prune --keep 1")
    assert len(place.folders()) == 1


def check_archived_manifest(setup: Setup) -> None:
    refusal = Refusal(403, "InvalidObjectState")
    place = Place(setup, "archived")
    place.create()
    (name,) = place.folders()

    place.proxy.rule = lambda request: refusal if "manifest" in request.path else None
    assert refusal.code in place.backup(f"verify --backup {name}", 1).stderr
    requests = zip(place.proxy.paths, place.proxy.verdicts, strict=True)
    refused = [path for path, verdict in requests if verdict]
    assert len(refused) == len(set(refused)), "a refused request was repeated"


def check_own_authority(setup: Setup) -> None:
    def issue(name: str, options: str = "") -> Path:
        line = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
            f"-subj /CN={name} -keyout {name}.key -out {name}.pem {options}"
        )
        subprocess.run(line.split(), cwd=setup.folder, capture_output=True, check=True)
        return setup.folder / f"{name}.pem"

    other = issue("other")
    bundle = setup.folder / "bundle.pem"
    bundle.write_text(other.read_text() + issue("ca").read_text())
    certificate = issue(
        "store",
        "-CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 "
        "-addext basicConstraints=CA:FALSE",
    )
    key = certificate.with_suffix(".key")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)

    place = Place(setup, "tls", tls=tls)
    place.create(AWS_CA_BUNDLE=str(bundle))
    place.backup("verify", SSL_CERT_FILE=str(bundle))

    untrusted = place.create(1, AWS_CA_BUNDLE=str(other))
    assert "AWS_CA_BUNDLE" in untrusted and "gave up" not in untrusted, untrusted
    for wrong in [key, setup.folder / "missing.pem"]:
        assert "AWS_CA_BUNDLE" in place.create(2, AWS_CA_BUNDLE=str(wrong))


def check_mistakes(setup: Setup) -> None:
    place = Place(setup, "mistakes")
    assert "Signature" in place.create(1, AWS_SECRET_ACCESS_KEY="wrong")
    assert "line break" in place.create(2, AWS_ACCESS_KEY_ID=f"{KEY_ID}\n")
    for end in [" ", "x"]:
        assert "AWS_ENDPOINT_URL" in place.create(
            2, AWS_ENDPOINT_URL=place.proxy.url + end
        )

    # A command that took this for an outage would exceed PATIENCE_S.
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        endpoint = f"http://127.0.0.1:{closed.getsockname()[1]}"
        assert endpoint in place.create(1, AWS_ENDPOINT_URL=endpoint)

    place.url = "s3://missing/backups"
    assert "NoSuchBucket" in place.create(1)
    place.url = "s3://<bucket>/backups"
    assert "not a valid bucket name" in place.create(2)


def outage(verdict: Verdict, trigger: str) -> Rule:
    """Gives the verdict for OUTAGE_S, from the first request whose line has `trigger`."""
    end: float | None = None

    def rule(request: Request) -> Verdict:
        nonlocal end
        if end is None and trigger in request.requestline:
            end = time.monotonic() + OUTAGE_S
        return verdict if end is not None and time.monotonic() < end else None

    return rule


def check_outage_of_backup(setup: Setup, name: str, rule: Rule, expected: str) -> None:
    place = Place(setup, name, rule)
    warnings = place.create()
    assert f"warning: {place.url}" in warnings and expected in warnings, warnings
    place.backup("verify")


def check_outage_of_restore(setup: Setup) -> None:
    place = Place(setup, "cut")
    place.create()

    place.proxy.rule = outage(Fault.CUT, ".zst")
    done = place.backup("restore --keyspaces steady=back --yes")
    assert "trying again" in done.stderr, done
    back = setup.node.run("export -k back")
    assert sorted(back.splitlines()) == sorted(
        setup.node.run("export -k steady").splitlines()
    )


def check(setup: Setup) -> None:
    setup.node.run("keyspace create steady")
    setup.node.run("import -k steady", ROWS)

    outages = [
        ("busy-at-first", outage(SLOW_DOWN, "GET"), "SlowDown"),
        ("busy", outage(SLOW_DOWN, ".zst"), "SlowDown"),
        ("dropping-at-first", outage(Fault.RESET, "GET"), "reset"),
        ("dropping", outage(Fault.RESET, "DELETE"), "reset"),
        ("down", outage(Fault.STOP_LISTENING, "PUT"), "refused"),
        ("hanging", outage(Fault.HANG, "PUT"), "still waiting"),
    ]
    # All outages share one minute, in which the other checks run.
    with ThreadPoolExecutor(len(outages) + 1) as pool:
        waiting = [pool.submit(check_outage_of_backup, setup, *row) for row in outages]
        waiting.append(pool.submit(check_outage_of_restore, setup))

        # It backs up all keyspaces, and so has a node of its own.
        with cluster(setup.node.program, setup.folder / "round-trip", 1) as node:
            check_round_trip(replace(setup, node=node))

        check_object_lock(setup)
        check_store_without_checksums(setup)
        check_keys_that_may_not_delete(setup)
        check_store_without_bulk_delete(setup)
        check_archived_manifest(setup)
        check_own_authority(setup)
        check_mistakes(setup)

        for future in waiting:
            future.result()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    program = parser.parse_args().program

    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            del os.environ[name]

    with tempfile.TemporaryDirectory() as work:
        folder = Path(work)
        stored = folder / "s3/bucket/backups"
        stored.mkdir(parents=True)
        # The backups are on the second page of the listing.
        for number in range(1_100):
            (stored / f"0-foreign-{number}").touch()

        upstream = free_address()
        serve = f"rclone serve s3 --addr {upstream} --auth-key {KEY_ID},{SECRET}"
        server = [*serve.split(), str(folder / "s3")]
        with (
            running(server, folder / "s3.log"),
            cluster(program, folder / "node", 1) as node,
        ):
            await_that("the S3 server listens", lambda: listens(upstream))
            check(Setup(node, folder, upstream))
    print("backups on S3: passed")


if __name__ == "__main__":
    main()
