#!/usr/bin/env python3
"""Uses a node and a gateway of three nodes through unchanged client libraries of Redis.

Needs Node.js 26, redis-cli and redis-benchmark. The libraries come from PyPI and npm."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))
from common import HERE, install_node, install_python, parser
from harness.processes import await_that, cluster, printed, work_folder

OPTIONS = "--redis-listen 127.0.0.1:0 --redis-databases 1=sessions"
SUITE_S = 900


def accepts(address: str, commands: str) -> bool:
    """Returns whether the last of some commands is answered by OK."""
    cli = ["redis-cli", "-u", f"redis://{address}"]
    shown = subprocess.check_output(cli, input=commands, text=True, timeout=60)
    return shown.splitlines()[-1] == "OK"


@contextmanager
def servers(program: str, folder: Path) -> Iterator[dict[str, str]]:
    """Yields addresses at which database 0 is linearizable, and database 1 is last-writer."""
    with cluster(program, folder, 3, f"--engine log {OPTIONS}") as nodes:
        node = printed(r"Redis clients connect to (\S+)\n", nodes.log(1))
        gateway = printed(r"Redis on (\S+)\n", nodes.start_gateway(OPTIONS))
        assert accepts(gateway, "SET a 1\n"), "the first write creates no keyspace"
        nodes.run("keyspace update redis --non-atomic")
        nodes.run("keyspace create sessions --last-writer")
        for commands in ("MULTI\nSET a 1\nSET b 2\nEXEC\n", "SELECT 1\nSET a 1\n"):
            await_that(
                f"both accept {commands!r}",
                lambda: accepts(node, commands) and accepts(gateway, commands),  # noqa: B023
            )
        yield {"node": node, "gateway": gateway}


def main() -> None:
    args = parser(__doc__).parse_args()
    with work_folder() as folder:
        suites = {
            "Python": [
                install_python(folder),
                "-B",
                str(HERE / "clients_test.py"),
                "-v",
            ],
            "Node.js": [
                "node",
                "--test-reporter=spec",
                str(install_node(folder, "clients.test.js")),
            ],
        }
        failed = []
        with (
            servers(args.program, folder / "cluster")
            if args.program
            else nullcontext({"server": args.address})
        ) as addresses:
            for server, address in addresses.items():
                env = os.environ | {"REDIS_URL": f"redis://{address}"}
                env["SERVER_IS_OURS"] = "yes" if args.program else ""
                for suite, command in suites.items():
                    print(f"\n{suite}, through the {server}", flush=True)
                    done = subprocess.run(
                        command, env=env, timeout=SUITE_S, check=False
                    )
                    if done.returncode != 0:
                        failed.append(f"{suite} through the {server}")
        if failed:
            sys.exit(f"FAILED: {', '.join(failed)}")
    print("all libraries work")


if __name__ == "__main__":
    main()
