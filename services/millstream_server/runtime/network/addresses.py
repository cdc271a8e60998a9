"""Parses, formats and classifies ``host:port`` addresses. IPv6 hosts are in brackets."""

import ipaddress
from functools import lru_cache
from urllib.parse import unquote, urlsplit

from millstream_metadata.security.acls import normalized_host

_PORT_MAX = 65535
#: The IPv4 and IPv6 wildcard addresses.
EVERYWHERE = frozenset({"0.0.0.0", "::"})


def split_address(address: str) -> tuple[str, int]:
    """Split ``host:port``. The host of ``[v6]:port`` is returned without brackets and in its short
    form, so that different spellings compare as equal. Raises ValueError."""
    host, colon, port = address.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    if not colon or not host or not port.isdigit() or int(port) > _PORT_MAX:
        raise ValueError(f"{address!r} is not host:port")
    if bracketed or ":" in host:
        host = _short_v6(host[1:-1]) if bracketed else ""
        if not host:
            raise ValueError(f"{address!r} is not host:port; write IPv6 as [::1]:9092")
    return host, int(port)


def join_address(host: str, port: int) -> str:
    """``host:port``, with brackets around an IPv6 host."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_host(host: str, named: str) -> bool:
    """True if ``named``, a name or address from a certificate, matches the host."""
    return host == named or (":" in named and _short_v6(named) == host)


def _short_v6(host: str) -> str:
    """The short form of an IPv6 address; empty if the host is not one."""
    try:
        return str(ipaddress.IPv6Address(host))
    except ValueError:
        return ""


def peer_host(peer: str) -> str:
    """The host of a gRPC peer such as ``ipv4:127.0.0.1:5000``, without the port, which changes with
    every connection."""
    return unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]") or peer


@lru_cache(maxsize=4096)
def client_host(address: str) -> str:
    """The IP address in a gRPC peer or in a plain host, in its standard spelling."""
    host = peer_host(address) if address.startswith("ipv") else address
    try:
        return normalized_host(host)
    except ValueError:
        return host


def is_loopback(host: str) -> bool:
    """True if the host is certainly a loopback address."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def is_protected_url(text: str) -> bool:
    """True for a URL without credentials that uses https, or http on loopback."""
    if not (text.isascii() and text.isprintable()) or " " in text:
        return False
    try:
        url = urlsplit(text)
        if not url.hostname or url.port == 0 or "@" in url.netloc:
            return False
    except ValueError:
        return False
    return url.scheme == "https" or (url.scheme == "http" and is_loopback(url.hostname))


def own_address(listener_host: str, port: int) -> str:
    """The address at which a process can connect to its own listener. A listener on ``[::]``
    accepts IPv4 too, and ``::1`` is missing where IPv6 is disabled."""
    return join_address("127.0.0.1" if listener_host in EVERYWHERE else listener_host, port)
