#!/usr/bin/env python3
"""Writes the data folders of a release, and its answers about them.

Two nodes store each kind of data that the program knows. Then n2 is killed, n1 takes
further writes with hints, and stops cleanly. Needs `ip`, and root or user namespaces.
"""

from __future__ import annotations

import argparse
import json
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))
import unfinished
from harness.network import isolate
from harness.processes import Cluster, Place, await_that, cluster

# Nodes dial their saved peers when a test opens the folders. No test gets these ports.
PLACES = [Place("127.0.0.1:1"), Place("127.0.0.1:2")]
REDIS_PORT = 3
# Fields that depend on the time, or on the node that answers.
VOLATILE = {
    "coordinator",
    "context",
    "expires_in_s",
    "keys",
    "bytes",
    "waits_for",
    "degraded",
}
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
    "counter": """
        counter add likes 10; counter add likes -3
        counter add least -9223372036854775808
        counter add reset 5; counter delete reset; counter add reset 1
        counter add cancelled 9; counter delete cancelled
        set add tags kept removed again ключ; set remove tags removed again
        set add tags again; set add online ada --ttl 3650d
        set add emptied a b; set delete emptied
        map set order note first; map set order note last
        map add order milk 3; map remove order milk; map add order milk 1
        map set order eggs 10; map add order eggs 2
        map set order removed old; map remove order removed
        map set offers coupon spring --ttl 3650d
        counter add counter-late 1; set add set-late kept removed
        map set map-late kept old; map add map-late removed 1""",
    "cancel": """
        keyspace create sites --non-exclusive-nx --read-quorum local --write-quorum local
        keyspace create baskets --crdt-ttl 3650d; map add -k baskets ada milk 3
        set add lasting a; set expire lasting --ttl 3650d
        counter add persisted 1; counter expire persisted --ttl 1d; counter persist persisted
        counter add ended 1; counter expire ended --ttl 1ms
        set add whole a; put whole value; delete whole --all
        counter add persisted-late 1; counter expire persisted-late --ttl 3650d""",
}
# The writes that n2 misses, by the command that shows each. Each leaves one hint.
LATE_WRITES = {
    "get": {
        "get replaced-late": "put replaced-late new",
        "get deleted-late": "delete deleted-late",
    },
    "counter": {
        "counter get counter-late": "counter add counter-late 100",
        "set members set-late": "set remove set-late removed",
        "map fields map-late": "map remove map-late removed",
    },
    "cancel": {"counter ttl persisted-late": "counter persist persisted-late"},
}
# The answers to these end with the longest ttl, of 3650 days.
EXPIRING = "token list; get expiring; get -k sessions user; get -k locks lease"
EXPIRING_CRDTS = "set members online; map fields offers"
EXPIRING_KEYS = """
    map fields -k baskets ada; set members lasting; set ttl lasting
    counter ttl persisted-late"""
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
    "counter": f"""
        counter get likes; counter get least; counter get reset; counter get cancelled
        set members tags; set members emptied; map fields order
        counter get counter-late; set members set-late; map fields map-late
        {EXPIRING_CRDTS}""",
    "cancel": f"""
        counter get persisted; counter ttl persisted; counter get ended
        get whole; set members whole; {EXPIRING_KEYS.strip()}""",
}
REDIS_WRITES = """
    SET string text; HSET hash name Ada age 36; SADD set b a 7; RPUSH list x y x
    ZADD zset 1.5 b -inf c 1.5 a; PEXPIREAT hash 9999999999999"""
REDIS_READS = """
    GET string; HMGET hash name age; SMISMEMBER set a b c 7; LRANGE list 0 -1
    ZRANGE zset 0 -1 WITHSCORES; PEXPIRETIME hash; DBSIZE"""
# The numbered databases came in the same release as `counter`.
DATABASE_WRITES = {
    1: "SET string first",
    2: "SET string flushed; FLUSHDB",
    15: "SET string last; RPUSH list a b",
}
DATABASE_READS = "GET string; LRANGE list 0 -1; DBSIZE"
# Strings with siblings came in the same release as `cancel`.
STRING_WRITES = """
    SET text ключ; SET replaced old EX 1000; SET replaced new; SET deleted old; DEL deleted
    SET number 10; INCR number; SET session ada EX 315360000; PERSIST session
    SET saved old; SET saved new XX; SET revoked old; SET revoked new XX; DEL revoked
    SET renewed old PX 1; SET renewed new"""
STRING_READS = """
    MGET text replaced deleted number session saved revoked renewed
    PTTL replaced; PTTL session; PTTL renewed"""


def commands(text: str) -> list[str]:
    return [line.strip() for line in text.strip().replace(";", "\n").splitlines()]


def has_command(program: str, name: str) -> bool:
    done = subprocess.run([program, name, "--help"], capture_output=True, check=False)
    return done.returncode == 0


def lasting_fields(found: dict[str, Any]) -> dict[str, Any]:
    """Drops the volatile fields. A TTL counts down, so `true` stands for any number."""
    if found.get("ttl_ms"):
        found["ttl_ms"] = True
    return {name: field for name, field in found.items() if name not in VOLATILE}


def ask(nodes: Cluster, line: str) -> Any:
    """Returns the lasting fields of an answer, or None if the key is not found."""
    command = nodes.command(f"{line} --output json")
    done = subprocess.run(command, capture_output=True, check=False)
    if done.returncode == NOT_FOUND or b"was not created" in done.stderr:
        return None

    assert done.returncode == 0, done
    return json.loads(done.stdout, object_hook=lasting_fields)


