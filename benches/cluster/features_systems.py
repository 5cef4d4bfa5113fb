"""DynamoKV and its peers as features.py calls them: the same methods, each in the store's protocol.

Redis and Kvrocks have two replicas and sync their logs. Their writes are followed by `WAIT 1`, but
not under `redis-benchmark`, and they read on one server. etcd's leader is called by gRPC with
messages that are encoded here and replies that are not decoded, so its client's CPU time is a lower
bound.
"""

import copy
import itertools
import os
import subprocess
import sys
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self, TypeVar

import grpc
import redis
from defaults_ports import redis_benchmark
from page_parts import ROOT
from redis.backoff import NoBackoff
from redis.retry import Retry
from stores import (
    Store,
    await_idle,
    etcd_members,
    free_port,
    primary_with_replicas,
    run,
)

CLIENTS = Path(os.environ.get("CLIENTS", ROOT / "clients")).resolve()

sys.path.insert(0, str(CLIENTS / "python/src"))
sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from dynamokv import AsyncClient, Client, ops
from harness.processes import (
    PATIENCE_S,
    Place,
    Servers,
    await_that,
    cluster,
    free_address,
    running,
)

T = TypeVar("T")
Words = Sequence[str | bytes | int]
Field = int | str | bytes

SMALL = "x" * 100

# The Redis databases beside 0, which allows `MSET`.
SIBLINGS = 1
OTHER = 2
SNAPSHOTS = 3

# Redis clients may write with siblings, since `--non-exclusive-nx` implies `--redis-siblings`.
KEYSPACES = {
    "last-writer": "--kind last-writer",
    "linearizable": "--kind linearizable",
    "redis": "--kind linearizable --non-atomic",
    f"redis-db-{SIBLINGS}": "--non-exclusive-nx --non-atomic",
    f"redis-db-{OTHER}": "--kind linearizable --non-atomic",
    f"redis-db-{SNAPSHOTS}": "--kind linearizable",
}


def parts(things: Iterable[T], size: int) -> Iterator[list[T]]:
    rest = iter(things)
    while part := list(itertools.islice(rest, size)):
        yield part


def names(prefix: str, count: int) -> list[str]:
    return [f"{prefix}{number:06}" for number in range(count)]


def expect(found: object, wanted: object) -> None:
    if found != wanted:
        raise ValueError(f"the store has returned {found!r} instead of {wanted!r}")


def is_ok(url: str) -> bool:
    with suppress(OSError), urllib.request.urlopen(url, timeout=10):
        return True
    return False


def varint(number: int) -> bytes:
    if number < 128:
        return bytes([number])
    return bytes([number & 127 | 128]) + varint(number >> 7)


def message(*fields: tuple[int, Field]) -> bytes:
    """Encodes a Protobuf message from the numbers and values of its fields."""

    def encoded(number: int, value: Field) -> bytes:
        if isinstance(value, int):
            return varint(number << 3) + varint(value)
        data = value.encode() if isinstance(value, str) else value
        return varint(number << 3 | 2) + varint(len(data)) + data

    return b"".join(itertools.starmap(encoded, fields))


@dataclass
class Site:
    """What a group of rows runs in. Whatever enters `stack` ends with the group."""

    folder: Path
    stack: ExitStack
    is_trial: bool

    @property
    def many(self) -> int:
        """The large number of keys, items or members."""
        return 3_000 if self.is_trial else 100_000


