"""Copies the few parts of stored bytes that need a slow search out of the plain text around them.

Every escape contains one of a few special bytes, such as the backslash. In many logs, only stack
traces and the binary parts of batches have these. One fast pass finds them, and the slower searches
then read only an *excerpt* of about 2 KiB at each place. For example, a megabyte of access logs
with one stack trace may have two excerpts: the start of the batch, and that stack trace.
This saves a quarter of the time for a rare word in unsealed JSON, and nothing in mixed logs.
"""

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.fields.spelling.raw_bytes import Data, lower, occurrences

#: An excerpt includes this much of the plain text on each side.
MARGIN_BYTES = 64
_EXCERPT_BYTES = 2048
# Excerpts save time only while they make up less than one part in this many.
_EXCERPTED_PARTS = 6
_BLANK = b" \t\r\n:"
# This byte may be part of an escape, so it fits every literal. No literal begins with it.
_SEPARATOR = b"\x80"


def excerpts_of(data: Data, special_bytes: bytes) -> "Excerpts | None":
    """Return the parts of the data around its special bytes, or None if there are many."""
    places = []
    end = 0
    # A batch begins with binary columns, so the start of the data may have more than its share.
    needed_bytes = -(len(data) // 4)
    while (at := byte_kernels.find_first_of(data, special_bytes, end)) >= 0:
        needed_bytes += _EXCERPT_BYTES * _EXCERPTED_PARTS
        if needed_bytes > at:
            return None
        # Any amount of white space may separate journald's array from its key.
        if (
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

    def occurrences_in_data(self, literals: Sequence[bytes], count_max: int) -> list[int] | None:
        """Return the positions of literals in all of the lowered data, or None if there are more
        than ``count_max``. A position within a margin may be returned twice.

        The literals must fit into a margin, and the text between the excerpts must be ASCII. Case
        folding then lowers that text, with AVX2 nearly three times faster than ``lower``.
        """
        positions: list[int] = []
        for literal in literals:
            found = occurrences(self.lowered, literal, count_max - len(positions))
            if found is None:
                return None
            if found:
                positions += self._in_data(found)
        data = self._data
        start = 0
        find = byte_kernels.find
        for end in (*self._places, len(data)):
            if start < end:
                text = byte_kernels.utf8_uncased_fold(data[start:end])
                for literal in literals:
                    at = -1
                    while (at := find(text, literal, at + 1)) >= 0:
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
