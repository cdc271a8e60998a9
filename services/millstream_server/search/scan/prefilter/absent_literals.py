"""Shows that literals are absent from some data, with less than one pass for each.

A query for a level has about twenty literals, most of which belong to formats that a log does not
use. For example, data without the byte ``>`` lacks syslog's ``0>``, and data without ``00:00:00.``
lacks the literals of all formats that have such a time.
"""

from collections import defaultdict
from collections.abc import Collection

import stringzilla

from millstream_server.search.scan.prefilter.raw_bytes import Data, zero_digits

# A shorter part of a literal is rarely absent.
_SHARED_BYTES_MIN = 5
_SHARED_BYTES_MAX = 10
# Many logs have these only in the binary parts of batches. One byte is found five times faster than
# several. Of all literals, only the case-sensitive keys of levels have capital letters.
_RARE_BYTES = b">]Y"
_WINDOW_BYTES = 8 * 1024
_BYTES_PER_WINDOW = 64 * 1024


class AbsentLiterals:
    """Excludes literals by a rare byte, or by a part that several of them share."""

    def __init__(self, literals: Collection[bytes]) -> None:
        # Each literal that has a rare byte, its zeroed form, and that byte.
        self._by_byte: list[tuple[bytes, bytes, bytes]] = []
        by_part: dict[bytes, set[bytes]] = defaultdict(set)
        for literal in literals:
            zeroed = zero_digits(literal)
            if rare := bytes(byte for byte in _RARE_BYTES if byte in literal):
                self._by_byte.append((literal, zeroed, rare[:1]))
                continue
            for size in range(_SHARED_BYTES_MIN, _SHARED_BYTES_MAX + 1):
                for start in range(min(len(literal) - size + 1, _SHARED_BYTES_MAX)):
                    by_part[zeroed[start : start + size]].add(literal)
        self._by_part: dict[bytes, set[bytes]] = {}
        remaining = set(literals)
        for part in sorted(by_part, key=len, reverse=True):
            sharing = by_part[part] & remaining
            if len(sharing) > 1:
                self._by_part[part] = sharing
                remaining -= sharing

    def absent_from(self, data: Data, zeroed: bytes) -> set[bytes]:
        """Return some of the literals that the data lacks. ``zeroed`` is ``zero_digits(data)``."""
        absent: set[bytes] = set()
        if len(data) < _BYTES_PER_WINDOW:
            return absent
        for part, literals in self._by_part.items():
            if not stringzilla.contains(zeroed, part):
                absent |= literals
        for literal, zeroed_literal, byte in self._by_byte:
            end = 0
            for _ in range(len(data) // _BYTES_PER_WINDOW):
                at = stringzilla.find(data, byte, end)
                if at < 0:
                    absent.add(literal)
                    break
                start = max(0, at - len(literal))
                end = at + _WINDOW_BYTES
                if stringzilla.contains(zeroed, zeroed_literal, start, end + len(literal)):
                    break
        return absent