class System(ABC):
    """Running servers, and the client that calls the first of them."""

    def __init__(self, site: Site, servers: Servers) -> None:
        self.site = site
        self.servers = list(servers)
        # Processes whose CPU time counts as the client's.
        self.helpers: list[subprocess.Popen[bytes]] = []

    @abstractmethod
    def put(self, key: str, value: str | bytes) -> object: ...

    @abstractmethod
    def get(self, key: str) -> object: ...

    @abstractmethod
    def put_all(self, keys: Iterable[str]) -> None:
        """Gives each key a small value, in few round trips."""

    @abstractmethod
    def get_all(self, keys: Sequence[str]) -> object: ...

    @abstractmethod
    def tool(self, *arguments: object) -> str:
        """Runs the store's command line, and returns its output."""

    @abstractmethod
    def is_last_ready(self) -> bool: ...

    def database(self, number: int) -> Self:
        """Returns a client of another Redis database, if the store has several."""
        return self

    def for_snapshots(self, keys: Sequence[str]) -> Self:
        """Stores keys where `get_all` reads a snapshot, and returns a client of that place."""
        self.put_all(keys)
        return self

    def settle(self, seconds_max: float) -> None:
        """Waits for the work that the servers have deferred."""
        await_idle(self.servers, 0.1, 0.1, seconds_max)

    def kill_last(self) -> list[str]:
        """Returns the command of the killed server."""
        server = self.servers.pop()
        server.kill()
        server.wait()
        assert isinstance(server.args, list)
        return server.args

    def start_last(self, command: list[str]) -> None:
        server = running(command, self.site.folder / "restarted.log")
        self.servers.append(self.site.stack.enter_context(server))
        await_that("the server is ready again", self.is_last_ready)


class Etcd(System):
    def __init__(self, site: Site) -> None:
        members = site.stack.enter_context(etcd_members(site.folder))
        super().__init__(site, list(members.values()))
        self.addresses = list(members)

        options = [
            ("grpc.max_receive_message_length", -1),
            ("grpc.enable_http_proxy", 0),
        ]
        channel = grpc.insecure_channel(self.addresses[0], options)
        self.channel = site.stack.enter_context(channel)

    def call(self, method: str, *fields: tuple[int, Field]) -> object:
        """Sends a request whose fields have the numbers of etcd's rpc.proto or v3lock.proto."""
        return self.channel.unary_unary(method)(message(*fields), timeout=PATIENCE_S)

    def put(self, key: str, value: str | bytes) -> object:
        return self.call("/etcdserverpb.KV/Put", (1, key), (2, value))

    def get(self, key: str) -> object:
        return self.call("/etcdserverpb.KV/Range", (1, key))

    def transact(self, requests: Iterable[bytes]) -> object:
        return self.call(
            "/etcdserverpb.KV/Txn", *((2, request) for request in requests)
        )

    def put_all(self, keys: Iterable[str]) -> None:
        for part in parts(keys, 100):
            self.transact(message((2, message((1, key), (2, SMALL)))) for key in part)

    def get_all(self, keys: Sequence[str]) -> object:
        return self.transact(message((1, message((1, key)))) for key in keys)

    def range(self, prefix: str, limit: int = 0, keys_only: bool = False) -> object:
        bounds = (1, prefix), (2, prefix + "~")
        return self.call("/etcdserverpb.KV/Range", *bounds, (3, limit), (8, keys_only))

    def delete_range(self, start: str, stop: str) -> object:
        return self.call("/etcdserverpb.KV/DeleteRange", (1, start), (2, stop))

    def tool(self, *arguments: object) -> str:
        return run("etcdctl", "--endpoints", self.addresses[0], *map(str, arguments))

    def is_last_ready(self) -> bool:
        return is_ok(f"http://{self.addresses[-1]}/health")


class Resp(System):
    """A store that speaks the Redis protocol, called by redis-py."""

    # The commands that make a write as durable as one of DynamoKV.
    after_writes: Sequence[Words] = ()

    def __init__(self, site: Site, store: Store) -> None:
        super().__init__(site, store.servers)
        self.ports = store.ports
        self.connect(0)
        store.await_replicas()

    def connect(self, database: int) -> None:
        self.number = database
        client = redis.Redis(
            "127.0.0.1",
            int(self.ports[0]),
            database,
            socket_timeout=PATIENCE_S,
            protocol=2,
        )
        self.redis = self.site.stack.enter_context(client)

    def database(self, number: int) -> Self:
        other = copy.copy(self)
        other.connect(number)
        return other

    def for_snapshots(self, keys: Sequence[str]) -> Self:
        # With `--non-atomic`, which `MSET` needs, `MGET` would read each key separately.
        other = self.database(SNAPSHOTS)
        other.write(*(("SET", key, SMALL) for key in keys))
        return other

    def read(self, *commands: Words) -> list[Any]:
        """Sends one pipeline, and returns the replies without redis-py's conversions."""
        pool = self.redis.connection_pool
        connection = pool.get_connection()
        try:
            connection.send_packed_command(connection.pack_commands(commands))
            return [connection.read_response() for _ in commands]
        except BaseException:
            # The next pipeline must not get the remaining replies.
            connection.disconnect()
            raise
        finally:
            pool.release(connection)

    def write(self, *commands: Words) -> list[Any]:
        return self.read(*commands, *self.after_writes)

    def put(self, key: str, value: str | bytes) -> object:
        return self.write(("SET", key, value))

    def get(self, key: str) -> object:
        return self.redis.get(key)

    def put_all(self, keys: Iterable[str]) -> None:
        for part in parts(keys, 1_000):
            self.write(("MSET", *(word for key in part for word in (key, SMALL))))

    def get_all(self, keys: Sequence[str]) -> object:
        return self.read(("MGET", *keys))

    def flood(self, requests: int, command: str) -> int:
        """Sends a command on 50 connections, and returns the number of requests."""
        if self.site.is_trial:
            requests //= 10
        options = f"-c 50 --dbnum {self.number} {command}"
        return redis_benchmark(
            Store(self.servers, self.ports), options, requests
        ).requests


