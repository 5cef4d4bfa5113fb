#!/usr/bin/env python3
"""Generates a client from the `/openapi.json` of a real node, and uses it as an application would.

Usage: generated_client.py PATH-OF-DYNAMOKV, with a Python that has `openapi-python-client`.
"""

from __future__ import annotations

import importlib
import io
import os
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.processes import cluster, free_address

PACKAGE = "generated"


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

    def call(
        self, operation: str, *path: str, tag: object = "keys", **options: object
    ) -> Any:
        module = importlib.import_module(f"{PACKAGE}.api.{tag}.{operation}")
        return module.sync_detailed(*path, client=self.client, **options)

    def put(self, keyspace: str, key: str, value: bytes, **options: object) -> Any:
        body = self.types.File(io.BytesIO(value))
        return self.call("put_key", keyspace, key, body=body, **options)

    def batch(self, keyspace: str, op: str, *operations: Mapping[str, object]) -> Any:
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


def replacing(api: Api) -> None:
    at = ("default", "cart")
    for value in (b"milk", b"eggs"):
        api.put(*at, value)
    assert api.put(*at, b"tea", replace=True).status_code == 204
    assert api.call("get_key", *at).parsed.payload.read() == b"tea"
    put = {"key": "cart", "text": "rice", "replace": True}
    assert api.batch("default", "put", put).failed == 0
    assert api.call("get_key", *at).parsed.payload.read() == b"rice"
    for _ in range(2):
        assert api.call("delete_key", *at, replace=True).status_code == 204
        assert api.call("head_key", *at).status_code == 404


def expiry(api: Api) -> None:
    at, hour_ms = ("sessions", "ada"), 3_600_000

    def read() -> tuple[bytes, int]:
        found = api.call("get_key", *at)
        return found.content, int(found.headers.get("dynamokv-expires-ms", 0))

    assert api.call("touch_key", *at, ttl_ms=hour_ms).parsed.reason == "not_found"
    assert api.put(*at, b"guest", keep_ttl=True).parsed.reason == "not_found"
    api.put(*at, b"guest", ttl_ms=hour_ms)
    _, first = read()
    assert api.put(*at, b"admin", keep_ttl=True).status_code == 204
    assert read() == (b"admin", first)
    assert api.call("touch_key", *at, ttl_ms=3 * hour_ms).status_code == 204
    value, renewed = read()
    assert value == b"admin" and renewed > first + hour_ms

    api.batch("sessions", "put", {"key": "ada", "text": "owner", "keep_ttl": True})
    assert read() == (b"owner", renewed)
    touched = api.batch(
        "sessions", "touch", {"key": "ada", "ttl_ms": 0}, {"key": "bob", "ttl_ms": 0}
    )
    assert [result.status for result in touched.results] == [204, 404]
    assert read() == (b"owner", 0)


def conditions(api: Api) -> None:
    at = ("locks", "printer")
    assert api.put(*at, b"alice", if_match="*").parsed.present_version == 0
    etag = api.put(*at, b"alice", if_none_match="*").headers["etag"]
    assert api.put(*at, b"bob", if_none_match="*").headers["etag"] == etag
    assert api.call("get_key", *at, if_none_match=f"W/{etag}").status_code == 304
    assert api.put(*at, b"bob", if_match='W/"1"').status_code == 412

    def race(tags: str) -> list[int]:
        with ThreadPoolExecutor(8) as pool:
            puts = [pool.submit(api.put, *at, b"bob", if_match=tags) for _ in range(8)]
        return sorted(put.result().status_code for put in puts)

    assert race(f'"5", {etag}') == [204] + [412] * 7
    assert race("*") == [204] * 8
    assert api.call("delete_key", *at, if_match="*").status_code == 204
    assert api.put("default", "a", b"", if_match="*").parsed.reason == "keyspace_kind"


def counters(api: Api) -> None:
    def post(**options: object) -> Any:
        return api.call("post_key", "locks", "stock", **options).parsed

    assert post(increment=5) == 5
    assert post(increment=-2, min_=0, idempotency_key="sale") == 3
    assert post(increment=-2, min_=0, idempotency_key="sale", age_ms=500) == 3
    assert post(increment=-4, min_=0).reason == "out_of_bounds"
    settled = post(settle=True, idempotency_key="sale")
    assert (settled.applied, settled.value) == (True, 3)
    assert post(settle=True, idempotency_key="late", age_ms=0).applied is False
    assert post(increment=1, idempotency_key="late").reason == "settled"

    added = api.batch("locks", "increment", {"key": "stock"}, {"key": "stock", "by": 6})
    assert [result.value for result in added.results] == [4, 10]
    asked = api.batch("locks", "settle", {"key": "stock", "idempotency_key": "sale"})
    assert asked.results[0].applied is True
    api.put("locks", "stock", b"many")
    assert post(increment=1).reason == "not_a_number"


