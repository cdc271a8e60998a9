"""Percentiles: exact for few distinct numbers, and otherwise from the bins of a DDSketch.

See Masson, Rim and Lee, "DDSketch", VLDB 2019. The library maps numbers to bins. Its stores are
dense, so that two numbers can take half a megabyte, and this module keeps only the used bins.
"""

import math
from bisect import bisect_left
from collections.abc import Mapping
from functools import cache
from itertools import accumulate
from typing import TYPE_CHECKING

from msgspec import Struct

if TYPE_CHECKING:
    from ddsketch.mapping import KeyMapping

RELATIVE_ERROR = 0.01
EXACT_NUMBERS_MAX = 500
#: Makes the key of every double positive, so that the sign of a bin can be that of its numbers.
KEY_OFFSET = 40_000


@cache
def mapping() -> "KeyMapping":
    """Return the sketch's mapping. A node that computes no percentiles does not load it."""
    from ddsketch import LogarithmicMapping

    # The margin absorbs the rounding at the border of a bin.
    return LogarithmicMapping(RELATIVE_ERROR - 1e-9, KEY_OFFSET)


def bin_of(number: float) -> int:
    """Return the bin of a number. Bins sort like their numbers."""
    return mapping().key(number) if number > 0 else -mapping().key(-number) if number else 0


class Distribution(Struct, array_like=True, gc=False):
    """The frequency of each number, or else of each bin."""

    numbers: dict[float, int] = {}
    bins: dict[int, int] = {}

    def add(self, numbers: Mapping[float, int]) -> None:
        """Add numbers with their frequencies."""
        own, bins = self.numbers, self.bins
        for number, frequency in numbers.items():
            own[number] = own.get(number, 0) + frequency
        if bins or len(own) > EXACT_NUMBERS_MAX:
            for key, frequency in zip(map(bin_of, own), own.values(), strict=True):
                bins[key] = bins.get(key, 0) + frequency
            own.clear()

    def merge(self, other: "Distribution") -> None:
        """Add the numbers of another distribution."""
        bins = self.bins
        for key, frequency in other.bins.items():
            bins[key] = bins.get(key, 0) + frequency
        self.add(other.numbers)

    def at_rank(self, rank: int) -> tuple[float, float]:
        """Return the number with a rank, which starts at 1, and its relative error."""
        items = sorted((self.bins or self.numbers).items())
        found = items[bisect_left(list(accumulate(frequency for _, frequency in items)), rank)][0]
        if not (self.bins and found):
            return found, 0
        # The library would raise OverflowError for the last bin.
        magnitude = mapping().value(int(abs(found)) - 1) * mapping().gamma
        return math.copysign(magnitude, found), RELATIVE_ERROR
