"""The rows of features.py for the clients, the gateway and the command line.

Each public function is a group, and yields the rows that its system has.
"""

import asyncio
import json
import os
import subprocess
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import redis.asyncio
from features_meter import Row, Rows
from features_requests import (
    BATCHES,
    SMALL_AND_LARGE,
    VALUES,
    keys_for,
    mget,
    put_and_get,
    set_and_get,
)
from features_systems import (
    CLIENTS,
    SMALL,
    DynamoKV,
    Redis,
    Resp,
    System,
    expect,
    names,
    python_puts,
)
from page_parts import ROOT

AT_ONCE = 64
NODE_SCRIPT = Path(__file__).with_name("features_node.cjs")


def _python(
    system: System, titles: tuple[str, str], length: int, keyspace: str
) -> Rows:
    if isinstance(system, DynamoKV):
        client = system.client(keyspace)
        return put_and_get(titles, length, client.put, client.get)
    return put_and_get(titles, length, system.put, system.get)


def _asyncio(system: Resp) -> Rows:
    keys = keys_for(len(SMALL))[:AT_ONCE]
    fill: Callable[[], object]
    if isinstance(system, DynamoKV):
        client = system.async_client("linearizable")
        fill = partial(python_puts, system.client("linearizable"), keys)
    else:
        client = redis.asyncio.Redis(
            host="127.0.0.1", port=int(system.ports[0]), protocol=2
        )
        fill = partial(system.put_all, keys)

    async def together() -> None:
        await asyncio.gather(*map(client.get, keys))

    with closing(asyncio.new_event_loop()) as loop:
        yield Row(
            f"get, {AT_ONCE} at once by asyncio",
            lambda _: loop.run_until_complete(together()),
            AT_ONCE,
            fill,
        )
        loop.run_until_complete(client.aclose())


def python(system: System) -> Rows:
    """The Python client, beside redis-py"""
    cases = [(size, "default") for size in VALUES]
    for size, keyspace in [*cases, ("100 B", "last-writer"), ("100 B", "linearizable")]:
        titles = f"put, {size}, {keyspace}", f"get, {size}, {keyspace}"
        yield from _python(system, titles, VALUES[size], keyspace)
    if isinstance(system, Resp):
        yield from _asyncio(system)


def _start_node(system: Resp) -> subprocess.Popen[bytes]:
    if isinstance(system, DynamoKV):
        arguments = [",".join(system.http), str(CLIENTS / "typescript/dist/index.js")]
    else:
        arguments = [f"127.0.0.1:{system.ports[0]}"]

    modules = [
        os.environ.get("NODE_PATH", ""),
        str(ROOT / "tests/clients/redis/node_modules"),
    ]
    process = subprocess.Popen(
        ["node", str(NODE_SCRIPT), *arguments],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        bufsize=0,
        env=os.environ | {"NODE_PATH": os.pathsep.join(modules)},
    )
    system.site.stack.enter_context(process)
    system.site.stack.callback(process.kill)
    system.helpers.append(process)
    return process


def _typescript(node: subprocess.Popen[bytes], call: str, width: int, size: str) -> Row:
    length = len(SMALL_AND_LARGE[size])

    def calls(verb: str, at_once: int) -> None:
        assert node.stdin and node.stdout
        node.stdin.write(f"{verb} {AT_ONCE} {at_once} {length}\n".encode())
        expect(node.stdout.readline(), b"done\n")

    def warm_up() -> None:
        calls("put", AT_ONCE)
        # The compiler has warmed up by the time of the large values.
        for _ in range(1 if size else 40):
            calls(call, AT_ONCE)
        # A single call may take another path through the client than concurrent ones.
        for _ in range(20 if width == 1 and not size else 0):
            calls(call, width)

    return Row(
        f"{call}, {width} at once{size}", lambda _: calls(call, width), AT_ONCE, warm_up
    )


def typescript(system: System) -> Rows:
    """The TypeScript client, beside ioredis"""
    assert isinstance(system, Resp)
    node = _start_node(system)
    for call in ("put", "get"):
        for width in (1, AT_ONCE):
            yield _typescript(node, call, width, "")
    for call in ("put", "get"):
        yield _typescript(node, call, 1, ", 64 KiB")


def _rust(system: DynamoKV, size: str) -> Rows:
    keyspace = f"bench{VALUES[size]}"
    file = system.site.folder / "run.json"
    system.tool("keyspace", "create", keyspace)

    def bench(arguments: str) -> int:
        line = f"""bench {arguments} -k {keyspace} --records 20 --value {VALUES[size]}
            --in-flight 1 --warm-up 0 --save {file}"""
        system.tool(*line.split())
        (run,) = json.loads(file.read_text())["runs"]
        expect(run["failed"], 0)
        return int(run["operations"])

    def row(action: str) -> Row:
        # Long enough that the start of the program hardly counts.
        seconds = 0.2 if system.site.is_trial else 2
        return Row(
            f"{action}, {size}",
            lambda _: bench(f"{action} --duration {seconds} --no-fill"),
            None,
            lambda: bench(f"{action} --duration 0.1"),
            "once",
        )

    return map(row, ("put", "get"))


def rust(system: System) -> Rows:
    """The Rust client, by `dynamokv bench`"""
    for size, length in VALUES.items():
        if isinstance(system, DynamoKV):
            yield from _rust(system, size)
        else:
            yield from put_and_get(
                (f"put, {size}", f"get, {size}"), length, system.put, system.get
            )


def gateway(system: System) -> Rows:
    """Through a gateway, while the peers are called directly"""
    if isinstance(system, DynamoKV):
        system.use_gateway()
    keys = names("k", 100)
    snapshots = system.for_snapshots(keys)

    for size, value in SMALL_AND_LARGE.items():
        yield from set_and_get(system, size)
        titles = f"Python put{size}", f"Python get{size}"
        yield from _python(system, titles, len(value), "last-writer")
    for count in BATCHES:
        yield mget(snapshots, keys, count)


def _command(system: System, size: str, value: str) -> Rows:
    key = f"k{len(value)}"

    def put() -> str:
        return system.tool("set" if isinstance(system, Redis) else "put", key, value)

    yield Row(f"put{size}", lambda _: put())
    yield Row(f"get{size}", lambda _: system.tool("get", key), before=put)


def command(system: System) -> Rows:
    """A whole run of the command line"""
    for size, value in SMALL_AND_LARGE.items():
        yield from _command(system, size, value)
