"""Separates the few parts of stored bytes that need a close look from the plain text between them.

In many logs, only stack traces and the binary parts of batches have any *telltale* bytes, such as
backslashes. One pass finds these parts, and the slower searches then read only their *excerpts*.
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

import stringzilla

from millstream_server.search.scan.raw_bytes import Data, lower, occurrences

#: An excerpt includes this much of the plain text on each side.
MARGIN_BYTES = 64
_EXCERPT_BYTES = 2048
# Excerpts save time only while they make up less than one part in this many.
_EXCERPTED_PARTS = 6
_BLANK = b" \t\r\n:"
# This byte may be part of a disguise, so it fits every needle. No needle begins with it.
_SEPARATOR = b"\x80"


def excerpts_of(data: Data, telltales: bytes) -> "Excerpts | None":
    """Return the parts of the data around its telltale bytes, or None if there are many."""
    places, end = [], 0
    # A batch begins with binary columns, so the start of the data may have more than its share.
    needed_bytes = -(len(data) // 4)
    while (at := stringzilla.find_first_of(data, telltales, end)) >= 0:
        needed_bytes += _EXCERPT_BYTES * _EXCERPTED_PARTS
        # Any amount of white space may separate journald's array from its key.
        if needed_bytes > at or (
            data[at - 1] in _BLANK
            and at > MARGIN_BYTES
            and not bytes(data[at - MARGIN_BYTES // 2 : at]).strip(_BLANK)
        ):
            return None
        places.append(at)
        end = at + _EXCERPT_BYTES
    return Excerpts(data, places)


class Excerpts:
    """The parts of some data that begin at these places, with their margins."""

    def __init__(self, data: Data, places: list[int]) -> None:
        self._data = data
        self._places = places
        reach = _EXCERPT_BYTES + MARGIN_BYTES
        self._parts = [
            data[at - MARGIN_BYTES if at > MARGIN_BYTES else 0 : at + reach] for at in places
        ]
        self.joined = _SEPARATOR.join(self._parts)
        self.lowered = lower(self.joined)

    def occurrences_in_data(self, needles: Sequence[bytes], count_max: int) -> list[int] | None:
        """Return the positions of needles in all of the lowered data, or None if there are more
        than ``count_max``. A position within a margin may be returned twice.

        The needles must fit into a margin, and the text between the excerpts must be ASCII. Case
        folding then lowers that text, with AVX2 nearly three times faster than ``lower``.
        """
        positions: list[int] = []
        for needle in needles:
            if (found := occurrences(self.lowered, needle, count_max - len(positions))) is None:
                return None
            positions += found and self._in_data(found)
        data, start, find = self._data, 0, stringzilla.find
        for end in (*self._places, len(data)):
            if start < end:
                text = stringzilla.utf8_uncased_fold(data[start:end])
                for needle in needles:
                    at = -1
                    while (at := find(text, needle, at + 1)) >= 0:
                        positions.append(start + at)
                        if len(positions) > count_max:
                            return None
            start = end + _EXCERPT_BYTES
        return positions

    def _in_data(self, in_joined: list[int]) -> list[int]:
        starts = list(accumulate([len(part) + len(_SEPARATOR) for part in self._parts], initial=0))
        positions = []
        for at in in_joined:
            index = bisect_right(starts, at) - 1
            positions.append(max(0, self._places[index] - MARGIN_BYTES) + at - starts[index])
        return positions
