"""Writes keys, certificates and the settings that refer to them."""

import os
import tempfile
from collections.abc import Mapping
from pathlib import Path

from millstream_server.runtime.system.platform import sync_all


def write_file(
    path: Path, content: bytes, *, is_secret: bool = False, replace: bool = True
) -> None:
    """Write a file atomically. Only the owner can read a secret, even during the write. Raises
    OSError, and FileExistsError if the file exists and ``replace`` is False."""
    descriptor, partial = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with open(descriptor, "wb") as file:
            os.fchmod(descriptor, 0o600 if is_secret else 0o644)
            file.write(content)
            file.flush()
            sync_all(descriptor)
        (os.replace if replace else os.link)(partial, path)
    finally:
        Path(partial).unlink(missing_ok=True)


def write_properties(path: Path, settings: Mapping[str, str]) -> None:
    """Write a ``.properties`` file."""
    # The library's writer escapes colons and backslashes, and programs such as kcat keep escapes.
    text = "".join(f"{key}={value}\n" for key, value in settings.items())
    write_file(path, text.encode())


def node_tls_settings(folder: Path, stem: str) -> dict[str, str]:
    """Return the settings of the node whose certificate is ``STEM.pem``."""
    return {
        "tls.certificate.file": str(folder / f"{stem}.pem"),
        "tls.key.file": str(folder / f"{stem}.key"),
        "tls.ca.file": str(folder / "ca.pem"),
    }


def client_tls_settings(folder: Path, bootstrap_servers: str) -> dict[str, str]:
    """Return the settings of a client that trusts the CA in the folder."""
    return {
        "bootstrap.servers": bootstrap_servers,
        "security.protocol": "SSL",
        "ssl.ca.location": str(folder / "ca.pem"),
    }
