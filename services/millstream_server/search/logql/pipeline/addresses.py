"""Finds IP addresses in lines and labels, for ``ip()``.

An address may have a port or punctuation next to it, as in ``from 10.0.0.1:443.`` or ``[::1]``. A
part of a longer number or name is not an address, so ``110.0.0.1`` does not contain ``10.0.0.1``.
"""

import re
from collections.abc import Iterator
from itertools import takewhile

from millstream_server.logs.columns.text_tests import TextPattern, TextTest, escaped
from millstream_server.search.logql.syntax.addresses import parse_address, parse_address_range

_IPV4_SHAPE = r"[0-9]{1,3}(?:\.[0-9]{1,3}){3}"
_IPV4 = re.compile(rf"(?<![0-9])(?<![0-9]\.){_IPV4_SHAPE}(?!\.?[0-9])")
_IPV6_SHAPE = "::|(?:[0-9A-Fa-f]{1,4}:){6}"
_WORD = re.compile(r"[\w:.]+", re.ASCII)


def address_test(addresses: str) -> TextTest:
    """Return the test whether a text contains an address of the argument of ``ip()``."""
    wanted = parse_address_range(addresses)
    is_ipv4 = wanted.first.version == 4

    def accepts(text: str) -> bool:
        candidates = _IPV4.findall(text) if is_ipv4 else _ipv6_candidates(text)
        found = map(parse_address, candidates)
        return any(address is not None and wanted.includes(address) for address in found)

    shape = (escaped(common_prefix(addresses)) or _IPV4_SHAPE) if is_ipv4 else _IPV6_SHAPE
    return TextTest(accepts, TextPattern(shape, is_exact=False))


def common_prefix(addresses: str) -> str:
    """Return a text with which every address of a range begins. IPv6 has many spellings."""
    first, last = parse_address_range(addresses)
    if first.version != 4:
        return ""
    if first == last:
        return str(first)
    octets = zip(first.packed, last.packed, strict=True)
    return "".join(f"{low}." for low, _ in takewhile(lambda pair: pair[0] == pair[1], octets))


def _ipv6_candidates(text: str) -> Iterator[str]:
    for found in _WORD.findall(text):
        if found.count(":") >= 2:
            word = found.rstrip(".")
            word = word if word.endswith("::") else word.removesuffix(":")
            # The address may follow a name, as in `client:2001:db8::1`.
            yield word if parse_address(word) else word.partition(":")[2]