class Redis(Resp):
    program = "redis-server"
    settings: Sequence[str] = ()
    after_writes = (("WAIT", 1, 0),)

    def __init__(self, site: Site) -> None:
        store = primary_with_replicas(self.program, site.folder, self.settings)
        super().__init__(site, site.stack.enter_context(store))

    def tool(self, *arguments: object) -> str:
        return run("redis-cli", "-p", self.ports[0], *map(str, arguments))

    def is_last_ready(self) -> bool:
        port, retry = int(self.ports[-1]), Retry(NoBackoff(), 0)
        with (
            suppress(redis.RedisError),
            redis.Redis("127.0.0.1", port, protocol=2, retry=retry) as replica,
        ):
            return bool(replica.info("replication")["master_link_status"] == "up")
        return False


class Kvrocks(Redis):
    program = "kvrocks"
    settings = (f"workers {len(os.sched_getaffinity(0))}",)

    def database(self, number: int) -> Self:
        return self


class DynamoKV(Resp):
    def __init__(self, program: str, size: int, engine: str, site: Site) -> None:
        self.http = [free_address() for _ in range(size)]
        port = free_port()
        places = [Place(free_address()) for _ in range(size)]
        places[0].options = f"--redis-listen 127.0.0.1:{port}"

        nodes = cluster(
            program, site.folder, size, f"--engine {engine}", self.http, places=places
        )
        self.nodes = site.stack.enter_context(nodes)
        for name, options in KEYSPACES.items():
            self.tool("keyspace", "create", name, *options.split())
        super().__init__(site, Store(self.nodes.nodes, [port]))

    def tool(self, *arguments: object) -> str:
        return run(
            self.nodes.program, *map(str, arguments), "--node", self.nodes.addresses[0]
        )

    def is_last_ready(self) -> bool:
        return is_ok(f"http://{self.http[-1]}/readyz")

    def client(self, keyspace: str = "default") -> Client:
        return self.site.stack.enter_context(
            Client(self.http, keyspace=keyspace, timeout=60)
        )

    def async_client(self, keyspace: str) -> AsyncClient:
        return AsyncClient(self.http, keyspace=keyspace, timeout=60)

    def use_gateway(self) -> None:
        """Starts a gateway, which counts as a server, and sends all later requests through it."""
        self.ports = [free_port()]
        self.http = [free_address()]
        self.nodes.start_gateway(
            f"--redis-listen 127.0.0.1:{self.ports[0]}", self.http[0]
        )
        assert self.nodes.gateway
        self.servers.append(self.nodes.gateway)

        Store(self.servers, self.ports).await_replicas()
        self.connect(0)


def python_puts(client: Client, keys: Iterable[str]) -> object:
    return client.batch(ops.put(key, SMALL) for key in keys)


def python_gets(client: Client, keys: Iterable[str]) -> object:
    return client.batch(ops.get(key) for key in keys)


def python_items(client: Client, key: str, sorts: Iterable[str]) -> object:
    return client.batch(ops.put(key, SMALL, sort=sort) for sort in sorts)
