"""Decides how much memory a search may use for the hits that wait to be sorted. No I/O."""

from collections.abc import Iterator
from contextlib import contextmanager

_PARTITIONS_PER_FACTOR = 500
_FACTOR_MAX = 4
# The reserve suffices for this many searches with the largest factor.
_BORROWERS = 2


def size_factor(partitions: int) -> int:
    """Return the factor for the memory and the responses of a search of this many partitions."""
    return min(_FACTOR_MAX, 1 + partitions // _PARTITIONS_PER_FACTOR)


class MergeMemory:
    """Gives every search of a broker a basic amount. A search of many partitions borrows more from
    a reserve, if any is left, because small shares of memory mean many short scans."""

    def __init__(self, basic_bytes: int) -> None:
        self._basic_bytes = basic_bytes
        self._reserve_bytes = _BORROWERS * (_FACTOR_MAX - 1) * basic_bytes

    @contextmanager
    def granted(self, partitions: int) -> Iterator[int]:
        """Provide the number of bytes for a merge of this many partitions."""
        borrowed_bytes = min(self._reserve_bytes, (size_factor(partitions) - 1) * self._basic_bytes)
        self._reserve_bytes -= borrowed_bytes
        try:
            yield self._basic_bytes + borrowed_bytes
        finally:
            self._reserve_bytes += borrowed_bytes
