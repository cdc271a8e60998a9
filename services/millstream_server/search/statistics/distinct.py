"""Counts distinct values: exactly while they are few, and otherwise with HyperLogLog."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from msgspec import Struct

from millstream_server.search.language.values import digest

if TYPE_CHECKING:
    from hyperloglog import HyperLogLog

EXACT_VALUES_MAX = 2000
# The library meets this with 16,384 registers.
_STANDARD_ERROR = 0.00813
#: Holds in 99% of all cases.
RELATIVE_ERROR = 0.021


def hash_of(text: str) -> int:
    """Return 64 bits that equal values have in common."""
    return int(digest(text), 16)


class DistinctValues(Struct, array_like=True, gc=False):
    """The hashes of some values, or else the registers of their sketch."""

    hashes: set[int] = set()
    registers: bytes = b""

    def add(self, hashes: Iterable[int]) -> None:
        """Add values by their ``hash_of``."""
        self.hashes.update(hashes)
        if len(self.hashes) > (0 if self.registers else EXACT_VALUES_MAX):
            sketch = _sketch_of(self.registers)
            for bits in self.hashes:
                sketch.add(bits)
            self.registers = sketch.M.tobytes()
            self.hashes.clear()

    def merge(self, other: "DistinctValues") -> None:
        """Add the values of another set."""
        if other.registers:
            sketch = _sketch_of(self.registers)
            sketch.update(_sketch_of(other.registers))
            self.registers = sketch.M.tobytes()
        self.add(other.hashes)

    def count(self) -> tuple[int, float]:
        """Return the number of values, and its relative error."""
        if not self.registers:
            return len(self.hashes), 0
        return max(EXACT_VALUES_MAX + 1, len(_sketch_of(self.registers))), RELATIVE_ERROR


def _sketch_of(registers: bytes) -> "HyperLogLog":
    """Return a sketch with these registers. The library loads numpy, so it is imported late."""
    from hyperloglog import HyperLogLog

    sketch = HyperLogLog(_STANDARD_ERROR)
    if registers:
        sketch.M[:] = memoryview(registers)
    return sketch
