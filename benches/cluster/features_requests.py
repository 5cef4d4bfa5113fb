"""The rows of features.py for strings and collections on the Redis port, and for batches.

Each public function is a group, and yields the rows that its system has.
"""

import random
import socket
from collections.abc import Callable, Sequence
from functools import cache, partial

from features_meter import Row, Rows
from features_systems import (
    SIBLINGS,
    SMALL,
    DynamoKV,
    Resp,
    System,
    Words,
    expect,
    names,
    parts,
    python_gets,
    python_puts,
)

VALUES = {"100 B": 100, "64 KiB": 64 << 10, "1 MiB": 1 << 20}
# The sizes of a value, by what they add to the name of a row.
SMALL_AND_LARGE = {"": SMALL, ", 64 KiB": random.randbytes(32 << 10).hex()}
BATCHES = (10, 100)
RATE_LIMIT = (
    "local n = redis.call('INCR', KEYS[1]) redis.call('EXPIRE', KEYS[1], 600) return n"
)


def keys_for(length: int) -> list[str]:
    """Returns the keys that get values of a length."""
    return names(f"{length}:", 200 if length == len(SMALL) else 20)


def put_and_get(
    titles: tuple[str, str],
    length: int,
    put: Callable[[str, bytes], object],
    get: Callable[[str], object],
) -> Rows:
    """Yields a row that overwrites keys, and one that reads them."""
    value = random.randbytes(length)
    keys = keys_for(length)
    fill = cache(lambda: [put(key, value) for key in keys])

    yield Row(titles[0], lambda i: put(keys[i % len(keys)], value), before=fill)
    yield Row(titles[1], lambda i: get(keys[i % len(keys)]), before=fill)


def set_and_get(system: System, size: str) -> Rows:
    length = len(SMALL_AND_LARGE[size])
    return put_and_get((f"SET{size}", f"GET{size}"), length, system.put, system.get)


def _new_key(system: System, size: str, value: str) -> Row:
    return Row(
        f"SET of a new key{size}", lambda i: system.put(f"new{len(value)}:{i}", value)
    )


def _session(system: Resp, size: str, value: str) -> Row:
    keys = keys_for(len(value))
    return Row(
        f"SET XX EX{size}",
        lambda i: system.write(("SET", keys[i % len(keys)], value, "XX", "EX", 600)),
        before=lambda: [system.put(key, value) for key in keys],
    )


def _expire(system: Resp, size: str) -> Row:
    return Row(
        f"EXPIRE, {size}",
        lambda i: system.write(("EXPIRE", size, 600 + i)),
        before=lambda: system.put(size, random.randbytes(VALUES[size])),
    )


def _counters(system: Resp) -> Rows:
    def increment(i: int) -> object:
        return system.write(("INCR", f"n{i % 20}"))

    def transact(i: int) -> object:
        key = f"n{i % 20}"
        return system.write(("MULTI",), ("INCR", key), ("EXPIRE", key, 600), ("EXEC",))

    create = cache(lambda: list(map(increment, range(20))))
    digest = system.redis.script_load(RATE_LIMIT)
    yield Row("INCR", increment, before=create)
    yield Row("MULTI INCR EXPIRE", transact, before=create)
    yield Row(
        "EVALSHA of a rate limit",
        lambda i: system.write(("EVALSHA", digest, 1, f"n{i % 20}")),
        before=create,
    )


def _connect(system: Resp) -> Row:
    def step(_: int) -> None:
        with socket.create_connection(
            ("127.0.0.1", int(system.ports[0]))
        ) as connection:
            connection.sendall(b"*2\r\n$3\r\nGET\r\n$3\r\none\r\n")
            expect(connection.recv(99), b"$1\r\n1\r\n")

    return Row("connect and GET", step, before=lambda: system.put("one", "1"))


def single(system: System) -> Rows:
    """One request at a time, on the Redis port"""
    for size, length in VALUES.items():
        yield from put_and_get(
            (f"SET, {size}", f"GET, {size}"), length, system.put, system.get
        )
    for size, value in SMALL_AND_LARGE.items():
        yield _new_key(system, size, value)
    yield Row("GET of a missing key", lambda i: system.get(f"none{i}"))

    if isinstance(system, Resp):
        for size, value in SMALL_AND_LARGE.items():
            yield _session(system, size, value)
        yield from _counters(system)
        yield _expire(system, "100 B")
        yield _expire(system, "1 MiB")
        yield _connect(system)


def _batch(keys: Sequence[str], size: int, i: int) -> Sequence[str]:
    first = i * size % len(keys)
    return keys[first : first + size]


def mget(system: System, keys: Sequence[str], size: int) -> Row:
    return Row(f"MGET of {size}", lambda i: system.get_all(_batch(keys, size, i)), size)


def _mset(system: System, keys: Sequence[str], size: int) -> Rows:
    some = partial(_batch, keys, size)
    yield Row(f"MSET of {size}", lambda i: system.put_all(some(i)), size)
    yield Row(
        f"MSET of {size} new keys",
        lambda i: system.put_all(f"{size}:{i}{key}" for key in some(i)),
        size,
    )


def _pipelined_get(system: Resp, keys: Sequence[str], size: int) -> Row:
    def step(i: int) -> object:
        return system.read(*(("GET", key) for key in _batch(keys, size, i)))

    return Row(f"pipeline of {size} GET", step, size)


