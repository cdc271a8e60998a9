"""Parses ``bootstrap.servers``: ``host:port``, or the console's address in a browser."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from millstream._errors import InvalidConfigError
from millstream.shared.secrets import masked

_HOST = r"(?P<host>\[[0-9A-Fa-f:.%]+\]|[^\s:/?#@\[\]]+)"
_PORT = r":(?P<port>[0-9]{1,5})"
_ADDRESS = re.compile(_HOST + _PORT)
# gRPC has no base path, so everything after the port is ignored.
_URL = re.compile(rf"(?P<scheme>https?)://{_HOST}(?:{_PORT})?(?:[/?#].*)?", re.IGNORECASE)
# The commas in a URL's password, query or fragment do not separate addresses.
_ENTRY = re.compile(r"\s*https?://(?:[^/]*@|[^,?#]*[?#]).*|[^,]+", re.IGNORECASE)
_DEFAULT_PORTS = {"http": 80, "https": 443}


class Bootstrap(NamedTuple):
    """The parsed value of ``bootstrap.servers``."""

    #: Each as ``host:port``.
    addresses: tuple[str, ...]
    #: True if an address was written with ``https://``.
    needs_tls: bool

    def __str__(self) -> str:
        """Return an equivalent value without the paths, queries and fragments of URLs."""
        scheme = "https://" if self.needs_tls else ""
        return ",".join(scheme + address for address in self.addresses)


def parse_bootstrap(value: str | Iterable[object]) -> Bootstrap:
    """Parse a list of addresses, or a text with commas between them. Raises InvalidConfigError."""
    parts = _ENTRY.findall(value) if isinstance(value, str) else value
    parsed = [_parse(entry) for part in parts if (entry := str(part).strip())]
    schemes = {scheme for scheme, _ in parsed}
    if schemes >= _DEFAULT_PORTS.keys():
        raise InvalidConfigError("bootstrap.servers must not mix http:// and https://")
    return Bootstrap(tuple(address for _, address in parsed), "https" in schemes)


def _parse(entry: str) -> tuple[str, str]:
    """Return the scheme, which may be empty, and ``host:port``."""
    if match := _URL.fullmatch(entry) or _ADDRESS.fullmatch(entry):
        scheme = match.groupdict().get("scheme", "").lower()
        port = match["port"] or _DEFAULT_PORTS[scheme]
        if 0 < int(port) < 65_536:
            return scheme, f"{match['host']}:{port}"
    scheme, separator, _ = entry.partition("://")
    hint = ""
    if separator and scheme.lower() not in _DEFAULT_PORTS:
        hint = f"; leave out the scheme {scheme}://"
    elif "@" in entry:
        hint = "; pass a user name and a password as separate settings"
    elif not separator and entry.count(":") > 1:
        hint = "; write IPv6 as [::1]:9092"
    raise InvalidConfigError(
        f"bootstrap.servers needs host:port or https://host, not {masked(repr(entry))}{hint}"
    )
