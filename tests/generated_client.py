#!/usr/bin/env python3
"""Generates a client from the `/openapi.json` of a real node, and uses it as an application would.

Usage: generated_client.py PATH-OF-DYNAMOKV, with a Python that has `openapi-python-client`.
"""

from __future__ import annotations

import importlib
import io
import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

PACKAGE = "generated"
START_SECONDS = 60


@contextmanager
def node(program: str, folder: Path) -> Iterator[tuple[str, str]]:
    """Runs a node. Yields the addresses of its gRPC port and its HTTP port."""
    log, any_port = folder / "log", "127.0.0.1:0"
    command = [program, "serve", "--single", "--data-dir", str(folder / "data")]
    command += ["--engine", "log", "--listen", any_port, "--http-listen", any_port]
    with log.open("w") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        deadline = time.monotonic() + START_SECONDS
        pattern = r"listening.*?(127\.0\.0\.1:\d+).*\n"
        while len(addresses := re.findall(pattern, log.read_text())) < 2:
            if process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"the node has not started:\n{log.read_text()}")
            time.sleep(0.05)
        yield addresses[0], addresses[1]
    finally:
        process.kill()
        process.wait()


class Api:
    """The generated client. It has no types here, since it exists only while this test runs."""

    def __init__(self, address: str, folder: Path) -> None:
        command = [sys.executable, "-m", "openapi_python_client", "generate"]
        command += ["--url", f"http://{address}/openapi.json", "--fail-on-warning"]
        command += ["--meta", "none", "--output-path", str(folder / PACKAGE)]
        # The generator formats with the Ruff that it has installed.
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        subprocess.run(command, check=True, env={**os.environ, "PATH": path})
        sys.path.insert(0, str(folder))
        self.models: Any = importlib.import_module(f"{PACKAGE}.models")
        self.types: Any = importlib.import_module(f"{PACKAGE}.types")
        self.client = importlib.import_module(PACKAGE).Client(
            f"http://{address}", raise_on_unexpected_status=True
        )

    def call(self, operation: str, *path: str, **options: object) -> Any:
        module = importlib.import_module(f"{PACKAGE}.api.keys.{operation}")
        return module.sync_detailed(*path, client=self.client, **options)

    def put(self, keyspace: str, key: str, value: bytes, **options: object) -> Any:
        body = self.types.File(io.BytesIO(value))
        return self.call("put_key", keyspace, key, body=body, **options)

    def batch(self, keyspace: str, op: str, *operations: dict[str, object]) -> Any:
        models = self.models
        listed = [models.Operation(models.Op(op), **fields) for fields in operations]
        return self.call("batch", keyspace, body=models.Batch(listed)).parsed


def values_and_siblings(api: Api) -> None:
    at = ("default", "a/b c%2F")
    assert api.call("get_key", *at).parsed.status == 404
    assert api.put(*at, b"\xff\x00").status_code == 204
    assert api.call("get_key", *at).parsed.payload.read() == b"\xff\x00"
    api.put(*at, b"milk")
    siblings = api.call("get_key", *at).parsed
    assert "milk" in [value.text for value in siblings.values]
    api.put(*at, b"merged", dynamokv_context=siblings.context)
    context = api.call("head_key", *at).headers["dynamokv-context"]
    assert api.call("delete_key", *at).parsed.reason == "context_required"
    assert api.call("delete_key", *at, dynamokv_context=context).status_code == 204
    assert api.call("head_key", *at).status_code == 404


def conditions(api: Api) -> None:
    at = ("locks", "printer")
    assert api.put(*at, b"alice", if_match="*").parsed.present_version == 0
    etag = api.put(*at, b"alice", if_none_match="*").headers["etag"]
    assert api.put(*at, b"bob", if_none_match="*").headers["etag"] == etag
    assert api.call("get_key", *at, if_none_match=f"W/{etag}").status_code == 304
    assert api.put(*at, b"bob", if_match=f"W/{etag}").status_code == 412

    def race(tags: str) -> list[int]:
        with ThreadPoolExecutor(8) as pool:
            puts = [pool.submit(api.put, *at, b"bob", if_match=tags) for _ in range(8)]
        return sorted(put.result().status_code for put in puts)

    assert race(f'"5", {etag}') == [204] + [412] * 7
    assert race("*") == [204] * 8
    assert api.call("delete_key", *at, if_match="*").status_code == 204
    assert api.put("default", "a", b"", if_match="*").parsed.reason == "keyspace_kind"


def batches_and_pages(api: Api) -> None:
    keys = [f"row-{number}" for number in range(100)]
    written = api.batch("rows", "put", *({"key": key, "text": key} for key in keys))
    assert written.failed == 0
    read = api.batch("rows", "get", *({"key": key} for key in keys))
    assert [result.values[0].text for result in read.results] == keys

    page = api.call("list_keys", "rows", limit=30).parsed
    listed = page.keys
    while page.next_:
        page = api.call("list_keys", "rows", limit=30, after=page.next_).parsed
        listed += page.keys
    assert sorted(listed) == sorted(keys)

    first: dict[str, object] = {"key": keys[0], "context": read.results[0].context}
    deleted = api.batch("rows", "delete", first, {"key": keys[1]})
    assert [result.status for result in deleted.results] == [204, 428]
    assert deleted.results[1].problem.reason == "context_required"


def items(api: Api) -> None:
    sorts = [f"2026-12-18T10:0{minute}" for minute in range(5)]
    for sort in sorts:
        api.put("chat", "room:42", sort.encode(), sort=sort)
    page = api.call("range_", "chat", "room:42", reverse=True).parsed
    assert [item.values[0].text for item in page.items] == sorts[::-1]


def wrong_port(address: str) -> None:
    try:
        urllib.request.urlopen(f"http://{address}/openapi.json")
    except HTTPError as refusal:
        assert b"serves gRPC" in refusal.read()
    else:
        raise AssertionError("the gRPC port has served HTTP/1")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    program = sys.argv[1]
    os.environ["no_proxy"] = "127.0.0.1"
    with (
        tempfile.TemporaryDirectory() as folder,
        node(program, Path(folder)) as (grpc, http),
    ):
        api = Api(http, Path(folder))
        create = ["keyspace", "create", "locks", "--kind", "linearizable"]
        subprocess.run([program, *create, "--node", grpc], check=True)
        for check in (values_and_siblings, conditions, batches_and_pages, items):
            check(api)
        wrong_port(grpc)
    print("The generated client works.")


if __name__ == "__main__":
    main()