def redis(line: str, database: int | str = 0) -> str:
    """Returns the reply to a command, with spaces for its line ends."""
    select = f"SELECT {database}\r\n"
    with socket.create_connection(("127.0.0.1", REDIS_PORT)) as connection:
        connection.sendall(f"{select}{line}\r\nQUIT\r\n".encode())
        reply = connection.makefile().read().removesuffix("\n+OK\n")

    reply = reply.removeprefix("+OK\n")
    assert not reply.startswith("-"), f"{line}: {reply}"
    return reply.replace("\n", " ")


def write(nodes: Cluster, line: str) -> None:
    """Repeats a command that is refused, as a new cluster does at first."""
    command = nodes.command(line)
    await_that(line, lambda: subprocess.call(command, stdout=subprocess.DEVNULL) == 0)


def fill_database(database: int | str, writes: str, reads: str) -> dict[str, str]:
    """Returns the reply to a pipeline, which ends in database 0 again."""
    for line in commands(writes):
        redis(line, database)

    read = "; ".join(redis(line, database) for line in commands(reads))
    pipeline = "; ".join([f"SELECT {database}", *commands(reads), "SELECT 0"])
    return {pipeline: f"+OK; {read}; +OK"}


def change_place(nodes: Cluster) -> dict[str, Any]:
    """Changes the weight and zone of n2. Returns the fields of `ring` that show it."""
    write(nodes, "set-place n2 --weight 200 --zone annex --yes --wait")
    await_that("the ring has changed", nodes.is_formed)

    fields = ["name", "weight", "zone"]
    members = nodes.json("ring")["members"]
    return {"members": [{name: member[name] for name in fields} for member in members]}


def fill(nodes: Cluster, kinds: list[str]) -> dict[str, Any]:
    """Stores the data, and stops the nodes. Returns the content of `answers.json`."""
    backup = f"backup create --to {nodes.folder}/backups --tokens"
    answers: dict[str, Any] = {
        "expiring": commands(f"{EXPIRING}; {EXPIRING_CRDTS}; {EXPIRING_KEYS.strip()}"),
        "expiry_s": int(time.time()) + 3649 * 86400,
        "redis": {},
    }

    if "backup" in kinds:
        write(nodes, "keyspace create carts")
    for line in commands("".join(WRITES[kind] for kind in kinds)):
        write(nodes, line)
    if "backup" in kinds:
        nodes.run(backup)
        for line in commands(REDIS_WRITES):
            redis(line)
        answers["redis"] = {line: redis(line) for line in commands(REDIS_READS)}
        if "counter" in kinds:
            for database, writes in DATABASE_WRITES.items():
                answers["redis"] |= fill_database(database, writes, DATABASE_READS)
            answers["ring"] = change_place(nodes)
        if "cancel" in kinds:
            answers["redis"] |= fill_database("sites", STRING_WRITES, STRING_READS)
        nodes.run(backup)

    reads = commands("".join(READS[kind] for kind in kinds))
    answers["before"] = {line: ask(nodes, line) for line in reads}

    # A restart makes RocksDB write tables, and the engine `log` an index file.
    nodes.stop(0, signal.SIGTERM)
    nodes.restart(0)
    await_that("n1 is back", lambda: nodes.is_formed() and nodes.is_live())
    write(nodes, "put restarted yes")

    nodes.stop(1)
    answers["after"] = {}
    for kind in kinds:
        for read, change in LATE_WRITES.get(kind, {}).items():
            nodes.run(f"{change} -r 1")
            answers["after"][read] = ask(nodes, f"{read} -r 1")
    nodes.stop(0, signal.SIGTERM)
    return answers


def upgrade(nodes: Cluster, program: str, switch: str) -> None:
    """Restarts the nodes as another program, and keeps a switch of that program off."""
    nodes.program = program
    for index in range(len(nodes.nodes)):
        nodes.stop(index, signal.SIGTERM)
        nodes.restart(index)
        await_that("the node is back", lambda: nodes.is_formed() and nodes.is_live())
    write(nodes, f"settings {switch}=off")


def make(args: argparse.Namespace, folder: Path) -> dict[str, Any]:
    """Writes the data folders. Returns the content of `answers.json`."""
    if args.unfinished:
        return unfinished.make(args.program, args.engine, folder, args.unfinished)

    kinds = [kind for kind in WRITES if has_command(args.program, kind)]
    if "backup" in kinds:
        PLACES[0].options = f"--redis-listen 127.0.0.1:{REDIS_PORT}"

    switch, founder = args.off or (None, args.program)
    options = f"--engine {args.engine} --replicas 2 --partitions 4"
    with cluster(founder, folder, 2, options, places=PLACES) as nodes:
        if switch:
            upgrade(nodes, args.program, switch)
        return fill(nodes, kinds)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("engine")
    parser.add_argument("target", help="such as tests/data/COMMIT-ENGINE.tar.gz")

    variants = parser.add_mutually_exclusive_group()
    variants.add_argument(
        "--off",
        nargs=2,
        metavar=("SWITCH", "OLDER_PROGRAM"),
        help="keep a switch off, in a cluster that a program without it has created",
    )
    variants.add_argument(
        "--unfinished",
        choices=unfinished.STATES,
        help="write a cluster in this state instead, for tests/data/unfinished",
    )
    return parser.parse_args()


def main() -> None:
    args = arguments()

    # RocksDB stores the name of the host, and nodes store their addresses.
    isolate()
    socket.sethostname("localhost")

    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch, "data")
        answers = make(args, folder)
        (folder / "answers.json").write_text(json.dumps(answers, indent=1))

        # The text logs name paths of this machine.
        tar = ["tar", "--exclude=n?.log", "--exclude=LOG*", "--numeric-owner"]
        subprocess.check_call([*tar, "-czf", args.target, "-C", folder, "."])


if __name__ == "__main__":
    main()
