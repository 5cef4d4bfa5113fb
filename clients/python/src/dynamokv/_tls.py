"""The TLS context of a client."""

import ssl
from functools import cache
from os import PathLike
from pathlib import Path

File = str | PathLike[str]
Cert = File | tuple[File, File]


def own_context(ca: File | None, cert: Cert | None) -> ssl.SSLContext | None:
    """Returns None if the context of the system will do."""
    if not ca and not cert:
        return None

    # `ssl` would not name a file that is missing.
    context = ssl.create_default_context(cafile=ca and Path(ca).resolve(strict=True))
    if cert:
        files = cert if isinstance(cert, tuple) else (cert, Path(cert).with_suffix(".key"))
        certificate, key = (Path(file).resolve(strict=True) for file in files)
        context.load_cert_chain(certificate, key)
    return context


def system_context() -> ssl.SSLContext:
    """Reads the authorities of the system once, since that costs as much as 50 requests."""
    return _context_for(ssl.get_default_verify_paths())


@cache
def _context_for(_paths: ssl.DefaultVerifyPaths) -> ssl.SSLContext:
    return ssl.create_default_context()
