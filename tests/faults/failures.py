#!/usr/bin/env python3
"""Checks each cell of the table in docs/guides/failures.md on five nodes, with the Python client.

Each call is made on each side of each fault, for each number of replicas that a key can have there.
It must succeed where its cell says so, and fail everywhere else.
"""

import argparse
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from itertools import count, product
from pathlib import Path
from typing import TypeVar

import dynamokv as kv

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.network import Site, isolate, partitioned, site
from harness.processes import PATIENCE_S, await_that

Side = frozenset[int]
Handle = TypeVar("Handle", kv.Counter, kv.Set, kv.Map)

PAGE = Path(__file__).resolve().parents[2] / "docs/guides/failures.md"
HEADING = "## Which calls keep working"
ZONES = ["a", "a", "b", "b", "c"]
# A key has one replica in each zone.
PLACEMENTS = [frozenset(replicas) for replicas in product((0, 1), (2, 3), (4,))]
CHANGE = "During a change"
# In that change, a node on the smaller side leaves, and the other node of its zone takes its keys.
LEAVER = 0
SUCCESSOR = 1
# These keep the change at its transfers until the network is cut.
SLOW_TRANSFERS = "--transfer-mib-per-second 1"
BALLAST_MIB = 60
# The groups of nodes that reach each other. All other nodes are killed.
FAULTS = {
    "One node down": [Side({1, 2, 3, 4})],
    "Two nodes down": [Side({1, 3, 4})],
    "Network partition": [Side({0, 2}), Side({1, 3, 4})],
    "One zone down": [Side({2, 3, 4})],
    CHANGE: [Side({0, 2}), Side({1, 3, 4})],
}
BOTH_RINGS = "needs 2 old and 2 new"
REPLICAS_NEEDED = {
    "yes": 0,
    "needs 1 replica": 1,
    "needs 2 replicas": 2,
    BOTH_RINGS: 2,
    "no": 4,
}
READ_QUORUM = 2
# A client tries until its timeout, so this is the duration of a call that is to fail.
FAILURE_TIMEOUT_S = 1.0
OLD = "1"
NEW = "2"


@dataclass
class Call:
    """`reads` has the values that a read must return of what was stored before the fault."""

    make: Callable[[kv.Client, str], object]
    keyspace: str = "default"
    has_value: bool = True
    sort: str | None = None
    reads: list[str] | None = None
    # Stores a counter, set or map before the fault, in place of a value.
    prepare: Callable[[kv.Client, str], object] | None = None


def get(client: kv.Client, key: str) -> kv.Entry:
    return client.get(key)


def put(client: kv.Client, key: str) -> kv.Written:
    return client.put(key, NEW)


def delete(client: kv.Client, key: str) -> kv.Written:
    return client.delete(key)


def update(client: kv.Client, key: str, allow_unread: bool = False) -> kv.Entry:
    return client.update(key, lambda _: NEW, allow_unread=allow_unread)


def read_range(client: kv.Client, key: str) -> kv.Entry:
    items = client.range(key)
    values = [value for item in items for value in item.values]
    return kv.Entry(values, "", 0, degraded=items.degraded)


def get_after_put(client: kv.Client, key: str) -> None:
    put(client, key)
    # A sloppy read may be answered before the last copy is stored.
    await_that(f"{key} has its new value", lambda: NEW in texts(client.get(key)))


def add_to_counter(client: kv.Client, key: str) -> None:
    client.counter(key).add(int(OLD))


def add_member(client: kv.Client, key: str) -> None:
    client.set(key).add(OLD)


def add_to_field(client: kv.Client, key: str) -> None:
    client.map(key).add(OLD, 1)


def of_counter(make: Callable[[kv.Counter], object], reads: object = None) -> Call:
    return of_handle(kv.Client.counter, add_to_counter, make, reads)


def of_set(make: Callable[[kv.Set], object], reads: object = None) -> Call:
    return of_handle(kv.Client.set, add_member, make, reads)


def of_map(make: Callable[[kv.Map], object], reads: object = None) -> Call:
    return of_handle(kv.Client.map, add_to_field, make, reads)


def of_handle(
    handle_of: Callable[[kv.Client, str], Handle],
    prepare: Callable[[kv.Client, str], object],
    make: Callable[[Handle], object],
    reads: object,
) -> Call:
    """Returns a call whose result is an entry, so that it is checked as a `get` is."""

    def as_entry(client: kv.Client, key: str) -> kv.Entry:
        handle = handle_of(client, key)
        value = kv.Value(repr(make(handle)).encode())
        return kv.Entry([value], "", 0, degraded=handle.degraded)

    expected = None if reads is None else [repr(reads)]
    return Call(as_entry, reads=expected, prepare=prepare)


def texts(entry: kv.Entry) -> list[str]:
    return [value.text for value in entry.values]


