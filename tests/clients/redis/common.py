"""What the scripts need: their arguments, and the libraries from their registries."""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent


def parser(description: str) -> argparse.ArgumentParser:
    made = argparse.ArgumentParser(description=description)
    store = made.add_mutually_exclusive_group(required=True)
    store.add_argument("program", nargs="?", help="path of dynamokv")
    store.add_argument(
        "--address",
        metavar="HOST:PORT",
        help="a running server in place of a cluster, such as Redis; its keys may be deleted",
    )
    return made


def install_python(folder: Path) -> str:
    """Returns a Python that has the libraries of requirements.txt."""
    subprocess.run([sys.executable, "-m", "venv", folder / "python"], check=True)
    python = str(folder / "python/bin/python")
    pip = [python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, "--requirement", str(HERE / "requirements.txt")], check=True)
    return python


def install_node(folder: Path, script: str) -> Path:
    """Returns a copy of a script, beside the libraries of package.json."""
    place = folder / "node"
    place.mkdir()
    for name in ("package.json", "package-lock.json", script):
        shutil.copy(HERE / name, place)
    npm = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
    subprocess.run(npm, cwd=place, check=True)
    return place / script
