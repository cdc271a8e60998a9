"""Counts IDs and timestamps without keeping a Python object for each of them."""

import re
from collections import Counter
from collections.abc import Sequence

import numpy as np

# At these lengths, a text fills a word of 64 bits, and is not abbreviated.
_LENGTHS = range(8, 65)
# Two notations of a number with such a length need a decimal point.
_DECIMAL = re.compile(r"\n-?[0-9]++\.[-+eE0-9]++\n")
_CASE_BITS = np.uint64(0x2020202020202020)
_HASH_FACTOR = np.uint64(0x9E3779B97F4A7C15)


class PackedIds:
    """ASCII texts of equal length."""

    def __init__(self) -> None:
        self._pieces: list[str] = []
        self._length = 0
        self.count = 0

    def add(self, column: Sequence[str]) -> bool:
        """Add values. Returns False, and adds nothing, unless all of them fit."""
        if not column:
            return True
        piece = "\n".join(column) + "\n"
        length = self._length or len(column[0])
        if not (
            length in _LENGTHS
            and piece.isascii()
            and piece[length :: length + 1] == "\n" * len(column)
            and "\n" not in "".join(column)
        ):
            return False
        self._pieces.append(piece)
        self._length = length
        self.count += len(column)
        return True

    def counts(self) -> Counter[str]:
        """Return the count of every text."""
        return Counter("".join(self._pieces).split("\n")[:-1])

    def frequent(self, limit: int) -> tuple[Counter[str], int]:
        """Return the counts of the most frequent texts, and the number of other texts. No text is
        omitted if two of them may be spellings of the same value."""
        joined = "".join(self._pieces)
        length = self._length
        step = self._length + 1
        if self.count <= limit or ("." in joined and _DECIMAL.search(f"\n{joined}")):
            return self.counts(), 0
        # Each array has eight characters of every text. The last two arrays may overlap.
        data = joined.encode()
        starts = (*range(0, length - 8, 8), length - 8)
        words = [np.ndarray(self.count, np.uint64, data, start, (step,)).copy() for start in starts]
        hashes = np.zeros(self.count, np.uint64)
        for word in words:
            hashes = (hashes ^ (word | _CASE_BITS)) * _HASH_FACTOR
            hashes = (hashes ^ (hashes >> np.uint64(32))) * _HASH_FACTOR
        # Sorting with the index in the lowest bits is much faster than ``argsort``.
        mask = np.uint64((1 << self.count.bit_length()) - 1)
        keys = np.sort(hashes & ~mask | np.arange(self.count, dtype=np.uint64))
        order = (keys & mask).astype(np.intp)
        is_repeated = np.diff(keys & ~mask) == 0
        if any((np.diff(word[order]) * is_repeated).any() for word in words):
            return self.counts(), 0  # Texts differ only in letter case, or hashes collide.
        borders = np.flatnonzero(np.append(True, ~is_repeated))
        firsts = order[borders]
        counts = np.diff(borders, append=self.count)
        # Among equally frequent texts, the earlier ones are kept.
        negated, kept = np.divmod(np.sort(firsts - counts * self.count)[:limit], self.count)
        texts = [joined[start : start + length] for start in (kept * step).tolist()]
        frequent = Counter(dict(zip(texts, (-negated).tolist(), strict=True)))
        return frequent, len(counts) - len(kept)