CALLS = {
    "put": Call(put),
    "get": Call(get, reads=[OLD]),
    "range": Call(read_range, sort="item", reads=[OLD]),
    "get of a missing key": Call(get, has_value=False, reads=[]),
    "get after a put on the same side": Call(get_after_put),
    "update": Call(update),
    "update with allow_unread": Call(lambda client, key: update(client, key, True)),
    "delete": Call(delete),
    "delete of a missing key": Call(delete, has_value=False),
    "delete_range": Call(lambda client, key: client.delete_range(key), sort="item"),
    "touch": Call(lambda client, key: client.touch(key, 3600), "latest"),
    "put with keep_ttl": Call(lambda client, key: client.put(key, NEW, keep_ttl=True)),
    "counter add": of_counter(lambda counter: counter.add(1)),
    "counter get": of_counter(lambda counter: counter.get(), int(OLD)),
    "counter delete": of_counter(lambda counter: counter.delete()),
    "set add": of_set(lambda members: members.add(NEW)),
    "set contains": of_set(lambda members: members.contains(OLD), True),
    "set size": of_set(lambda members: members.size(), 1),
    "set remove": of_set(lambda members: members.remove(OLD)),
    "map add": of_map(lambda cart: cart.add(OLD, 1)),
    "map set of text": of_map(lambda cart: cart.set(NEW, "tea")),
    "map set of a number": of_map(lambda cart: cart.set(NEW, 2)),
    "map fields": of_map(lambda cart: list(cart.fields()), [kv.Field(OLD, number=1)]),
    "map delete": of_map(lambda cart: cart.delete()),
    "last-writer-wins put": Call(put, "latest"),
    "last-writer-wins delete": Call(delete, "latest"),
    "last-writer-wins get": Call(get, "latest", reads=[OLD]),
    # Not even this option lets it replace a value that it has not read.
    "last-writer-wins update": Call(
        lambda client, key: update(client, key, True), "latest"
    ),
    "strict get": Call(get, "strict", reads=[OLD]),
    "strict range": Call(read_range, "strict", sort="item", reads=[OLD]),
    "strict put": Call(put, "strict"),
    "linearizable get": Call(get, "exact", reads=[OLD]),
    "linearizable put": Call(put, "exact"),
    "increment": Call(lambda client, key: client.increment(key), "exact"),
    "keys": Call(lambda client, key: list(client.keys(key))),
}
KEYSPACES = {
    "latest": "--last-writer",
    "strict": "--strict",
    "ballast": "",
    "exact": "--kind linearizable",
}


@dataclass
class Check:
    """One call on one side, for a key that has so many `replicas` there."""

    name: str
    side: Side
    replicas: int
    key: str
    is_to_work: bool


def read_table() -> dict[str, dict[str, str]]:
    """Returns the cells by call and fault."""
    section = PAGE.read_text().split(HEADING)[1].split("\n## ")[0]
    lines = section.replace("`", "").splitlines()
    head, *rows = [
        line.strip("| ").split(" | ") for line in lines if line.startswith("| ")
    ]
    table = {
        name: dict(zip(head[1:], cells, strict=True))
        for names, *cells in rows
        for name in names.split(", ")
    }
    if unmatched := (set(table) ^ set(CALLS)) | (set(head[1:]) ^ set(FAULTS)):
        raise SystemExit(f"FAILED: only in the table, or only in the test: {unmatched}")
    return table


class Keys:
    """Finds unused keys by their replicas."""

    def __init__(self, nodes: Site) -> None:
        self._nodes = nodes
        self._numbers = count()
        self._unused: defaultdict[tuple[str, Side], list[str]] = defaultdict(list)

    def take(self, keyspace: str, replicas: Side) -> str:
        unused = self._unused[keyspace, replicas]
        while not unused:
            key = f"k{next(self._numbers)}"
            placement = self._nodes.owners(keyspace, key)
            assert placement in PLACEMENTS, f"{key} has the replicas {placement}"
            self._unused[keyspace, placement].append(key)
        return unused.pop()


def after(fault: str, placement: Side) -> Side:
    """Returns the replicas of a key in the next ring."""
    return placement - {LEAVER} | {SUCCESSOR} if fault == CHANGE else placement


def checks_of_cell(name: str, fault: str, cell: str, keys: Keys) -> list[Check]:
    checks = []
    for side in FAULTS[fault]:
        cases = {
            (len(placement & side), len(after(fault, placement) & side)): placement
            for placement in PLACEMENTS
        }
        for (old, new), placement in cases.items():
            key = keys.take(CALLS[name].keyspace, placement)
            counted = min(old, new) if cell == BOTH_RINGS else old
            checks.append(Check(name, side, old, key, counted >= REPLICAS_NEEDED[cell]))

    if cell != "yes" and all(check.is_to_work for check in checks):
        raise SystemExit(f"FAILED: {name}, {fault}: works for every key; write yes")
    return checks