def _pipelines(system: Resp, keys: Sequence[str], size: int) -> Rows:
    some = partial(_batch, keys, size)

    def sets(prefix: str, i: int) -> object:
        return system.write(*(("SET", prefix + key, SMALL) for key in some(i)))

    def mixed(i: int) -> object:
        numbered = enumerate(some(i))
        return system.write(
            *(("GET", key) if at % 10 else ("SET", key, SMALL) for at, key in numbered)
        )

    yield Row(f"pipeline of {size} SET", lambda i: sets("", i), size)
    yield Row(
        f"pipeline of {size} SET of new keys", lambda i: sets(f"p{size}:{i}", i), size
    )
    yield _pipelined_get(system, keys, size)
    yield Row(f"pipeline of {size * 9 // 10} GET and {size // 10} SET", mixed, size)


def _python_batches(
    system: System, keys: Sequence[str], size: int, keyspace: str
) -> Rows:
    puts: Callable[[Sequence[str]], object] = system.put_all
    gets: Callable[[Sequence[str]], object] = system.get_all
    if isinstance(system, DynamoKV):
        client = system.client(keyspace)
        puts = partial(python_puts, client)
        gets = partial(python_gets, client)

    some = partial(_batch, keys, size)
    fill = cache(lambda: list(map(puts, parts(keys, 100))))
    yield Row(
        f"Python batch of {size} puts, {keyspace}", lambda i: puts(some(i)), size, fill
    )
    yield Row(
        f"Python batch of {size} gets, {keyspace}", lambda i: gets(some(i)), size, fill
    )


def batches(system: System) -> Rows:
    """Batches and pipelines"""
    keys = names("k", 1_000)
    system.put_all(keys)
    snapshots = system.for_snapshots(keys)

    for size in BATCHES:
        yield from _mset(system, keys, size)
        yield mget(snapshots, keys, size)
        if isinstance(snapshots, Resp):
            yield from _pipelines(snapshots, keys, size)
        for keyspace in ("default", "last-writer"):
            yield from _python_batches(system, keys, size, keyspace)


def member(size: int, i: int) -> str:
    """Returns one of `names("m", size)`. A prime spreads consecutive numbers over all of them."""
    return f"m{i * 7_919 % size:06}"


def _collections(system: Resp, size: int) -> Rows:
    pick = partial(member, size)
    fields, members, ranks, items = (
        f"{kind}{size}" for kind in ("hash", "set", "zset", "list")
    )

    def filler(
        command: str, key: str, words: Callable[[str], Words]
    ) -> Callable[[], None]:
        def fill() -> None:
            for part in parts(names("m", size), 10_000):
                system.write(
                    (command, key, *(word for name in part for word in words(name)))
                )

        return cache(fill)

    fill = filler("HSET", fields, lambda name: (name, name))
    yield Row(
        f"HSET, {size:,} fields",
        lambda i: system.write(("HSET", fields, pick(i), f"{i:07}")),
        before=fill,
    )
    yield Row(
        f"HGET, {size:,} fields",
        lambda i: system.read(("HGET", fields, pick(i))),
        before=fill,
    )

    yield Row(
        f"SADD or SREM, {size:,} members",
        lambda i: system.write(("SREM" if i % 2 else "SADD", members, "one")),
        before=filler("SADD", members, lambda name: (name,)),
    )

    fill = filler("ZADD", ranks, lambda name: (int(name[1:]), name))
    yield Row(
        f"ZINCRBY, {size:,} members",
        lambda i: system.write(("ZINCRBY", ranks, 1_000, pick(i))),
        before=fill,
    )
    yield Row(
        f"ZREVRANGE of 10, {size:,} members",
        lambda _: system.read(("ZREVRANGE", ranks, 0, 9)),
        before=fill,
    )

    yield Row(
        f"RPUSH or LPOP, {size:,} items",
        lambda i: system.write(("LPOP", items) if i % 2 else ("RPUSH", items, pick(i))),
        before=filler("RPUSH", items, lambda name: (name,)),
    )


def collections(system: System) -> Rows:
    """Hashes, sets, sorted sets and lists"""
    assert isinstance(system, Resp)
    for size in (10, 1_000, system.site.many):
        yield from _collections(system, size)


def _hashes(system: Resp, size: int) -> Rows:
    fields = names("k", size)

    def write(i: int) -> object:
        pairs = (word for field in fields for word in (field, str(i)))
        return system.write(("HSET", f"h{size}:{i % 20}", *pairs))

    yield Row(f"HSET of {size} fields", write)
    yield Row(
        f"HGETALL of {size} fields",
        lambda i: system.read(("HGETALL", f"h{size}:{i % 20}")),
        before=lambda: list(map(write, range(20))),
    )


def flooded(system: Resp, requests: int, command: str, title: str) -> Row:
    """Returns a row in which 50 connections send a command, whose key `hot` exists."""
    verbs = " ".join(word for word in command.split() if word.isupper())
    return Row(
        f"{verbs}, {title}",
        lambda _: system.flood(requests, command),
        None,
        lambda: system.put("hot", SMALL),
    )


def siblings(system: System) -> Rows:
    """The Redis port on a keyspace with siblings"""
    assert isinstance(system, Resp)
    client = system.database(SIBLINGS)
    for size, value in SMALL_AND_LARGE.items():
        yield from set_and_get(client, size)
        yield _session(client, size, value)
    yield Row("INCR", lambda i: client.write(("INCR", f"n{i % 20}")))

    keys = names("k", 100)
    client.put_all(keys)
    for count in BATCHES:
        yield mget(client, keys, count)
        yield _pipelined_get(client, keys, count)
        yield from _hashes(client, count)

    for command in (f"SET hot {SMALL}", f"SET hot {SMALL} XX", "INCR number"):
        yield flooded(client, 1_000, command, "one key, 50 connections")
