#!/usr/bin/env python3
"""Measures each feature through each interface, small and large, beside etcd, Kvrocks and Redis.

A row has the CPU time of one operation, in all servers and in the client. An operation that names
many keys or items counts each. Each group of rows starts new servers, one system after another.
The results are saved as JSON, from which features_page.py writes a part of
docs/reference/benchmarks.md. Nothing else should run meanwhile.

The README of this folder lists what must be installed.
"""

import argparse
import json
import resource
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from cluster_page import version
from features_clients import command, gateway, python, rust, typescript
from features_contention import hot, locks, watches
from features_data import bulk, crdts, listings, ranges
from features_meter import Meter, Rows
from features_page import BASELINE, OURS, Results, report
from features_requests import batches, collections, siblings, single
from features_systems import DynamoKV, Etcd, Kvrocks, Redis, Site, System
from page_parts import checked_out_commit, machine, new_results_folder

Group = Callable[[System], Rows]

GROUPS: dict[str, Group] = {
    group.__name__: group
    for group in (
        *(single, batches, collections, siblings),
        *(crdts, listings, ranges),
        *(hot, locks, watches),
        *(python, typescript, rust, gateway, command, bulk),
    )
}
WITHOUT_ETCD = (collections, siblings, crdts, hot, typescript)
PEERS: dict[str, tuple[str, Callable[[Site], System]]] = {
    "etcd": ("etcd", Etcd),
    "Kvrocks": ("kvrocks", Kvrocks),
    "Redis": ("redis-server", Redis),
}


class Contender(NamedTuple):
    name: str
    start: Callable[[Site], System]
    build: dict[str, Any]


@dataclass
class Session:
    meter: Meter
    is_trial: bool
    results: Results = field(default_factory=Results)
    failures: list[str] = field(default_factory=list)

    @contextmanager
    def surviving(self, what: str) -> Iterator[None]:
        """Reports a failure, and goes on, so that one row does not cost the whole run."""
        try:
            yield
        except (Exception, SystemExit) as error:  # noqa: BLE001
            self.failures.append(what)
            print(f"{what} has failed: {error!r:.600}", file=sys.stderr, flush=True)

    def measure(self, name: str, contender: Contender, texts: Sequence[str]) -> None:
        """Measures those rows of a group whose names have one of the texts."""
        with self.surviving(f"{name} on {contender.name}"), ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            system = contender.start(Site(folder, stack, self.is_trial))

            for row in GROUPS[name](system):
                title = f"{name}: {row.name}"
                if any(text in row.name for text in texts):
                    with self.surviving(f"{title} on {contender.name}"):
                        figures = self.meter.measure(
                            system, row, f"{contender.name} {title}"
                        )
                        self.results.rows.setdefault(title, {})[contender.name] = (
                            figures
                        )
                elif row.is_needed:
                    row.step(0)


def parse() -> argparse.Namespace:
    groups = "\n".join(f"  {name:12} {group.__doc__}" for name, group in GROUPS.items())
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog=f"groups:\n{groups}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add(
        "program",
        nargs="?",
        help="path of dynamokv, optimised; without it, only the others run",
    )
    add("--commit", help="commit of the program (that of this checkout)")
    add("--baseline", metavar="PROGRAM", help="another dynamokv, to compare with")
    add(
        "--peers",
        nargs="*",
        choices=PEERS,
        default=list(PEERS),
        help="the peers to measure (all)",
    )
    add("--nodes", type=int, choices=(3, 5), default=3, help="nodes of DynamoKV (3)")
    add(
        "--engine",
        choices=("rocksdb", "log"),
        default="rocksdb",
        help="their engine (rocksdb)",
    )
    add(
        "--only",
        action="append",
        metavar="GROUP[:TEXT]",
        help="a group, or its rows with a text",
    )
    add(
        "--seconds",
        type=float,
        default=0.6,
        help="time for which a row repeats its step (0.6)",
    )
    add(
        "--busy",
        action="store_true",
        help="take the median of single steps, without deferred work",
    )
    add("--calls", action="store_true", help="count system calls and syncs, by `perf`")
    add(
        "--profile",
        type=Path,
        metavar="FOLDER",
        help="record each row there, by `perf`",
    )
    add(
        "--save",
        type=Path,
        metavar="FILE",
        help="file of the results (in target/benchmarks)",
    )
    add("--quick", action="store_true", help="a trial, with little data and short rows")
    args = parser.parse_args()

    programs = [
        args.program,
        args.baseline,
        "redis-cli",
        *(PEERS[it][0] for it in args.peers),
    ]
    for program in filter(None, [*programs, (args.calls or args.profile) and "perf"]):
        if not shutil.which(program):
            parser.error(f"{program} is not a program: build or install it")
    if not (args.program or args.baseline or args.peers):
        parser.error("nothing to measure: name a program or a peer")
    for only in args.only or ():
        if only.partition(":")[0] not in GROUPS:
            parser.error(f"--only {only}: the groups are {', '.join(GROUPS)}")
    return args


def contenders(args: argparse.Namespace) -> Iterator[Contender]:
    commits = {OURS: args.commit or checked_out_commit(), BASELINE: None}
    for name, program in ((OURS, args.program), (BASELINE, args.baseline)):
        if program:
            build = {
                "version": version(program),
                "commit": commits[name],
                "nodes": args.nodes,
                "engine": args.engine,
            }
            yield Contender(
                name, partial(DynamoKV, program, args.nodes, args.engine), build
            )

    for name in args.peers:
        program, start = PEERS[name]
        yield Contender(name, start, {"version": version(program)})


def main() -> None:
    args = parse()
    file = args.save or new_results_folder("features", args.quick) / "features.json"
    for folder in filter(None, (file.parent, args.profile)):
        folder.mkdir(parents=True, exist_ok=True)

    # An interrupt stops the servers. Each of a thousand watchers needs a file descriptor.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    seconds = min(args.seconds, 0.03) if args.quick else args.seconds
    session = Session(Meter(seconds, args.busy, args.calls, args.profile), args.quick)
    results = session.results
    about = machine(tempfile.gettempdir())
    everyone = list(contenders(args))
    for contender in everyone:
        results.systems[contender.name] = about | {
            "build": contender.build | {"trial": args.quick}
        }

    wanted: dict[str, list[str]] = {}
    for only in args.only or GROUPS:
        name, _, text = only.partition(":")
        wanted.setdefault(name, []).append(text)

    for name, texts in wanted.items():
        results.groups[name] = str(GROUPS[name].__doc__)
        for contender in everyone:
            if contender.start is Etcd and GROUPS[name] in WITHOUT_ETCD:
                continue
            begun = time.monotonic()
            session.measure(name, contender, texts)
            print(
                f"{name} on {contender.name}: {time.monotonic() - begun:.0f} s",
                flush=True,
            )
            file.write_text(json.dumps(asdict(results), indent=2) + "\n")

    print(f"\n{report(results, args.calls)}\n\nthe results are in {file}")
    if session.failures:
        raise SystemExit(f"FAILED: {'; '.join(session.failures)}")


if __name__ == "__main__":
    main()