def store(client: kv.Client, check: Check) -> None:
    """Gives each replica a copy of the key, and no stand-in."""
    call = CALLS[check.name]
    client = client.with_options(keyspace=call.keyspace, timeout=PATIENCE_S)
    if call.keyspace != "exact":
        client = client.with_options(w=3, strict=True)
    if call.prepare:
        call.prepare(client, check.key)
    elif call.has_value:
        client.put(check.key, OLD, sort=call.sort)


def expect_success(client: kv.Client, check: Check) -> str | None:
    call = CALLS[check.name]
    try:
        result = call.make(client, check.key)
    except kv.Error as error:
        return f"has failed: {error!r}"

    if call.reads is None:
        return None
    assert isinstance(result, kv.Entry)
    if texts(result) != call.reads:
        return f"has read {texts(result)}"
    if check.replicas < READ_QUORUM:
        return None if result.degraded else "is not degraded"

    def is_full() -> bool:
        again = call.make(client, check.key)
        return isinstance(again, kv.Entry) and not again.degraded

    # A slow replica can make a single read degraded.
    await_that(f"{check} is not degraded", is_full)
    return None


def expect_failure(client: kv.Client, check: Check) -> str | None:
    """Only the answer of a node counts: on a slow machine, any call can run out of time."""
    timeout = FAILURE_TIMEOUT_S
    while True:
        try:
            CALLS[check.name].make(client.with_options(timeout=timeout), check.key)
            return "has succeeded"
        except kv.Error as error:
            if error.reason in ("unavailable", "unreadable", "unacknowledged"):
                return None
            if isinstance(error, kv.RefusedError) or timeout > PATIENCE_S / 4:
                return f"has failed for another reason, {error.reason}: {error!r}"
        timeout *= 2


def broken(nodes: Site, sides: list[Side]) -> AbstractContextManager[None]:
    if len(sides) > 1:
        return partitioned(*map(nodes.machines_of, sides))
    return nodes.killed([node for node in range(len(ZONES)) if node not in sides[0]])


@contextmanager
def leaving(nodes: Site) -> Iterator[None]:
    """Begins a leave. Cancels it afterwards, which fails unless it has been open all the time."""
    client = kv.Client(machine.http for machine in nodes.machines)
    client = client.with_options(keyspace="ballast", timeout=PATIENCE_S)
    for number in range(BALLAST_MIB * 8):
        client.put(f"b{number}", bytes(128 << 10))

    def is_copying(address: str) -> bool:
        change = nodes.cluster.json(f"ring --node {address}")["open"]
        return bool(change) and change["stage"] in ("double", "streamed")

    nodes.cluster.run(f"leave n{LEAVER + 1} --yes")
    await_that("data moves", lambda: all(map(is_copying, nodes.cluster.addresses)))
    yield
    nodes.cluster.run(f"cancel --yes --node {nodes.machines[SUCCESSOR].grpc}")


def run_column(nodes: Site, fault: str, checks: list[Check]) -> list[str]:
    """Returns what differs from the table."""
    sides = FAULTS[fault]
    clients = {
        side: kv.Client(machine.http for machine in nodes.machines_of(side))
        for side in sides
    }

    def is_noticed() -> bool:
        return all(nodes.live_for(node) == side for side in sides for node in side)

    def run(check: Check) -> str | None:
        client = clients[check.side].with_options(keyspace=CALLS[check.name].keyspace)
        return (expect_success if check.is_to_work else expect_failure)(client, check)

    nodes.await_health()
    for check in checks:
        store(clients[check.side], check)

    change = leaving(nodes) if fault == CHANGE else nullcontext()
    with change, broken(nodes, sides), ThreadPoolExecutor(8) as threads:
        await_that(f"all nodes have noticed {fault}", is_noticed)
        findings = list(threads.map(run, checks))

    return [
        f"{fault}: {check.name} with {check.replicas} replicas in {len(check.side)} nodes {finding}"
        for check, finding in zip(checks, findings)
        if finding
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the program `dynamokv`")
    options = parser.parse_args()
    table = read_table()
    isolate()

    findings = []
    with site(options.program, ZONES, SLOW_TRANSFERS) as nodes:
        for keyspace, settings in KEYSPACES.items():
            nodes.cluster.run(f"keyspace create {keyspace} {settings}")

        keys = Keys(nodes)
        columns: defaultdict[str, list[Check]] = defaultdict(list)
        for name, fault in product(table, FAULTS):
            columns[fault] += checks_of_cell(name, fault, table[name][fault], keys)

        for fault, checks in columns.items():
            began = time.monotonic()
            findings += run_column(nodes, fault, checks)
            print(f"{fault}: {len(checks)} calls ({time.monotonic() - began:.0f} s)")

    if findings:
        raise SystemExit("\n".join(f"FAILED: {finding}" for finding in findings))
    print("passed")


if __name__ == "__main__":
    main()
