"""Writes the generated parts of docs/reference/benchmarks.md, and names their build and machine."""

import datetime
import math
import os
import platform
import re
import shutil
import statistics
import subprocess
import tempfile
import textwrap
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs/reference"


def output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def checked_out_commit() -> str:
    """Marks the commit as dirty if code has changed. The pages that the scripts write may differ."""
    git = ["git", "-C", str(ROOT)]
    commit = output(*git, "rev-parse", "--short=8", "HEAD").strip()
    changes = output(*git, "diff", "--name-only", "HEAD", ":!docs", ":!README.md")
    return f"{commit}-dirty" if changes else commit


def new_results_folder(name: str, is_trial: bool) -> Path:
    now = time.strftime("%Y%m%d-%H%M%S", time.gmtime())
    suffix = "-quick" if is_trial else ""
    folder = ROOT / "target/benchmarks" / f"{now}-{name}{suffix}"
    folder.mkdir(parents=True)
    return folder


def fdatasync_ms(folder: str) -> float:
    """Returns the median time to append 1 KiB to a file and sync it."""
    times = []
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        for _ in range(500):
            begun = time.perf_counter()
            file.write(os.urandom(1024))
            os.fdatasync(file)
            times.append(time.perf_counter() - begun)
    return statistics.median(times) * 1_000


def machine(disk: str) -> dict[str, Any]:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return {
        "cores": len(os.sched_getaffinity(0)),
        "processor": model[1] if model else platform.machine(),
        "memory_gib": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30,
        "system": f"{platform.system()} {platform.release().partition('-')[0]}",
        "file_system": output("df", "--output=fstype", disk).split()[-1],
        "fdatasync_ms": fdatasync_ms(disk),
        "date": str(datetime.datetime.now(datetime.UTC).date()),
    }


def number(value: float) -> str:
    """Rounds to two digits, or to a whole number from 10 on."""
    rounded = float(f"{value:.2g}")
    if rounded >= 10 or rounded == 0:
        return f"{value:,.0f}"
    return f"{rounded:.{1 - math.floor(math.log10(rounded))}f}"


def table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    lines = ["| " + " | ".join(cells) + " |" for cells in (head, *rows)]
    return "\n".join([lines[0], "|---|" + "--:|" * (len(head) - 1), *lines[1:]])


def wrapped(block: str) -> str:
    """Wraps a paragraph or the items of a list. Leaves any other block as it is."""
    if block.startswith(("#", "|", "```", "![", "<!--")):
        return block
    is_list = block.startswith("- ")
    wrapper = textwrap.TextWrapper(
        100,
        subsequent_indent="  " * is_list,
        break_on_hyphens=False,
        break_long_words=False,
    )
    items = re.split(r"\n(?=- )", block)
    return "\n".join(wrapper.fill(" ".join(item.split())) for item in items)


def replace_part(path: Path, name: str, part: str) -> None:
    begin = f"<!-- begin generated: {name} -->"
    end = f"<!-- end generated: {name} -->"
    before, _, rest = path.read_text(encoding="utf-8").partition(begin)
    _, found, after = rest.partition(end)
    if not found:
        raise SystemExit(f"{path} has no place for a part: add {begin} and {end}")

    blocks = map(wrapped, part.strip().split("\n\n"))
    path.write_text(
        "\n\n".join([before + begin, *blocks, end + after]), encoding="utf-8"
    )


def method(about: dict[str, Any], is_mixed: bool) -> str:
    trial = "**This is a trial: its runs are too short to compare.**"
    mixed = "**Some sections are from another commit or machine: measure them again.**"
    return f"""\
The figures below are from a release build of commit {about["commit"]}, measured on {about["date"]}. The
machine has {about["cores"]} cores ({about["processor"]}) and {about["memory_gib"]:.0f} GiB of memory,
and runs {about["system"]}. An `fdatasync` of 1 KiB takes {number(about["fdatasync_ms"])} ms on its
disk ({about["file_system"]}). {trial if about["trial"] else ""} {mixed if is_mixed else ""}"""


def page_in(folder: Path) -> Path:
    """Returns the page of a folder, which starts as a copy of the manual's."""
    path = folder / "benchmarks.md"
    if not path.exists():
        shutil.copy(DOCS / path.name, path)
    return path


def write_part(folder: Path, name: str, part: str, about: dict[str, Any]) -> None:
    """Replaces a part and the method in the page of a folder."""
    path = page_in(folder)
    origin = (
        f"<!-- origin: {about['commit']}, {about['cores']} × {about['processor']} -->"
    )
    replace_part(path, name, f"{origin}\n\n{part}")

    origins = set(re.findall("<!-- origin: .*", path.read_text(encoding="utf-8")))
    replace_part(path, "method", method(about, is_mixed=len(origins) > 1))
