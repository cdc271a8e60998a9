"""Finds the client behind trusted proxies. This module does no I/O.

Each proxy appends the address of its own peer to ``X-Forwarded-For``, but the client can write
anything before that. So the header is read from the right, up to the first address that is not a
trusted proxy. With ``10.0.0.0/8`` trusted, the client in ``192.0.2.1, 192.0.2.2, 10.0.0.3`` is
``192.0.2.2``.
"""

from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv6Network, ip_address, ip_network
from typing import Any

from millstream_metadata.security.acls import normalized_host
from millstream_server.runtime.network.addresses import client_host, split_address

FORWARDED_FOR = "x-forwarded-for"
# An arbitrary limit on the work for one header. Real chains have two or three proxies.
_HOPS_MAX = 16


def check_networks(entries: tuple[str, ...]) -> tuple[str, ...]:
    """Return the entries of ``trusted.proxies``. Raises ValueError."""
    for entry in entries:
        try:
            network = ip_network(entry)
        except ValueError:
            raise ValueError(
                f"{entry!r} is not an IP address, or a network such as 10.0.1.0/24"
            ) from None
        if isinstance(network, IPv6Network) and network.network_address.ipv4_mapped:
            raise ValueError(f"write {entry!r} as an IPv4 address")
        if network.prefixlen == 0:
            raise ValueError(f"{entry!r} would let every client choose its address")
    return entries


class TrustedProxies:
    """The addresses and networks in ``trusted.proxies``."""

    def __init__(self, entries: Iterable[str]) -> None:
        self._networks = [ip_network(entry) for entry in entries]

    def forwarded_host(self, peer: str, headers: Iterable[tuple[str, Any]]) -> str:
        """Return the client's IP address, or the empty string unless a trusted proxy names one."""
        if not self._is_trusted(client_host(peer)):
            return ""
        entries = ",".join(value for name, value in headers if name == FORWARDED_FOR).split(",")
        host = ""
        for entry in reversed(entries[-_HOPS_MAX:]):
            try:
                host = _host_in(entry.strip())
            except ValueError:
                break
            if not self._is_trusted(host):
                break
        return host

    def _is_trusted(self, host: str) -> bool:
        try:
            address = ip_address(host)
        except ValueError:  # the connection has already closed
            return False
        return any(address in network for network in self._networks)


def _host_in(entry: str) -> str:
    with suppress(ValueError):  # only some load balancers add the port
        entry, _ = split_address(entry)
    return normalized_host(entry.strip("[]"))
