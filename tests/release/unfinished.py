"""Clusters that stop in the middle of their work, for `make_data.py --unfinished`.

Each has three members, and a test in `crates/cli/tests/migration.rs`.
"""

from __future__ import annotations

import shutil
import subprocess
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from harness.processes import Cluster, Place, await_that, cluster

OPTIONS = "--partitions 8 --gossip-interval-ms 100"
# Nodes dial their saved peers when a test opens the folders. No test gets these ports.
PLACES = [Place(f"127.0.0.1:{port}") for port in (1, 2, 3)]
NEWCOMER = Place("127.0.0.1:4", options="--transfer-mib-per-second 1")

KEYS = [f"key-{number}" for number in range(16)]
# With values of this size, the transfer to the newcomer takes seconds.
LARGE_BYTES = 384 * 1024


@dataclass
class Operator:
    """Gives commands to a cluster, and notes what it must hold."""

    nodes: Cluster
    options: str
    values: dict[str, str] = field(default_factory=dict)
    """The values, by the arguments of `get`."""
    tokens: dict[str, str] = field(default_factory=dict)
    """The secrets of the access tokens, by their names."""

    def put(self, key: str, value: str) -> None:
        self.nodes.run(f"put {key} --file -", value.encode())
        self.values[key] = value

    def create_token(self, name: str) -> None:
        secret = self.nodes.run(f"token create {name} --role read --expires 3650d")
        self.tokens[name] = secret.decode().strip()

    def attempt(self, line: str) -> bool:
        """Returns whether the command has succeeded."""
        done = subprocess.run(
            self.nodes.command(line), capture_output=True, check=False
        )
        return done.returncode == 0

    def await_keyspace(self, index: int, name: str, flag: str) -> None:
        """Waits until one node lists a keyspace with this field set."""
        line = f"keyspace list --node {self.nodes.addresses[index]}"

        def is_set() -> bool:
            keyspaces = self.nodes.json(line)["keyspaces"]
            return any(found[flag] for found in keyspaces if found["name"] == name)

        await_that(f"{name} is {flag}", is_set)

    def fill(self) -> None:
        # A new cluster refuses this until it has turned its switches on.
        create = "keyspace create locks --kind linearizable"
        await_that(create, lambda: self.attempt(create))
        await_that("locks is created", lambda: self.attempt("put -k locks held first"))
        self.put("-k locks held", "second")

        for key in KEYS:
            self.put(key, f"value of {key}")

        self.nodes.run("keyspace create sessions --ttl 60s")
        self.nodes.run("keyspace create dropped --keys-max 1000")
        self.nodes.run("put -k dropped old value --quorum 3")
        self.create_token("shop")
        self.create_token("leaked")

        def is_known(node: str) -> bool:
            tokens = self.nodes.json(f"token list --node {node}")["tokens"]
            return len(tokens) == len(self.tokens)

        for index, node in enumerate(self.nodes.addresses):
            self.await_keyspace(index, "dropped", "keys_max")
            await_that(f"{node} has the tokens", partial(is_known, node))


def differing_records(operator: Operator) -> None:
    """Only n1 knows that a TTL is removed, a keyspace dropped, and two tokens changed."""
    operator.nodes.stop(1)
    operator.nodes.stop(2)

    operator.nodes.run("keyspace set sessions --keys-max 1000")
    operator.nodes.run("token revoke leaked")
    operator.create_token("late")
    operator.attempt("keyspace drop dropped --yes")
    operator.await_keyspace(0, "dropped", "dropped")


def drop(operator: Operator) -> None:
    """A drop waits for n3, which still has the keys."""
    operator.nodes.stop(2)
    operator.attempt("keyspace drop dropped --yes")
    operator.await_keyspace(1, "dropped", "dropped")


def creation(operator: Operator) -> None:
    """The creation of a linearizable keyspace waits for n3."""
    operator.nodes.stop(2)
    operator.attempt("keyspace create leases --kind linearizable")
    operator.await_keyspace(1, "leases", "pending")


def join(operator: Operator) -> None:
    """n4 has received a part of its data, and one write came during the transfer."""
    nodes = operator.nodes
    for key in KEYS:
        operator.put(key, key.ljust(LARGE_BYTES, "."))

    def is_midway() -> bool:
        return any(
            node["objects"] and node["partitions_complete"] < node["partitions"]
            for node in nodes.json("transfers")["nodes"]
        )

    nodes.add(NEWCOMER, f"--seed {nodes.addresses[0]} {operator.options}")
    await_that("n4 receives data", is_midway)
    operator.put(KEYS[0], "written during the join")

    assert is_midway()
    nodes.stop(3)


def lost_member(operator: Operator) -> None:
    """n3 is gone with its disk."""
    operator.nodes.stop(2)
    shutil.rmtree(operator.nodes.folder / "n3")


STATES = {
    "records": differing_records,
    "drop": drop,
    "creation": creation,
    "join": join,
    "lost-member": lost_member,
}


def make(program: str, engine: str, folder: Path, state: str) -> dict[str, Any]:
    """Brings a cluster into a state, and kills it. Returns the content of `answers.json`."""
    options = f"--engine {engine} {OPTIONS}"
    with cluster(program, folder, 3, options, places=PLACES) as nodes:
        operator = Operator(nodes, options)
        operator.fill()
        STATES[state](operator)
    return {"values": operator.values, "tokens": operator.tokens}
