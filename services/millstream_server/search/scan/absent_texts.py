"""Shows that texts are absent from some data, with less than one pass for each.

A query for a level has about twenty texts, most of which belong to formats that a log does not use.
"""

from collections import defaultdict
from collections.abc import Collection

import stringzilla

from millstream_server.search.scan.raw_bytes import Data, zero_digits

# A shorter part of a text is rarely absent.
_SHARED_BYTES_MIN = 5
_SHARED_BYTES_MAX = 10
# Many logs have these only in the binary parts of batches. One byte is found five times faster than
# several. Of all texts, only the case-sensitive keys of levels have capital letters.
_RARE_BYTES = b">]Y"
_WINDOW_BYTES = 8 * 1024
_BYTES_PER_WINDOW = 64 * 1024


class AbsentTexts:
    """Excludes texts by a rare byte, or by a part that several of them share."""

    def __init__(self, texts: Collection[bytes]) -> None:
        self._by_byte: list[tuple[bytes, bytes, bytes]] = []
        by_part: dict[bytes, set[bytes]] = defaultdict(set)
        for text in texts:
            zeroed = zero_digits(text)
            if rare := bytes(byte for byte in _RARE_BYTES if byte in text):
                self._by_byte.append((text, zeroed, rare[:1]))
                continue
            for size in range(_SHARED_BYTES_MIN, _SHARED_BYTES_MAX + 1):
                for start in range(min(len(text) - size + 1, _SHARED_BYTES_MAX)):
                    by_part[zeroed[start : start + size]].add(text)
        self._by_part: dict[bytes, set[bytes]] = {}
        remaining = set(texts)
        for part in sorted(by_part, key=len, reverse=True):
            if len(sharing := by_part[part] & remaining) > 1:
                self._by_part[part] = sharing
                remaining -= sharing

    def absent_from(self, data: Data, zeroed: bytes) -> set[bytes]:
        """Return some of the texts that the data lacks. ``zeroed`` is ``zero_digits(data)``."""
        absent: set[bytes] = set()
        if len(data) < _BYTES_PER_WINDOW:
            return absent
        for part, texts in self._by_part.items():
            if not stringzilla.contains(zeroed, part):
                absent |= texts
        for text, zeroed_text, byte in self._by_byte:
            end = 0
            for _ in range(len(data) // _BYTES_PER_WINDOW):
                if (at := stringzilla.find(data, byte, end)) < 0:
                    absent.add(text)
                    break
                start, end = max(0, at - len(text)), at + _WINDOW_BYTES
                if stringzilla.contains(zeroed, zeroed_text, start, end + len(text)):
                    break
        return absent
