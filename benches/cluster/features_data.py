"""The rows of features.py that work on much data: CRDTs, listings, ranges and bulk transfers.

Each public function is a group, and yields the rows that its system has.
"""

import json
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from typing import NamedTuple

from features_meter import Row, Rows, Step
from features_requests import member
from features_systems import (
    OTHER,
    SIBLINGS,
    SMALL,
    DynamoKV,
    Etcd,
    Kvrocks,
    Resp,
    System,
    expect,
    names,
    parts,
    python_items,
)
from stores import run

FEW = 1_000


def _expect_count(things: Iterable[object], count: int) -> None:
    expect(len(list(things)), count)


def _counter(system: Resp) -> Rows:
    if isinstance(system, DynamoKV):
        counter = system.client().counter
        yield Row("counter: add", lambda i: counter(f"n{i % 20}").add())
        yield Row("counter: get", lambda i: counter(f"n{i % 20}").get())
    else:
        yield Row("counter: add", lambda i: system.write(("INCR", f"n{i % 20}")))
        yield Row("counter: get", lambda i: system.get(f"n{i % 20}"))


class _RedisSet(NamedTuple):
    """A set of a peer, with the methods of the Python client's."""

    system: Resp
    key: str

    def add(self, *members: str) -> object:
        return self.system.write(("SADD", self.key, *members))

    def remove(self, *members: str) -> object:
        return self.system.write(("SREM", self.key, *members))

    def contains(self, name: str) -> object:
        return self.system.redis.sismember(self.key, name)

    def size(self) -> object:
        return self.system.redis.scard(self.key)

    def members(self) -> list[bytes]:
        return list(self.system.redis.smembers(self.key))


def _set(system: Resp, size: int) -> Rows:
    key = f"set{size}"
    members = names("m", size)
    crdt = (
        system.client().set(key)
        if isinstance(system, DynamoKV)
        else _RedisSet(system, key)
    )
    fill = cache(lambda: [crdt.add(*part) for part in parts(members, 1_000)])

    def shrink() -> None:
        fill()
        for part in parts(members[:-10], 1_000):
            crdt.remove(*part)

    yield Row(f"set: fill with {size:,}", lambda _: fill(), size, runs="until idle")
    yield Row(
        f"set: contains, {size:,} members",
        lambda i: crdt.contains(member(size, i)),
        before=fill,
    )
    yield Row(
        f"set: size, {size:,} members", lambda _: expect(crdt.size(), size), before=fill
    )
    yield Row(
        f"set: read all {size:,}",
        lambda _: _expect_count(crdt.members(), size),
        size,
        fill,
    )
    yield Row(
        f"set: add and remove, {size:,} members",
        lambda i: (crdt.add(f"a{i}"), crdt.remove(f"a{i}")),
        2,
        fill,
    )
    if size > 10:
        yield Row(
            f"set: read the 10 that are left of {size:,}",
            lambda _: _expect_count(crdt.members(), 10),
            before=shrink,
        )


def _map(system: Resp, size: int) -> Rows:
    key = f"map{size}"
    pick = partial(member, size)
    port = system.database(SIBLINGS)

    # By the Redis port, since the Python client sets one field a call.
    @cache
    def fill() -> None:
        for part in parts(names("m", size), 1_000):
            port.write(("HSET", key, *(word for name in part for word in (name, name))))

    write: Callable[[str, str], object] = lambda name, value: port.write(
        ("HSET", key, name, value)
    )
    read: Callable[[str], object] = partial(port.redis.hget, key)
    if isinstance(system, DynamoKV):
        crdt = system.client(f"redis-db-{SIBLINGS}").map(key)
        write = crdt.set
        read = crdt.get

    yield Row(
        f"map: set, {size:,} fields", lambda i: write(pick(i), str(i)), before=fill
    )
    yield Row(f"map: get, {size:,} fields", lambda i: read(pick(i)), before=fill)


def crdts(system: System) -> Rows:
    """Counters, sets and maps, by the Python client"""
    assert isinstance(system, Resp)
    yield from _counter(system)
    for size in (10, system.site.many):
        yield from _set(system, size)
        yield from _map(system, size)


