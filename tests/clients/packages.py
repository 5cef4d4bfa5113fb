#!/usr/bin/env python3
"""Builds the wheel and the npm package, installs them elsewhere, and runs their examples.

The examples are the code blocks of each README, docs/reference/clients.md and clients/examples.md.
A line that prints ends with a comment that says what it prints.
"""

import argparse
import json
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent))
from harness.processes import Cluster, await_that, cluster, free_address

CLIENTS = HERE.parent.parent / "clients"
REFERENCE = CLIENTS.parent / "docs/reference/clients.md"
EXAMPLES = CLIENTS / "examples.md"
# Runs of each example between two steps of an upgrade.
RUNS_BETWEEN = 10


def run(command: str, *more: str | Path, cwd: Path) -> str:
    line = [*command.split(), *more]
    done = subprocess.run(line, cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise SystemExit(f"FAILED: {line}:\n{done.stdout}{done.stderr}")
    return done.stdout


def code_blocks(page: Path, language: str) -> list[str]:
    fenced = rf"^```{language}\n(.*?)^```"
    return re.findall(fenced, page.read_text(), re.DOTALL | re.MULTILINE)


@dataclass
class Installed:
    """A client in a folder of its own. `compile` makes a command of a program's text."""

    name: str
    language: str
    folder: Path
    compile: Callable[[str], str]

    def for_upgrade(self) -> list[str]:
        """Returns the lines that connect, and the example of siblings."""
        connect, *examples = code_blocks(EXAMPLES, self.language)
        [siblings] = [example for example in examples if "client.update(" in example]
        return [connect, siblings]

    def program(self, blocks: list[str], http: list[str]) -> Callable[[], None]:
        text = "\n".join(blocks).replace("localhost:8080", '", "'.join(http))
        # The two clients are in use at the same time.
        command = self.compile(text.replace('"shop"', f'"shop-{self.name}"'))
        expected = re.findall(r"(?:print|console\.log)\(.* (?:#|//) (.*)", text)
        assert expected

        def check() -> None:
            if (printed := run(command, cwd=self.folder).splitlines()) != expected:
                raise SystemExit(f"FAILED: {self.name}: {printed}, not {expected}")

        return check


def install_python(to: Path, folder: Path) -> Installed:
    folder.mkdir()
    run(f"{sys.executable} -m venv venv", cwd=folder)
    run("venv/bin/pip wheel --no-deps", CLIENTS / "python", cwd=folder)
    [wheel] = folder.glob("dynamokv-*.whl")
    run("venv/bin/pip install", shutil.copy(wheel, to), cwd=folder)

    def compile(text: str) -> str:
        (folder / "page.py").write_text(text)
        return "venv/bin/python page.py"

    return Installed("python", "python", folder, compile)


def install_typescript(to: Path, folder: Path) -> Installed:
    folder.mkdir()
    source = CLIENTS / "typescript"
    if not (source / "node_modules").exists():
        run("npm ci --no-audit --no-fund", cwd=source)
    run("npm pack --pack-destination", folder, cwd=source)
    [package] = folder.glob("dynamokv-*.tgz")
    (folder / "package.json").write_text('{"type": "module"}')
    run("npm install --no-audit --no-fund", shutil.copy(package, to), cwd=folder)
    check_commonjs(folder)

    def compile(text: str) -> str:
        (folder / "page.ts").write_text(text)
        tsc = source / "node_modules/.bin/tsc"
        run("node", tsc, "--strict", "--module", "nodenext", "page.ts", cwd=folder)
        return "node page.js"

    return Installed("typescript", "ts", folder, compile)


def check_commonjs(folder: Path) -> None:
    # With this flag, `require` loads no ES module, as in Jest.
    loads = 'new (require("dynamokv").Client)()'
    run("node --no-experimental-require-module --eval", loads, cwd=folder)

    # Otherwise a program that has both `require` and `import` gets each class once.
    same = 'import("dynamokv").then((kv) => assert(kv.Client === require("dynamokv").Client))'
    run("node --eval", same, cwd=folder)


def upgrade(nodes: Cluster, program: str, examples: list[Callable[[], None]]) -> None:
    """Restarts one node after the other as `program`, while the examples run without a pause."""
    runs, ended = [0] * len(examples), threading.Event()

    def loop(index: int) -> None:
        while not ended.is_set():
            examples[index]()
            runs[index] += 1

    with ThreadPoolExecutor() as threads:
        loops = [threads.submit(loop, index) for index in range(len(examples))]

        def let_run() -> None:
            before = list(runs)
            await_that(
                "the examples go on",
                lambda: (
                    any(each.done() for each in loops)
                    or all(
                        now >= then + RUNS_BETWEEN for now, then in zip(runs, before)
                    )
                ),
            )

        try:
            let_run()
            nodes.program = program
            for index in range(len(nodes.nodes)):
                nodes.stop(index, signal.SIGTERM)
                let_run()
                nodes.restart(index)
                await_that("the node is back", nodes.is_formed)
                await_that("all nodes are live", nodes.is_live)
                let_run()
        finally:
            ended.set()
        for each in loops:
            each.result()
    print(f"upgraded during {' and '.join(map(str, runs))} runs of the examples")


def is_on(nodes: Cluster, switch: str) -> bool:
    views = [nodes.run(f"settings -o json --node {node}") for node in nodes.addresses]
    rows = [row for view in views for row in json.loads(view)["settings"]]
    return {row["value"] for row in rows if row["name"] == switch} == {"on"}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the program `dynamokv`")
    parser.add_argument("--to", type=Path, help="a folder that keeps the packages")
    parser.add_argument(
        "--upgrade-from", type=Path, help="an earlier program, to start the nodes with"
    )
    options = parser.parse_args()
    program = str(options.program.resolve())
    first = str((options.upgrade_from or options.program).resolve())
    with tempfile.TemporaryDirectory() as name:
        work, http = Path(name), [free_address() for _ in range(3)]
        to = (options.to or work).resolve()
        to.mkdir(parents=True, exist_ok=True)
        clients = [install_python(to, work / "py"), install_typescript(to, work / "ts")]
        with cluster(first, work / "nodes", 3, http=http) as nodes:
            if options.upgrade_from:
                examples = [c.program(c.for_upgrade(), http) for c in clients]
                upgrade(nodes, program, examples)
            await_that("maps are on", lambda: is_on(nodes, "crdts"))
            for command in code_blocks(EXAMPLES, "sh"):
                if command.startswith("dynamokv"):
                    nodes.run(command.removeprefix("dynamokv"))
            for client in clients:
                for page in (CLIENTS / client.name / "README.md", REFERENCE, EXAMPLES):
                    client.program(code_blocks(page, client.language), http)()
                    print(f"{client.name}: the examples of {page.name} work")


if __name__ == "__main__":
    main()
