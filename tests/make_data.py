#!/usr/bin/env python3
"""Writes the data folders of a release, and its answers about them.

    tests/make_data.py PROGRAM ENGINE tests/data/COMMIT-ENGINE.tar.gz

Two nodes store each kind of data that the program knows. Then n2 is killed, n1 takes
further writes with hints, and stops cleanly. Needs `ip`, and root or user namespaces.
"""

from __future__ import annotations

import json
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from network import isolate
from processes import Cluster, Place, await_that, cluster

# Nodes dial their saved peers when a test opens the folders. No test gets these ports.
PLACES = [Place("127.0.0.1:1"), Place("127.0.0.1:2")]
REDIS_PORT = 3
# Fields that depend on the time, or on the node that answers.
VOLATILE = {"coordinator", "context", "expires_in_s", "keys", "bytes", "waits_for"}
NOT_FOUND = 3

# The commands that write and read a kind of data, by a subcommand that came with it.
WRITES = {
    "get": """
        put plain value --content-type text/plain
        put schlüssel/鍵 wert✓
        put -k carts cart milk --blind --node 127.0.0.1:1
        put -k carts cart bread --blind --node 127.0.0.1:2
        put deleted old; delete deleted
        put replaced-late old; put deleted-late old""",
    "range": """
        keyspace create locks --kind linearizable
        keyspace create sessions --ttl 3650d --last-writer
        keyspace create shop --keys-max 1000
        token create shop --role write --keyspace shop --expires 3650d
        put expiring value --ttl 3650d
        put -k sessions user first --blind; put -k sessions user last --blind
        put room --sort 1 a; put room --sort 2 b; put room --sort 3 c
        delete room --sort 2
        put -k locks held first --if-absent; put -k locks held second
        put -k locks lease holder --ttl 3650d
        put -k locks released holder; delete -k locks released""",
    "backup": """
        token create leaked --role read --expires 3650d; token revoke leaked
        increment -k locks counter 42 --idempotency-key once --age 1s
        keyspace create cleared; put -k cleared old value
        keyspace clear cleared --yes; put -k cleared new value
        keyspace create dropped; put -k dropped old value
        keyspace drop dropped --yes""",
}
# The answers to these end with the longest ttl, of 3650 days.
EXPIRING = "token list; get expiring; get -k sessions user; get -k locks lease"
READS = {
    "get": """
        get plain; get schlüssel/鍵; get -k carts cart
        get deleted; get replaced-late; get deleted-late""",
    "range": f"""
        keyspace list; range room; get -k locks held; get -k locks released
        {EXPIRING}""",
    "backup": """
        get -k locks counter
        get -k cleared old; get -k cleared new; get -k dropped old""",
}
REDIS_WRITES = """
    SET string text; HSET hash name Ada age 36; SADD set b a 7; RPUSH list x y x
    ZADD zset 1.5 b -inf c 1.5 a; PEXPIREAT hash 9999999999999"""
REDIS_READS = """
    GET string; HMGET hash name age; SMISMEMBER set a b c 7; LRANGE list 0 -1
    ZRANGE zset 0 -1 WITHSCORES; PEXPIRETIME hash; DBSIZE"""


def commands(text: str) -> list[str]:
    return [line.strip() for line in text.strip().replace(";", "\n").splitlines()]


def ask(nodes: Cluster, line: str) -> Any:
    """Returns the lasting fields of an answer, or None if the key is not found."""
    command = nodes.command(f"{line} --output json")
    done = subprocess.run(command, capture_output=True, check=False)
    if done.returncode == NOT_FOUND:
        return None

    assert done.returncode == 0, done
    return json.loads(
        done.stdout,
        object_hook=lambda found: {k: v for k, v in found.items() if k not in VOLATILE},
    )


def redis(line: str) -> str:
    """Returns the reply to a command, with spaces for its line ends."""
    with socket.create_connection(("127.0.0.1", REDIS_PORT)) as connection:
        connection.sendall(f"{line}\r\nQUIT\r\n".encode())
        reply = connection.makefile().read().removesuffix("\n+OK\n")

    assert not reply.startswith("-"), f"{line}: {reply}"
    return reply.replace("\n", " ")


def write(nodes: Cluster, line: str) -> None:
    """Repeats a command that is refused, as a new cluster does at first."""
    command = nodes.command(line)
    await_that(line, lambda: subprocess.call(command, stdout=subprocess.DEVNULL) == 0)


def fill(nodes: Cluster, kinds: list[str]) -> dict[str, Any]:
    """Stores the data, and stops the nodes. Returns the content of `answers.json`."""
    backup = f"backup create --to {nodes.folder}/backups --tokens"
    answers: dict[str, Any] = {
        "expiring": commands(EXPIRING),
        "expiry_s": int(time.time()) + 3649 * 86400,
        "redis": {},
    }

    for line in commands("".join(WRITES[kind] for kind in kinds)):
        write(nodes, line)
    if "backup" in kinds:
        nodes.run(backup)
        for line in commands(REDIS_WRITES):
            redis(line)
        answers["redis"] = {line: redis(line) for line in commands(REDIS_READS)}
        nodes.run(backup)

    reads = commands("".join(READS[kind] for kind in kinds))
    answers["before"] = {line: ask(nodes, line) for line in reads}

    # A restart makes RocksDB write tables, and the engine `log` an index file.
    nodes.stop(0, signal.SIGTERM)
    nodes.restart(0)
    await_that("n1 is back", lambda: nodes.is_formed() and nodes.is_live())
    write(nodes, "put restarted yes")

    nodes.stop(1)
    nodes.run("put replaced-late new -r 1")
    nodes.run("delete deleted-late -r 1")
    late = ["get replaced-late", "get deleted-late"]
    answers["after"] = {line: ask(nodes, f"{line} -r 1") for line in late}
    nodes.stop(0, signal.SIGTERM)
    return answers


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    program, engine, target = sys.argv[1:]

    # RocksDB stores the name of the host, and nodes store their addresses.
    isolate()
    socket.sethostname("localhost")

    usage = subprocess.check_output([program, "--help"], text=True)
    kinds = [kind for kind in WRITES if f"\n  {kind} " in usage]
    if "backup" in kinds:
        PLACES[0].options = f"--redis-listen 127.0.0.1:{REDIS_PORT}"

    options = f"--engine {engine} --replicas 2 --partitions 4"
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch, "data")
        with cluster(program, folder, 2, options, places=PLACES) as nodes:
            answers = fill(nodes, kinds)
        (folder / "answers.json").write_text(json.dumps(answers, indent=1))

        # The text logs name paths of this machine.
        tar = ["tar", "--exclude=n?.log", "--exclude=LOG*", "--numeric-owner"]
        subprocess.check_call([*tar, "-czf", target, "-C", folder, "."])


if __name__ == "__main__":
    main()