def _scan(system: System, prefix: str, count: int) -> Step:
    if isinstance(system, Etcd):
        return lambda _: system.range(prefix, keys_only=True)
    assert isinstance(system, Resp)
    return lambda _: _expect_count(
        set(system.redis.scan_iter(f"{prefix}*", 1_000)), count
    )


def _listings(system: System, prefix: str, count: int) -> Rows:
    system.put_all(names(prefix, count))
    yield Row(f"SCAN all of {count:,}", _scan(system, prefix, count))
    yield Row(
        f"SCAN for a prefix with 10 of {count:,}", _scan(system, f"{prefix}00001", 10)
    )

    # Kvrocks returns the count of its last `DBSIZE SCAN`.
    if isinstance(system, Resp) and not isinstance(system, Kvrocks):
        yield Row(f"DBSIZE of {count:,}", lambda _: system.redis.dbsize())


def listings(system: System) -> Rows:
    """Listings and counts of keys"""
    # Kvrocks and etcd have one database, so only the prefixes keep the keys apart there.
    other = system.database(OTHER)
    many = system.site.many
    yield from _listings(other, "few", FEW)
    yield from _listings(system, "many", many)
    yield Row(
        f"SCAN all of {FEW:,}, beside another database of {many:,}",
        _scan(other, "few", FEW),
    )

    def delete() -> None:
        keys = names("many", many)
        if isinstance(system, Etcd):
            system.delete_range(keys[0], keys[-FEW])
        elif isinstance(system, Resp):
            for part in parts(keys[:-FEW], 1_000):
                system.write(("DEL", *part))

    yield Row(
        f"SCAN the {FEW:,} that are left of {many:,}",
        _scan(system, "many", FEW),
        before=delete,
    )


class _Items(NamedTuple):
    """Sorted items, whose first ones can be read or deleted."""

    read: Callable[[int], object]
    delete: Callable[[int], object]


def _filled_items(system: System, key: str, size: int) -> _Items:
    """Stores items: in etcd as keys with a prefix, and in the other peers as a sorted set."""
    sorts = names("", size)
    if isinstance(system, DynamoKV):
        client = system.client()
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(partial(python_items, client, key), parts(sorts, 256)))
        return _Items(
            lambda count: _expect_count(client.range(key, limit=count), count),
            lambda count: expect(client.delete_range(key, stop=sorts[count]), count),
        )

    if isinstance(system, Etcd):
        system.put_all(key + sort for sort in sorts)
        return _Items(
            partial(system.range, key),
            lambda count: system.delete_range(key, key + sorts[count]),
        )

    assert isinstance(system, Resp)
    for part in parts(sorts, 1_000):
        system.write(
            ("ZADD", key, *(word for sort in part for word in (sort, sort + SMALL)))
        )
    return _Items(
        lambda count: _expect_count(system.redis.zrange(key, 0, count - 1), count),
        lambda count: system.write(("ZREMRANGEBYSCORE", key, 0, count - 1)),
    )


def _ranges(system: System, size: int) -> Rows:
    items = _filled_items(system, f"room{size}/", size)
    most = size - size // 100
    yield Row(f"first 10 of {size:,} items", lambda _: items.read(10))
    yield Row(f"all of {size:,} items", lambda _: items.read(size), size)
    yield Row(
        f"delete a range of {most:,} items",
        lambda _: items.delete(most),
        most,
        runs="until idle",
        is_needed=True,
    )
    yield Row(f"first 10 items after {most:,} deleted ones", lambda _: items.read(10))


def ranges(system: System) -> Rows:
    """Ranges of sorted items, by the Python client"""
    for size in (FEW, system.site.many):
        yield from _ranges(system, size)


class _Transfers(NamedTuple):
    """The steps that move keys into a store and out of it."""

    load: Step
    export: Step
    backup: Step | None
    restore: Step


