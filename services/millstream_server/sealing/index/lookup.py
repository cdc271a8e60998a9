"""Finds the row groups and the zones that may contain the texts that a query requires.

For example, a trace ID of 32 characters has 27 windows. They are looked up in four *rounds* of up
to eight windows, and each window costs one read. A row group is ruled out as soon as its
bitmap lacks a bit, so the first round or two are usually the only ones for a file without the ID.
The vocabularies of the remaining row groups then show which of their zones have the words.
"""

from collections.abc import Iterable, Sequence
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from millstream_server.sealing.index.places import ALL_PLACES
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.index.vocabulary import Fragment, Vocabulary, fragments_in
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


class _Alternatives:
    """Folded texts, of which a matching record contains at least one."""

    def __init__(self, texts: Sequence[bytes]) -> None:
        self.folded = tuple(texts)

    @cached_property
    def _rounds(self) -> list[list[_LookupRound]]:
        """The rounds of each text. Empty if a text has no window, and is possible everywhere."""
        windows = list(map(windows_in, self.folded))
        return list(map(_rounds_for, windows)) if all(len(own.kinds) for own in windows) else []

    @cached_property
    def fragments(self) -> list[list[Fragment]]:
        """The fragments of each text. Empty if a text has none."""
        fragments = list(map(fragments_in, self.folded))
        return fragments if all(fragments) else []

    def excluded(self, index: SearchIndex, groups: Sequence[int]) -> set[int]:
        """Return the row groups whose bitmaps have none of the texts."""
        if not (groups and self._rounds):
            return set()
        starts = np.array(index.slice_starts)
        excluded = set(groups)
        index.announce(stripe for rounds in self._rounds for stripe in rounds[0].stripes)
        for rounds in self._rounds:
            possible = np.fromiter(excluded, np.int64)
            for number, lookup_round in enumerate(rounds):
                if not len(possible):
                    break
                if number == 1:  # A text that has passed one round will probably pass all.
                    index.announce(stripe for later in rounds[1:] for stripe in later.stripes)
                possible = lookup_round.narrow(index, starts, possible)
            excluded.difference_update(possible.tolist())
        return excluded

    def places(self, vocabulary: Vocabulary | None) -> int:
        """Return the places in which a vocabulary allows any of the texts."""
        if vocabulary is None or not self.fragments:
            return ALL_PLACES
        places = 0
        for fragments in self.fragments:
            places |= vocabulary.places_with(fragments)
        return places


class TextLookup:
    """Sets of texts. A matching record contains a text of every set, in any letter case, either in
    its raw bytes or after decoding. The methods raise UnusableIndexError."""

    def __init__(self, required: Iterable[Iterable[str]]) -> None:
        self._required = list(map(list, required))
        self._by_encoding: dict[str, list[_Alternatives]] = {}

    def candidates(self, index: SearchIndex, groups: Iterable[int]) -> list[int]:
        """Return the row groups that the bitmaps do not rule out, in the same order."""
        remaining = list(groups)
        for texts in self._sets_for(index):
            excluded = texts.excluded(index, remaining).difference(index.uncertain_places)
            remaining = [group for group in remaining if group not in excluded]
        return remaining

    def places(self, index: SearchIndex, groups: Sequence[int]) -> list[list[int]]:
        """For each of some ``candidates``, return the places that may have a text of each set.
        The lists are empty if the index is outdated."""
        sets = self._sets_for(index)
        known = [index.known_places.setdefault(texts.folded, {}) for texts in sets]
        new = [group for group in groups if any(group not in own for own in known)]
        has_words = any(texts.fragments for texts in sets)
        blocks = index.vocabularies(new) if has_words else [b""] * len(new)
        # These are candidates even if their bitmaps rule out all their other places.
        uncertain = [group for group in new if group in index.uncertain_places]
        excluded = [texts.excluded(index, uncertain) for texts in sets]
        for group, block in zip(new, blocks, strict=True):
            vocabulary = Vocabulary(block) if block else None
            for texts, lacking, own in zip(sets, excluded, known, strict=True):
                listed = 0 if group in lacking else texts.places(vocabulary)
                own[group] = listed | index.uncertain_places.get(group, 0)
        return [[own[group] for own in known] for group in groups]

    def _sets_for(self, index: SearchIndex) -> list[_Alternatives]:
        if not index.has_current_normalization:
            return []
        # Only ASCII folds in the same way in every version of Unicode.
        encoding = "utf-8" if index.has_current_unicode else "ascii"
        if encoding not in self._by_encoding:
            self._by_encoding[encoding] = [
                _Alternatives([folded(text.encode(encoding, "replace")) for text in texts])
                for texts in self._required
            ]
        return self._by_encoding[encoding]


def _rounds_for(windows: Windows) -> list[_LookupRound]:
    """Spread each round over the whole text, because its rare part may be anywhere."""
    step = -(-len(windows.kinds) // _WINDOWS_PER_ROUND)
    count = min(step, _ROUNDS_MAX)
    firsts = (number * step // count for number in range(count))
    return [_LookupRound(windows.take(slice(first, None, step))) for first in firsts]
