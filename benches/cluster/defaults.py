#!/usr/bin/env python3
"""Measures three nodes with default settings, and writes two parts of docs/reference/benchmarks.md.

The part `million` loads a million keys, and then measures gets and puts. The part `ports` measures
Redis and HTTP clients, beside Kvrocks and Redis. Each part is written as soon as it is measured, and
its results are kept in a new folder of target/benchmarks. Nothing else should run meanwhile.
"""

import argparse
import json
import shutil
import tempfile
from pathlib import Path

import defaults_million
import defaults_page
import defaults_ports
from page_parts import DOCS, checked_out_commit, machine, new_results_folder

PARTS = {"million": defaults_million.measure, "ports": defaults_ports.measure}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="path of dynamokv, optimised and with RocksDB")
    parser.add_argument(
        "--commit", help="commit of the program (that of this checkout)"
    )
    parser.add_argument("--only", choices=PARTS, help="measure one part")
    parser.add_argument(
        "--quick",
        action="store_true",
        help="a trial, whose page goes beside its results",
    )
    args = parser.parse_args()

    parts = [args.only] if args.only else list(PARTS)
    if not shutil.which(args.program):
        parser.error(f"{args.program} is not a program: build it")
    if "ports" in parts:
        defaults_ports.check_programs(args.program)

    commit = args.commit or checked_out_commit()
    kept = new_results_folder("defaults", args.quick)
    folder = kept if args.quick else DOCS

    for part in parts:
        with tempfile.TemporaryDirectory() as work:
            about = {**machine(work), "commit": commit, "trial": args.quick}
            results = {
                "about": about,
                **PARTS[part](args.program, Path(work), args.quick),
            }

        path = kept / f"{part}.json"
        path.write_text(json.dumps(results, indent=2) + "\n")
        defaults_page.write(path, folder)
        print(f"wrote {folder}/benchmarks.md from {path}", flush=True)


if __name__ == "__main__":
    main()
