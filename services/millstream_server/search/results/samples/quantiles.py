"""Interpolated quantiles of any doubles. No I/O."""

import math
from collections import Counter
from itertools import filterfalse

from msgspec import Struct, field

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search.statistics.percentiles import Distribution

# A distribution has no bins for these values. They sort in this order, around the finite ones.
_BELOW = ("nan", "-inf")
_ABOVE = "inf"
_BASE_BYTES = 600
_ENTRY_BYTES = 70


class RankedValues(Struct, gc=False):
    """Values with their frequencies. They are exact for as long as their distribution is."""

    finite: Distribution = field(default_factory=Distribution)
    finite_count: int = 0
    low: float = math.inf
    high: float = -math.inf
    #: The frequency of each value that is not finite, by its spelling.
    others: dict[str, int] = {}

    @classmethod
    def of(cls, value: float) -> "RankedValues":
        """Return a single value."""
        if math.isfinite(value):
            return cls(Distribution({value: 1}), 1, value, value)
        return cls(others={str(value): 1})

    @classmethod
    def of_all(cls, values: list[float]) -> "RankedValues":
        """Return several values."""
        finite = list(filter(math.isfinite, values))
        distribution = Distribution()
        distribution.add(Counter(finite))
        others = dict(Counter(map(str, filterfalse(math.isfinite, values))))
        low = min(finite, default=math.inf)
        high = max(finite, default=-math.inf)
        return cls(distribution, len(finite), low, high, others)

    @classmethod
    def from_proto(cls, sent: pb.ValueFrequencies) -> "RankedValues":
        """Reverse ``to_proto``."""
        numbers = dict(zip(sent.numbers, sent.number_counts, strict=True))
        bins = dict(zip(sent.bins, sent.bin_counts, strict=True))
        finite_count = sum(numbers.values()) + sum(bins.values())
        return cls(
            Distribution(numbers, bins), finite_count, sent.low, sent.high, dict(sent.not_finite)
        )

    def to_proto(self) -> pb.ValueFrequencies:
        """Return the form in which a scan sends the values."""
        return pb.ValueFrequencies(
            numbers=self.finite.numbers.keys(),
            number_counts=self.finite.numbers.values(),
            bins=self.finite.bins.keys(),
            bin_counts=self.finite.bins.values(),
            low=self.low,
            high=self.high,
            not_finite=self.others,
        )

    def size_bytes(self) -> int:
        """Return an estimate of the memory in use."""
        return _BASE_BYTES + _ENTRY_BYTES * len(self.finite.bins or self.finite.numbers)

    def merge(self, other: "RankedValues") -> "RankedValues":
        """Add other values, which are neither changed nor shared, and return this object."""
        self.finite.merge(other.finite)
        self.finite_count += other.finite_count
        self.low = min(self.low, other.low)
        self.high = max(self.high, other.high)
        for spelling, frequency in other.others.items():
            self.others[spelling] = self.others.get(spelling, 0) + frequency
        return self

    def quantile(self, share: float) -> float:
        """Interpolate between the two values that are nearest to a share from 0 to 1."""
        index, weight = divmod(share * (self.finite_count + sum(self.others.values()) - 1), 1)
        lower = self._at(int(index))
        upper = self._at(int(index) + 1) if weight else lower
        return lower if lower == upper else lower * (1 - weight) + upper * weight

    def _at(self, index: int) -> float:
        for spelling in _BELOW:
            index -= self.others.get(spelling, 0)
            if index < 0:
                return float(spelling)
        if index >= self.finite_count:
            return float(_ABOVE)
        if index in (0, self.finite_count - 1):
            return self.high if index else self.low
        return max(self.low, min(self.finite.at_rank(index + 1)[0], self.high))
