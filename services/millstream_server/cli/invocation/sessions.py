"""Finds the session that ``millstream login`` has stored for a cluster."""

import hashlib
import os
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from millstream.shared.state_folder import state_folder
from millstream_server.cli.invocation.properties import BOOTSTRAP

_TOKEN_FILE = "token.file"
_CREDENTIALS = ("token", _TOKEN_FILE, "username", "password", "ssl.certificate.location")


def session_file(bootstrap_servers: str, environment: Mapping[str, str]) -> Path:
    """Return the file for a cluster's session. It depends on the addresses, because a server could
    claim any cluster id to obtain the session of that cluster."""
    addresses = sorted(_addresses(bootstrap_servers))
    name = hashlib.sha256(",".join(addresses).encode(errors="replace")).hexdigest()[:32]
    return _folder(environment) / name


def servers_file(session: Path) -> Path:
    """Return the file with the bootstrap servers of the login that created a session."""
    return session.with_suffix(".servers")


def tls_file(session: Path) -> Path:
    """Return the file that exists if a session's login used TLS. It has the path of the CA's
    certificate, or is empty for the system's CAs."""
    return session.with_suffix(".tls")


def expiry_file(session: Path) -> Path:
    """Return the file with the time at which a session expires, in milliseconds since 1970."""
    return session.with_suffix(".expiry")


def delete(session: Path) -> None:
    """Delete all files of a session. Raises OSError."""
    for path in (session, servers_file(session), tls_file(session), expiry_file(session)):
        path.unlink(missing_ok=True)


def _is_expired(session: Path) -> bool:
    try:
        return int(expiry_file(session).read_bytes()) <= time.time() * 1000
    except OSError, ValueError:  # the cluster decides
        return False


def sessions_for(bootstrap_servers: str, environment: Mapping[str, str]) -> list[Path]:
    """Return the sessions whose login named all of these servers, newest first."""
    wanted = _addresses(bootstrap_servers)
    exact = session_file(bootstrap_servers, environment)
    found = []
    with suppress(OSError):  # the user has never logged in
        for path in _folder(environment).iterdir():
            with suppress(OSError, UnicodeError):  # a logout may be deleting the files
                if path == exact or (
                    not path.suffix and wanted <= _addresses(servers_file(path).read_text("utf-8"))
                ):
                    found.append((path.stat().st_mtime_ns, path))
    return [path for _, path in sorted(found, reverse=True)]


def _addresses(bootstrap_servers: str) -> set[str]:
    addresses = bootstrap_servers.lower().split(",")
    return {address.strip().removeprefix("https://") for address in addresses}


def _folder(environment: Mapping[str, str]) -> Path:
    return state_folder(environment) / "sessions"


def has_credentials(properties: Mapping[str, str]) -> bool:
    """Return True if the client settings name a token, a user or a client certificate."""
    return any(map(properties.get, _CREDENTIALS))


def with_session(
    properties: dict[str, str], environment: Mapping[str, str], *, even_if_expired: bool = False
) -> dict[str, str]:
    """Add the cluster's session, if there is one and the settings have no other credentials. An
    expired session is skipped, because the address may now belong to another cluster."""
    if has_credentials(properties):
        return properties
    stored = sessions_for(properties[BOOTSTRAP], environment)
    paths = [path for path in stored if even_if_expired or not _is_expired(path)]
    if not paths:
        return properties
    return {**_missing_tls_settings(paths[0], properties), **properties, _TOKEN_FILE: str(paths[0])}


def _missing_tls_settings(session: Path, properties: Mapping[str, str]) -> dict[str, str]:
    """Return the TLS settings of the session's login, except for those that the user has set."""
    if "PLAINTEXT" in properties.get("security.protocol", "").upper():
        return {}
    try:
        ca_path = os.fsdecode(tls_file(session).read_bytes())
    except OSError:
        return {}
    stored = {"security.protocol": "SSL", "ssl.ca.location": ca_path}
    return {name: value for name, value in stored.items() if value and not properties.get(name)}


def skips_expired_session(properties: Mapping[str, str], environment: Mapping[str, str]) -> bool:
    """Return True if the client settings have no credentials because their session has expired."""
    if _TOKEN_FILE in properties or has_credentials(properties):
        return False
    return any(map(_is_expired, sessions_for(properties[BOOTSTRAP], environment)))


def uses_session(properties: Mapping[str, str], environment: Mapping[str, str]) -> bool:
    """Return True if the client settings log in with a stored session."""
    return Path(properties.get(_TOKEN_FILE, "")).parent == _folder(environment)
