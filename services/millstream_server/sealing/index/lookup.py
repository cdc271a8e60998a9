"""Finds the row groups that may contain the texts that a query requires.

For example, a trace ID of 32 characters has 27 windows. They are looked up in four *rounds* of up
to eight windows, and each window costs one read. A row group is ruled out as soon as its
bitmap lacks a bit, so the first round or two are usually the only ones for a file without the ID.
"""

from collections.abc import Iterable
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.index.windows import (
    Windows,
    all_hashes,
    bits_in_slice,
    folded,
    windows_in,
)

# Each window costs a read. The first round usually rules out all row groups that lack an ID.
_WINDOWS_PER_ROUND = 8
_ROUNDS_MAX = 8

_Groups = NDArray[np.int64]


class _LookupRound:
    """Some windows of a text, which are looked up together."""

    def __init__(self, windows: Windows) -> None:
        hashes, thinning_counts = all_hashes(windows)
        stripes, fractions = hashes
        self.stripes: list[int] = sorted(set(stripes.tolist()))
        # The arrays have a row for each bit, and get a column for each row group.
        self._rows = np.searchsorted(self.stripes, stripes)[:, np.newaxis]
        self._fractions = fractions[:, np.newaxis]
        self._thinning_counts = thinning_counts[:, np.newaxis]

    def narrow(self, index: SearchIndex, starts: NDArray[np.int64], groups: _Groups) -> _Groups:
        """Return the row groups whose bitmaps have all the bits that their thinning sets."""
        data = np.frombuffer(b"".join(map(index.stripe, self.stripes)), np.uint8)
        bits = bits_in_slice(self._fractions, starts[groups + 1] - starts[groups])
        found = data[self._rows * starts[-1] + starts[groups] + (bits >> 3)] >> (bits & 7)
        is_left_out = np.take(index.thinnings, groups) >= self._thinning_counts
        remaining: _Groups = groups[(found & 1 | is_left_out).all(axis=0)]
        return remaining


#: For each requirement, the rounds of each of its alternative texts.
_LookupPlan = list[list[list[_LookupRound]]]


class TextLookup:
    """Sets of texts. A matching record contains a text of every set, in any letter case, either in
    its raw bytes or after decoding."""

    def __init__(self, required: Iterable[Iterable[str]]) -> None:
        self._required = list(map(list, required))

    @cached_property
    def _plan(self) -> _LookupPlan:
        return _plan_for(self._required, "utf-8")

    @cached_property
    def _ascii_plan(self) -> _LookupPlan:
        """Uses only the windows that are the same in every version of Unicode."""
        return _plan_for(self._required, "ascii")

    def candidates(self, index: SearchIndex, groups: Iterable[int]) -> list[int]:
        """Return those of the row groups that may have a match, in the same order. Raises
        UnusableIndexError."""
        remaining = list(groups)
        if not index.has_current_normalization:
            return remaining
        starts = np.array(index.slice_starts)
        for texts in self._plan if index.has_current_unicode else self._ascii_plan:
            if not remaining:
                break
            excluded = set(remaining)
            index.announce(stripe for rounds in texts for stripe in rounds[0].stripes)
            for rounds in texts:
                possible = np.fromiter(excluded, np.int64)
                for number, lookup_round in enumerate(rounds):
                    if not len(possible):
                        break
                    if number == 1:  # A text that has passed one round will probably pass all.
                        index.announce(stripe for later in rounds[1:] for stripe in later.stripes)
                    possible = lookup_round.narrow(index, starts, possible)
                excluded.difference_update(possible.tolist())
            remaining = [group for group in remaining if group not in excluded]
        return remaining


def _plan_for(required: list[list[str]], encoding: str) -> _LookupPlan:
    """Omit the sets with a text that has no window, and is thus possible everywhere."""
    sets = [
        [windows_in(folded(text.encode(encoding, "replace"))) for text in texts]
        for texts in required
    ]
    usable = [texts for texts in sets if texts and all(len(text.kinds) for text in texts)]
    return [list(map(_rounds_for, texts)) for texts in usable]


def _rounds_for(windows: Windows) -> list[_LookupRound]:
    """Spread each round over the whole text, because its rare part may be anywhere."""
    step = -(-len(windows.kinds) // _WINDOWS_PER_ROUND)
    count = min(step, _ROUNDS_MAX)
    firsts = (number * step // count for number in range(count))
    return [_LookupRound(windows.take(slice(first, None, step))) for first in firsts]
