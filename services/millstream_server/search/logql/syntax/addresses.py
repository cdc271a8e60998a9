"""Parses IP addresses, and the argument of ``ip()``."""

import ipaddress
from typing import NamedTuple

Address = ipaddress.IPv4Address | ipaddress.IPv6Address


class AddressRange(NamedTuple):
    """The addresses from ``first`` to ``last``, which have the same version."""

    first: Address
    last: Address

    def includes(self, address: Address) -> bool:
        """True if an address is in the range."""
        is_comparable = address.version == self.first.version
        return is_comparable and int(self.first) <= int(address) <= int(self.last)


def parse_address(text: str) -> Address | None:
    """Return an IPv4 or IPv6 address, or None if the text is invalid."""
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None


def parse_address_range(text: str) -> AddressRange:
    """Parse one address, a range or a network in CIDR notation. Raises ValueError."""
    if "/" in text:
        network = ipaddress.ip_network(text, strict=False)
        return AddressRange(network.network_address, network.broadcast_address)
    first_text, dash, last_text = text.partition("-")
    first = ipaddress.ip_address(first_text)
    last = ipaddress.ip_address(last_text) if dash else first
    if first.version != last.version or int(first) > int(last):
        raise ValueError("the range is empty")
    return AddressRange(first, last)
