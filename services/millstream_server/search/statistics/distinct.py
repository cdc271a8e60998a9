"""Counts distinct values: exactly while they are few, and otherwise with HyperLogLog.

HyperLogLog assigns each value to one of 16,384 registers by the low 14 bits of a hash. The register
keeps the largest *rank* of its values: one more than the number of leading zeros in the other 50
bits. For example, one value in 32 has the rank 5, so a register that holds 5 has probably seen a
few dozen values. Two sketches merge by taking the maximum of each register.

Brokers of different versions merge their sketches, so the hash and the registers must never change.

The sketch is from Flajolet, Fusy, Gandouet and Meunier, "HyperLogLog", AofA 2007. The estimator is
the "improved raw estimator" of Ertl, "New cardinality estimation algorithms for HyperLogLog
sketches", 2017, which needs no tables to correct its bias.
"""

import math
from collections.abc import Iterable
from hashlib import sha1

from msgspec import Struct, msgpack

from millstream_server.search.terms.values import digest

EXACT_VALUES_MAX = 2000
#: Holds in 99% of all cases. The standard error is 1.04 / sqrt(_REGISTERS), or 0.81%.
RELATIVE_ERROR = 0.021
_INDEX_BITS = 14
_RANK_BITS = 64 - _INDEX_BITS
_REGISTERS = 1 << _INDEX_BITS


def hash_of(text: str) -> int:
    """Return 64 bits that equal values have in common."""
    return int(digest(text), 16)


class DistinctValues(Struct, array_like=True, gc=False):
    """The hashes of some values, or else the registers of their sketch."""

    hashes: set[int] = set()
    #: One byte for each register, or empty while the count is exact.
    registers: bytes = b""

    def add(self, hashes: Iterable[int]) -> None:
        """Add values by their ``hash_of``."""
        self.hashes.update(hashes)
        if len(self.hashes) > (0 if self.registers else EXACT_VALUES_MAX):
            self.registers = _with_hashes(self.registers, self.hashes)
            self.hashes.clear()

    def merge(self, other: "DistinctValues") -> None:
        """Add the values of another set."""
        if self.registers and other.registers:
            self.registers = _maximums(self.registers, other.registers)
        elif other.registers:
            self.registers = other.registers
        self.add(other.hashes)

    def count(self) -> tuple[int, float]:
        """Return the number of values, and its relative error."""
        if not self.registers:
            return len(self.hashes), 0
        return max(EXACT_VALUES_MAX + 1, round(_estimate(self.registers))), RELATIVE_ERROR


def _with_hashes(registers: bytes, hashes: Iterable[int]) -> bytes:
    """Return the registers after adding values. Each hash is hashed again, with SHA-1 of its
    MessagePack. That must not change, because the registers of two releases are merged."""
    updated = bytearray(registers or _REGISTERS)
    for encoded in map(msgpack.encode, hashes):
        bits = int.from_bytes(sha1(encoded, usedforsecurity=False).digest()[:8], "big")
        index = bits % _REGISTERS
        rank = 1 + _RANK_BITS - (bits >> _INDEX_BITS).bit_length()
        if rank > updated[index]:
            updated[index] = rank
    return bytes(updated)


def _maximums(first: bytes, second: bytes) -> bytes:
    import numpy as np  # on first use, because most brokers never need it

    return np.maximum(np.frombuffer(first, np.uint8), np.frombuffer(second, np.uint8)).tobytes()


def _estimate(registers: bytes) -> float:
    """Return Ertl's estimate. His correction for registers with the highest possible rank is left
    out, because it matters only near 2**64 values."""
    import numpy as np  # on first use, because most brokers never need it

    registers_by_rank: list[int] = np.bincount(np.frombuffer(registers, np.uint8)).tolist()
    denominator = _REGISTERS * _sigma(registers_by_rank[0] / _REGISTERS)
    for rank in range(1, len(registers_by_rank)):
        denominator += math.ldexp(registers_by_rank[rank], -rank)
    return _REGISTERS**2 / (2 * math.log(2) * denominator)


def _sigma(empty_share: float) -> float:
    """Return Ertl's correction for empty registers: x + x**2 + 2 * x**4 + 4 * x**8 + ..., where x
    is their share. Even if only one register is in use, the 20th term is negligible."""
    return empty_share + math.fsum(2**k * empty_share ** (2 << k) for k in range(20))
