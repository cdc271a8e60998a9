"""Counts distinct values: exactly while they are few, and otherwise with HyperLogLog.

The estimator is from Ertl, "New cardinality estimation algorithms for HyperLogLog sketches", 2017,
and needs no tables of biases. The libraries for it need a compiler, or load numpy into the broker.
"""

import math
from collections.abc import Iterable

from msgspec import Struct

from millstream_server.logs.queries.language.values import digest

EXACT_VALUES_MAX = 2000
#: Holds in 99% of all cases: the standard error is 1.04 divided by the root of the registers.
RELATIVE_ERROR = 0.021
_INDEX_BITS = 14
_REGISTERS = 1 << _INDEX_BITS
_RANK_MAX = 64 - _INDEX_BITS + 1
_HIGH_BITS = int.from_bytes(b"\x80" * _REGISTERS)
# Further terms of the estimator's series are too small for a double.
_SERIES_TERMS = 24


def hash_of(text: str) -> int:
    """Return 64 bits that equal values have in common."""
    return int(digest(text), 16)


class DistinctValues(Struct, array_like=True, gc=False):
    """The hashes of some values, or else the registers of their sketch."""

    hashes: set[int] = set()
    registers: bytearray = bytearray()

    def add(self, hashes: Iterable[int]) -> None:
        """Add values by their ``hash_of``."""
        self.hashes.update(hashes)
        if self.registers or len(self.hashes) > EXACT_VALUES_MAX:
            registers = self.registers = self.registers or bytearray(_REGISTERS)
            for bits in self.hashes:
                rank = _RANK_MAX - (bits >> _INDEX_BITS).bit_length()
                if rank > registers[index := bits % _REGISTERS]:
                    registers[index] = rank
            self.hashes.clear()

    def merge(self, other: "DistinctValues") -> None:
        """Add the values of another set."""
        if other.registers:
            self.registers = _maxima(self.registers, other.registers)
        self.add(other.hashes)

    def count(self) -> tuple[int, float]:
        """Return the number of values, and its relative error."""
        if not (registers := self.registers):
            return len(self.hashes), 0
        empty = registers.count(0) / _REGISTERS
        sigma = empty + sum(empty ** (2 << term) * (1 << term) for term in range(_SERIES_TERMS))
        filled = sum(registers.count(rank) / (1 << rank) for rank in range(1, max(registers) + 1))
        estimate = _REGISTERS**2 / (2 * math.log(2)) / (_REGISTERS * sigma + filled)
        return max(EXACT_VALUES_MAX + 1, round(estimate)), RELATIVE_ERROR


def _maxima(first: bytearray, second: bytearray) -> bytearray:
    """Return the larger of each pair of registers. One subtraction compares them all, because
    a register's high bit is free. A loop would block the event loop for milliseconds."""
    left, right = int.from_bytes(first), int.from_bytes(second)
    left_is_larger = ((((left | _HIGH_BITS) - right) & _HIGH_BITS) >> 7) * 0xFF
    return bytearray((right ^ ((left ^ right) & left_is_larger)).to_bytes(_REGISTERS))