def _own_transfers(system: DynamoKV, keys: Sequence[str], keyspace: str) -> _Transfers:
    folder = system.site.folder
    file = folder / f"{keyspace}.jsonl"
    backup = folder / f"{keyspace}.backup"
    file.write_text(
        "".join(json.dumps({"id": key, "value": SMALL}) + "\n" for key in keys)
    )

    def tool(line: str) -> Step:
        return lambda _: system.tool(*line.split())

    return _Transfers(
        tool(f"import -k {keyspace} {file} --key id --value value"),
        tool(f"export -k {keyspace} --to {folder / keyspace}"),
        tool(f"backup create --keyspaces {keyspace} --to {backup}"),
        tool(
            f"backup restore --from {backup} --keyspaces {keyspace}={keyspace}-2 --yes"
        ),
    )


def _peer_transfers(system: System, prefix: str, keys: Sequence[str]) -> _Transfers:
    """A peer cannot restore while it runs, so it imports again."""
    backup = system.site.folder / "backup"
    if isinstance(system, Etcd):
        return _Transfers(
            lambda _: system.put_all(keys),
            lambda _: system.range(prefix),
            lambda _: system.tool("snapshot", "save", backup),
            lambda _: system.put_all(keys),
        )

    assert isinstance(system, Resp)
    commands = "".join(
        f"*3\r\n$3\r\nSET\r\n${len(key)}\r\n{key}\r\n${len(SMALL)}\r\n{SMALL}\r\n"
        for key in keys
    )

    def load(_: int) -> None:
        run("redis-cli", "-p", system.ports[0], "--pipe", given=commands)
        # This write waits for a replica, which then has the earlier ones too.
        system.put("loaded", "1")

    def export(_: int) -> None:
        for part in parts(system.redis.scan_iter(f"{prefix}*", 1_000), 1_000):
            system.get_all(part)

    if isinstance(system, Kvrocks):
        return _Transfers(load, export, None, load)
    return _Transfers(load, export, lambda _: system.tool("--rdb", backup), load)


def _transfer_rows(steps: _Transfers, count: int, title: str) -> Rows:
    row = partial(Row, operations=count, runs="until idle")
    yield row(f"import{title}", steps.load, is_needed=True)
    yield row(f"export{title}", steps.export)
    if steps.backup:
        yield row(f"backup{title}", steps.backup, is_needed=True)
    yield row(f"restore{title} (peers import)", steps.restore, is_needed=True)


def _large_transfers(system: System, keyspace: str) -> Rows:
    keys = names("k", system.site.many)
    if isinstance(system, DynamoKV):
        steps = _own_transfers(system, keys, keyspace)
    else:
        steps = _peer_transfers(system, "k", keys)
    return _transfer_rows(steps, len(keys), f", {keyspace}")


def _small_transfers(system: System, stored: int) -> Rows:
    keys = names("s", FEW)
    if isinstance(system, DynamoKV):
        system.tool("keyspace", "create", "small")
        steps = _own_transfers(system, keys, "small")
    else:
        # A peer's backup would have all keys.
        steps = _peer_transfers(system, "s", keys)._replace(backup=None)
    return _transfer_rows(steps, FEW, f" of {FEW:,} beside {stored:,} keys")


def _idle(system: System, title: str, before: Callable[[], None]) -> Row:
    """An operation is a second."""
    seconds = 1 if system.site.is_trial else 5
    return Row(f"idle, {title}", lambda _: time.sleep(seconds), seconds, before, "once")


def bulk(system: System) -> Rows:
    """Imports, exports, backups, a restart and an idle second"""
    yield _idle(system, "empty", lambda: time.sleep(3))
    for keyspace in ("default", "linearizable"):
        yield from _large_transfers(system, keyspace)

    # DynamoKV now has the keys in four keyspaces, and a peer has them once.
    stored = 4 * system.site.many
    if not isinstance(system, DynamoKV):
        for prefix in "abc":
            system.put_all(names(prefix, system.site.many))
    yield _idle(system, f"{stored:,} keys", lambda: system.settle(20))
    yield from _small_transfers(system, stored)

    kill = cache(system.kill_last)
    yield Row(
        f"start after a kill, {stored:,} keys",
        lambda _: system.start_last(kill()),
        before=kill,
        runs="until idle",
    )
