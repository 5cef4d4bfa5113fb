"""A row of features.py, and how its cost is measured."""

import itertools
import os
import re
import resource
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from features_page import Figures
from features_systems import System

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))
from harness.processes import cpu_seconds, proc_field

SLICES = 3
TRACEPOINTS = {
    "raw_syscalls:sys_enter": "calls",
    "syscalls:sys_enter_fdatasync": "syncs",
    "syscalls:sys_enter_fsync": "syncs",
}

# Gets a running number.
Step = Callable[[int], Any]


@dataclass
class Row:
    name: str
    step: Step
    operations: int | None = 1
    """The operations of a step, or `None` if the step returns their number."""
    before: Callable[[], object] = lambda: None
    """Prepares the row, and is not timed."""
    runs: Literal["often", "once", "until idle"] = "often"
    """With `until idle`, the step runs once, and also pays for the work that the servers defer."""
    is_needed: bool = False
    """Later rows use what the step leaves, so it runs even if `--only` leaves the row out."""


Rows = Iterator[Row]


def usage(system: System) -> Counter[str]:
    """Returns running totals. The bytes on the network are those of all programs on loopback."""
    loopback = re.findall(r"lo: *(\d+)", Path("/proc/net/dev").read_text())[0]
    totals = Counter(network_bytes=int(loopback))

    for server in system.servers:
        totals["disk_bytes"] += proc_field(server.pid, "io", "write_bytes")
        for thread in Path(f"/proc/{server.pid}/task").iterdir():
            # A thread may end meanwhile.
            with suppress(OSError):
                switches = re.findall(
                    r"ctxt_switches:\s+(\d+)", (thread / "status").read_text()
                )
                totals["switches"] += sum(map(int, switches))
    return totals


def client_seconds(system: System) -> float:
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (
        time.process_time()
        + ended.ru_utime
        + ended.ru_stime
        + cpu_seconds(system.helpers)
    )


@contextmanager
def perf(system: System, *arguments: str) -> Iterator[None]:
    """Lets `perf` watch the servers, and yields once it has begun."""
    their_input, control = os.pipe()
    answer, their_output = os.pipe()
    pids = ",".join(str(server.pid) for server in system.servers)
    options = f"--delay -1 --control fd:{their_input},{their_output} --pid {pids}"
    process = subprocess.Popen(
        ["perf", *arguments, *options.split()],
        pass_fds=[their_input, their_output],
        stderr=subprocess.DEVNULL,
    )
    os.close(their_output)

    try:
        os.write(control, b"enable\n")
        if not os.read(answer, 16):
            raise OSError("perf has ended: check kernel.perf_event_paranoid")
        yield
    finally:
        process.send_signal(signal.SIGINT)
        process.wait()
        for descriptor in (their_input, control, answer):
            os.close(descriptor)


@contextmanager
def counting_calls(system: System, totals: Counter[str]) -> Iterator[None]:
    """Adds the system calls and syncs of the servers to `totals`."""
    file = system.site.folder / "calls.csv"
    with perf(system, "stat", "-x,", "-e", ",".join(TRACEPOINTS), "-o", str(file)):
        yield
    for count, event in re.findall(r"(?m)^(\d+),[^,]*,([^,]+)", file.read_text()):
        totals[TRACEPOINTS[event]] += int(count)


def timed(system: System, row: Row, numbers: Iterator[int], seconds: float) -> Figures:
    """Runs steps for some time, and at least one."""
    servers_before = cpu_seconds(system.servers)
    client_before = client_seconds(system)
    begun = time.perf_counter()

    operations = 0
    while not operations or time.perf_counter() - begun < seconds:
        result = row.step(next(numbers))
        operations += row.operations or result

    elapsed = time.perf_counter() - begun
    client = client_seconds(system) - client_before
    if row.runs == "until idle":
        system.settle(10)
    servers = cpu_seconds(system.servers) - servers_before

    return {
        "operations": operations,
        "rate": operations / elapsed,
        "server_us": servers / operations * 1e6,
        "client_us": client / operations * 1e6,
    }


@dataclass
class Meter:
    seconds: float
    is_busy: bool
    counts_calls: bool
    profiles: Path | None

    def slices(self, system: System, row: Row, numbers: Iterator[int]) -> list[Figures]:
        if row.runs != "often":
            return [timed(system, row, numbers, 0)]

        each = 0 if self.is_busy else self.seconds / SLICES
        end = time.perf_counter() + self.seconds
        slices: list[Figures] = []
        while len(slices) < SLICES or time.perf_counter() < end:
            slices.append(timed(system, row, numbers, each))
        return slices

    def measure(self, system: System, row: Row, title: str) -> Figures:
        """Returns the cost of one operation. Its times are the medians of the slices."""
        numbers = itertools.count()
        row.before()
        if row.runs == "often":
            row.step(next(numbers))
        system.settle(3)

        totals: Counter[str] = Counter()
        with ExitStack() as stack:
            if self.counts_calls:
                stack.enter_context(counting_calls(system, totals))
            if self.profiles:
                file = self.profiles / re.sub(r"\W+", "-", title)
                options = ["--call-graph", "dwarf", "-F", "999", "-o", str(file)]
                stack.enter_context(perf(system, "record", *options))
            totals.subtract(usage(system))
            slices = self.slices(system, row, numbers)
            totals.update(usage(system))

        operations = sum(each.pop("operations") for each in slices)
        times = {
            name: statistics.median(each[name] for each in slices) for name in slices[0]
        }
        counts = {name: total / operations for name, total in totals.items()}
        memory_kib = sum(
            proc_field(server.pid, "status", "VmRSS") for server in system.servers
        )
        return times | counts | {"memory_mib": memory_kib / 1_024}
