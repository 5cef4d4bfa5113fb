#!/usr/bin/env python3
"""Backs up three nodes under load while one is killed, and restores that into one node and into five
with other partitions. The exports of all three clusters must agree."""

from __future__ import annotations

import argparse
import base64
import json
import random
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.processes import Cluster, await_that, cluster, running

KEYSPACES = {
    "default": "",
    "sessions": "--ttl-max 1h --last-writer",
    "locks": "--kind linearizable",
}


def fill(old: Cluster) -> None:
    for name, settings in KEYSPACES.items():
        old.run(f"keyspace create {name} {settings}")
        rows = [{"key": f"k{n}", "value": f"{name} {n} " * 20} for n in range(1_000)]
        old.run(f"import -k {name}", "\n".join(map(json.dumps, rows)).encode())
    rows = [{"key": "room", "sort": f"{n:04}", "value": "hello"} for n in range(500)]
    binary = base64.b64encode(random.Random(1).randbytes(200_000)).decode()
    rows.append({"key_base64": "/wA=", "value_base64": binary})
    old.run("import", "\n".join(map(json.dumps, rows)).encode())
    for line in [
        "put cart tea --content-type text/plain",
        "put cart milk --blind --ttl 1h",
        "delete k1",
        "delete room --sort 0001",
        "put -k sessions k1 renewed",
        "put -k locks printer ada --if-absent --ttl 1h",
        "increment -k locks visits 7",
        "delete -k locks k1",
    ]:
        old.run(line)


def back_up(old: Cluster, place: Path) -> None:
    old.run("keyspace create load")
    load = old.command("bench a -k load --records 500 --rate 200 --duration 600")
    create = old.command(f"backup create --to {place} --rate 0.5")
    log = place.with_name("backup.log")
    with (
        running(load, place.with_name("load.log")) as loading,
        running(create, log) as backup,
    ):
        await_that("a shard is done", lambda: any(place.glob("*/progress-01.json")))
        old.nodes[0].kill()
        assert backup.wait() == 0, log.read_text()
        assert loading.poll() is None, "the load has ended"
    [made] = old.json(f"backup list --from {place}")["backups"]
    assert made["absent"] == ["n1"], made


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--engine", default="log", help="of the five nodes")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as work:
        folder = Path(work)
        with cluster(args.program, folder / "old", 3) as old:
            fill(old)
            before = {name: old.run(f"export -k {name}") for name in KEYSPACES}
            version = old.json("get -k locks printer")["version"]
            back_up(old, folder / "backups")
            for name, export in before.items():
                assert old.run(f"export -k {name}") == export, name
        for size, options in [(1, "log"), (5, f"{args.engine} --partitions 1024")]:
            data = folder / f"new{size}"
            with cluster(args.program, data, size, f"--engine {options}") as new:
                new.run(f"backup restore --from {folder / 'backups'} --yes")
                for name, export in before.items():
                    assert new.run(f"export -k {name}") == export, (size, name)
                assert new.json("get -k locks printer")["version"] > version
    records = sum(export.count(b"\n") for export in before.values())
    print(f"the three exports agree on {records} records")


if __name__ == "__main__":
    main()
