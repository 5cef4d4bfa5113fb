"""A real nginx that balances requests over nodes."""

import os
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.processes import await_that, free_address, running

SHIPPED = Path(__file__).resolve().parents[2] / "deploy/nginx/nginx.conf"
# nginx's defaults, with gzip and a limit below the size of the parts that clients make of a batch.
GZIP = """
    pid nginx.pid; error_log stderr;
    events {}
    http {
        access_log off;
        gzip on; gzip_types *; gzip_min_length 1; client_max_body_size 256k;
        upstream nodes { server 127.0.0.1:8081; server 127.0.0.1:8082; server 127.0.0.1:8083; }
        server { listen 127.0.0.1:8000; location / { proxy_pass http://nodes; } }
    }
"""
SETTINGS = {"nginx": SHIPPED.read_text(), "nginx-gzip": GZIP}
# The ports in these settings: that of the proxy, then those of the nodes.
PORTS = ("8000", "8081", "8082", "8083")
TEMPORARY = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


@contextmanager
def started(folder: Path, upstreams: list[str], settings: str) -> Iterator[str]:
    """Yields the address of the proxy."""
    program = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
    if not program:
        raise SystemExit("FAILED: nginx is missing: run `scripts/setup.sh nginx`")

    address = free_address()
    actual = dict(zip(PORTS, [address, *upstreams], strict=True))
    settings = re.sub(r"127\.0\.0\.1:(\d+)", lambda port: actual[port[1]], settings)
    paths = " ".join(f"{name}_temp_path {name};" for name in TEMPORARY)
    settings = settings.replace("http {", f"http {{ {paths}")

    folder.mkdir()
    # Without a master, no worker outlives a kill.
    (folder / "nginx.conf").write_text(f"daemon off; master_process off;\n{settings}")

    with running([program, "-p", str(folder), "-c", "nginx.conf"], folder / "log"):
        await_that("nginx listens", (folder / "nginx.pid").exists)
        yield address
