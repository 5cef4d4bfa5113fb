#!/usr/bin/env python3
"""Starts a node on each engine, writes a key, kills the node, and reads the key after its restart.

tests/release/restart.py PROGRAM ENGINE...
"""

import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))
from harness.processes import cluster


def main() -> None:
    program, *engines = sys.argv[1:]
    with tempfile.TemporaryDirectory() as work:
        for engine in engines:
            with cluster(program, Path(work, engine), 1, f"--engine {engine}") as node:
                node.run("put cart tea")
                with node.killed(0):
                    pass
                assert node.run("get cart").strip() == b"tea"
            print(f"{engine}: the key is there after a restart")


if __name__ == "__main__":
    main()
