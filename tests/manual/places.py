"""The two places where a page can run: an empty folder, or the machines of machines.sh."""

import os
import subprocess
import sys
from pathlib import Path

from shell import Shell

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests"))
from harness.network import isolate

# nginx writes to these folders unless its configuration names others.
NGINX_FOLDERS = [Path("/run"), Path("/var/lib/nginx"), Path("/var/log/nginx")]


def can_isolate() -> bool:
    user = "--map-root-user" if os.geteuid() else ""
    probe = f"unshare {user} --net --uts --pid --fork --mount-proc true"
    return subprocess.run(probe, shell=True, check=False).returncode == 0


def in_folder(program: Path, work: Path) -> dict[str, Shell]:
    """Starts this script again in namespaces, whose processes and files all end with it."""
    isolate()

    # In memory, no request times out because other programs keep the disk busy.
    for folder in filter(Path.exists, [work, *NGINX_FOLDERS]):
        subprocess.run(["mount", "-n", "-t", "tmpfs", "tmpfs", folder], check=True)

    for name in ("bin", "node_modules", "page"):
        (work / name).mkdir()
    (work / "bin/dynamokv").symlink_to(program)
    (work / "bin/xdg-open").symlink_to("/bin/true")  # No page opens a browser.
    (work / "node_modules/dynamokv").symlink_to(ROOT / "clients/typescript")

    path = f"{work}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin"
    environment = [
        f"PATH={path}",
        f"HOME={work}",
        f"TMPDIR={work}",
        f"RUSTUP_HOME={os.environ.get('RUSTUP_HOME', Path.home() / '.rustup')}",
        f"CARGO_HOME={Path.home() / '.cargo'}",
        f"CHECKOUT={ROOT}",
        f"PYTHONPATH={ROOT}/clients/python/src",
        "LANG=C.UTF-8",
    ]
    environment += [
        f"{name}={value}"
        for name, value in os.environ.items()
        if name.startswith("CARGO_")
    ]
    return {"": Shell(["env", "-i", f"--chdir={work}/page", *environment])}


def on_machines() -> dict[str, Shell]:
    """Logs in on each machine. A command without a machine in its prompt runs on `admin`."""
    shells = {}
    for machine in os.environ["MACHINES"].split():
        name, init = machine.split("=")
        enter = f"nsenter --target {init} --mount --net --pid --uts --ipc"
        login = "env -i /usr/bin/sudo --login --user ada"
        shells[name] = Shell(f"{enter} {login}".split(), Path(f"/proc/{init}/root"))
    return {"": shells["admin"], **shells}
