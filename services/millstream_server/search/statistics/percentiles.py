"""Percentiles: exact for few distinct numbers, and otherwise from the bins of a DDSketch.

Bin k holds the numbers above ``GAMMA ** (k - 1)`` and up to ``GAMMA ** k``. For example, 100 is in
the bin from 99.5 to 101.5, and a percentile in that bin is reported as 100.5. Only the used bins
are stored. See Masson, Rim and Lee, "DDSketch", VLDB 2019.

Brokers of different versions merge their bins. So keep the order of the floating-point operations
below, which decides the bin of a number at a border.
"""

import math
from bisect import bisect_left
from collections.abc import Mapping
from functools import lru_cache
from itertools import accumulate

from msgspec import Struct

RELATIVE_ERROR = 0.01
EXACT_NUMBERS_MAX = 500
#: Makes the key of every double positive, so that the sign of a bin can be that of its numbers.
KEY_OFFSET = 40_000
_INFINITE_KEY = 2 * KEY_OFFSET
# The margin absorbs the rounding at the border of a bin.
_ALPHA = RELATIVE_ERROR - 1e-9
_GROWTH = 2 * _ALPHA / (1 - _ALPHA)
#: The ratio of a bin's upper bound to its lower bound: (1 + alpha) / (1 - alpha).
GAMMA = 1 + _GROWTH
_BINS_PER_DOUBLING = 1 / math.log1p(_GROWTH) * math.log(2)


@lru_cache(maxsize=8192)  # Rounded durations recur in every group and scan.
def bin_of(number: float) -> int:
    """Return the bin of a number. Bins sort like their numbers, and zero has the bin 0."""
    if not number:
        return 0
    if math.isinf(number):
        return _INFINITE_KEY if number > 0 else -_INFINITE_KEY
    key = math.ceil(math.log(abs(number), 2) * _BINS_PER_DOUBLING) + KEY_OFFSET
    return key if number > 0 else -key


def _number_for(key: int) -> float:
    """Return the number that is within the relative error of all numbers in a positive bin. It is
    computed from the lower bound, because the upper bound of the last bin overflows."""
    lower_bound = math.pow(2, (key - 1 - KEY_OFFSET) / _BINS_PER_DOUBLING)
    return lower_bound * (2 / (1 + GAMMA)) * GAMMA


class Distribution(Struct, array_like=True, gc=False):
    """The frequency of each number, or else of each bin."""

    numbers: dict[float, int] = {}
    bins: dict[int, int] = {}

    def add(self, numbers: Mapping[float, int]) -> None:
        """Add numbers with their frequencies."""
        own = self.numbers
        bins = self.bins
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
        last_ranks = list(accumulate(frequency for _, frequency in items))
        found, _ = items[bisect_left(last_ranks, rank)]
        if not (self.bins and found):
            return found, 0
        if abs(found) == _INFINITE_KEY:
            return math.copysign(math.inf, found), 0
        return math.copysign(_number_for(int(abs(found))), found), RELATIVE_ERROR
