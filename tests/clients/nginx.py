"""A real nginx that balances requests over nodes."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.processes import await_that, free_address, running

SETTINGS = {
    "nginx": "",
    # The limit is below the size of the parts that clients make of a batch.
    "nginx-gzip": "gzip on; gzip_types *; gzip_min_length 1; client_max_body_size 256k;",
}
TEMPORARY = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


@contextmanager
def started(folder: Path, upstreams: list[str], settings: str) -> Iterator[str]:
    """Yields the address of the proxy."""
    program = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
    if not program:
        raise SystemExit("FAILED: nginx is missing: run `scripts/setup.sh nginx`")

    address = free_address()
    servers = " ".join(f"server {upstream};" for upstream in upstreams)
    paths = " ".join(f"{name}_temp_path {name};" for name in TEMPORARY)
    folder.mkdir()
    # Without a master, no worker outlives a kill.
    (folder / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid nginx.pid; error_log stderr;
        events {{}}
        http {{
            access_log off; {paths}
            {settings}
            upstream nodes {{ {servers} }}
            server {{ listen {address}; location / {{ proxy_pass http://nodes; }} }}
        }}
    """)

    with running([program, "-p", str(folder), "-c", "nginx.conf"], folder / "log"):
        await_that("nginx listens", (folder / "nginx.pid").exists)
        yield address
