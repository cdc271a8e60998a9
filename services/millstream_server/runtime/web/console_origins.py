"""Decides which requests come from the console's own pages. This module does no I/O.

An origin that equals the request's host proves nothing by itself. By DNS rebinding, any site can
point its own name at a node, and its pages then have the origin of that node's port. So the host
must also be one whose address no other site controls.
"""

import ipaddress
import re

from msgspec import Struct

_AUTHORITY = re.compile(r"(?:([a-z0-9_.-]+)|\[([0-9a-f:.]+)\])(?::[0-9]{1,5})?")


class ConsoleOrigins(Struct, frozen=True):
    """The addresses at which browsers may use the console of one node.

    An *authority* is the value of a request's ``host`` or ``:authority`` header. Its port is not
    compared with the node's, because a forwarded port has another number.
    """

    #: The scheme of the node's port: http or https.
    scheme: str
    #: In lower case.
    advertised_host: str
    #: The setting ``console.origins``.
    listed: tuple[str, ...] = ()

    def may_call(self, origin: str, authority: str) -> bool:
        """True if a request with this origin was sent by the console. A listed origin is accepted
        with any authority, because a proxy may replace that."""
        return origin in self.listed or self.is_own_origin(origin, authority)

    def is_own_origin(self, origin: str, authority: str) -> bool:
        """True if an origin is that of the port itself, at a host that no other site controls."""
        return origin == f"{self.scheme}://{authority}" and self._is_own(authority)

    def may_load(self, authority: str) -> bool:
        """True if the console's files are served to a request with this authority."""
        listed = (origin.partition("://")[2] for origin in self.listed)
        return self._is_own(authority) or authority.lower() in listed

    def rejection(self, authority: str) -> str:
        """Explain what to change so that ``may_load`` accepts the authority."""
        if not host_of(authority):
            return "The request for the console has no valid Host header."
        return (
            f"This broker does not serve the console at {authority}: add "
            f"{self.scheme}://{authority.lower()} to console.origins, or the origin in the "
            "browser's address bar if a proxy is in between."
        )

    def _is_own(self, authority: str) -> bool:
        host = host_of(authority)
        return host in ("localhost", self.advertised_host) or _is_ip_address(host)


def host_of(authority: str) -> str:
    """Return the host in lower case and without brackets; empty if the authority is malformed."""
    match = _AUTHORITY.fullmatch(authority.lower())
    return "" if match is None else match[1] or match[2]


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