def batches_and_pages(api: Api) -> None:
    keys = [f"row-{number}" for number in range(100)]
    written = api.batch("rows", "put", *({"key": key, "text": key} for key in keys))
    assert written.failed == 0
    read = api.batch("rows", "get", *({"key": key} for key in keys))
    assert [result.values[0].text for result in read.results] == keys

    page = api.call("list_keys", "rows", limit=30).parsed
    listed = page.keys
    while page.cursor:
        page = api.call("list_keys", "rows", limit=30, cursor=page.cursor).parsed
        listed += page.keys
    assert sorted(listed) == sorted(keys)

    first = {"key": keys[0], "context": read.results[0].context}
    deleted = api.batch("rows", "delete", first, {"key": keys[1]})
    assert [result.status for result in deleted.results] == [204, 428]
    assert deleted.results[1].problem.reason == "context_required"


def items(api: Api) -> None:
    at = ("chat", "room:42")
    sorts = [f"2026-12-18 10:0{minute}+01:00 %41" for minute in range(5)]
    for sort in sorts:
        api.put(*at, sort.encode(), sort=sort)

    def read(**options: object) -> list[str]:
        page = api.call("range_", *at, limit=2, **options).parsed
        assert all(item.values[0].text == item.sort_text for item in page.items)
        rest = read(**{**options, "cursor": page.cursor}) if page.cursor else []
        return [item.sort_text for item in page.items] + rest

    def delete(**options: object) -> int:
        done = api.call("delete_range", *at, **options).parsed
        rest = delete(**{**options, "cursor": done.cursor}) if done.cursor else 0
        return int(done.deleted) + rest

    assert read() == sorts
    assert read(reverse=True) == sorts[::-1]
    assert read(from_=sorts[1], to=sorts[4]) == sorts[1:4]
    assert api.call("list_partition_keys", "chat").parsed.keys_text == ["room:42"]
    assert delete(to=sorts[2]) == 2
    assert read() == sorts[2:]
    assert delete() == 3
    assert api.call("list_partition_keys", "chat").parsed.keys == []


def crdts(api: Api) -> None:
    def call(operation: str, *key: str, **options: object) -> Any:
        return api.call(operation, "shop", *key, tag="crdts", **options).parsed

    assert call("add_to_counter", "likes", add=2**63 - 1).number == str(2**63 - 1)
    assert call("add_to_field", "cart", field="milk", add=2).number == "2"
    assert call("get_counter", "cart").reason == "wrong_type"

    assert call("add_members", "tags", member=["", "a+b", "c d"]).count == 3
    first = call("get_members", "tags", limit=2)
    rest = call("get_members", "tags", cursor=first.cursor)
    assert [found.name for found in first.elements + rest.elements] == [
        "",
        "a+b",
        "c d",
    ]
    assert call("remove_members", "tags", member=[]).status == 400
    assert call("remove_members", "tags", all_=True).count == 3

    request = api.models.CrdtRequest(op=api.models.CrdtOp.TYPES, key="cart")
    assert call("crdt_request", body=request).types == ["map"]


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
    http = free_address()
    os.environ["no_proxy"] = "127.0.0.1"
    with (
        tempfile.TemporaryDirectory() as folder,
        cluster(sys.argv[1], Path(folder), 1, http=[http]) as node,
    ):
        api = Api(http, Path(folder))
        node.run("keyspace create locks --kind linearizable")
        node.run("keyspace create sessions --kind last-writer")
        for name in ("rows", "chat", "shop"):
            assert (
                api.call("create_keyspace", name, tag="keyspaces").parsed.keyspace
                == name
            )
        of_one_key = (values_and_siblings, replacing, expiry, conditions, counters)
        for check in (*of_one_key, batches_and_pages, items, crdts):
            check(api)
        wrong_port(node.addresses[0])
    print("The generated client works.")


if __name__ == "__main__":
    main()
