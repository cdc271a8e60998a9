"""Compressed bytes and numbers, as members of MessagePack or as blocks of their own. No I/O."""

import struct
from collections.abc import Sequence

import msgspec
import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.table import Integers

_CODEC = pa.Codec("zstd")
_SIZE = struct.Struct("<I")


class Packed(msgspec.Struct, frozen=True, array_like=True):
    """Compressed bytes."""

    size_bytes: int
    data: bytes

    @classmethod
    def of(cls, *pieces: bytes, level: int = 9) -> "Packed":
        """Compress consecutive pieces, each as its own frame of zstd."""
        frames = map(pa.Codec("zstd", level).compress, pieces)
        return cls(sum(map(len, pieces)), b"".join(frames))

    @classmethod
    def from_block(cls, block: bytes) -> "Packed":
        """Reverse ``to_block``."""
        (size_bytes,) = _SIZE.unpack_from(block)
        return cls(size_bytes, block[_SIZE.size :])

    def to_block(self) -> bytes:
        """Return the size before compression, followed by the frames."""
        return _SIZE.pack(self.size_bytes) + self.data

    def content(self) -> bytes:
        """Reverse ``of``."""
        content: bytes = _CODEC.decompress(self.data, self.size_bytes, asbytes=True)
        return content


class PackedNumbers(msgspec.Struct, frozen=True, array_like=True):
    """Integers from zero, of which most are small."""

    #: A byte for each number, which is 255 for a large one.
    small: Packed
    #: The large numbers, with 32 bits.
    large: Packed

    @classmethod
    def of(cls, numbers: Integers) -> "PackedNumbers":
        """Compress numbers."""
        small = np.minimum(numbers, 255).astype(np.uint8)
        large = numbers[small == 255].astype("<u4")
        return cls(Packed.of(small.tobytes()), Packed.of(large.tobytes()))

    def numbers(self, start: int = 0, end: int | None = None) -> Integers:
        """Reverse ``of``, for all numbers or for a range of them."""
        content = self.small.content()
        small = np.frombuffer(content, np.uint8)[start:end]
        numbers = small.astype(np.intp)
        if large_count := content.count(255, start, end):
            large = np.frombuffer(self.large.content(), "<u4")
            numbers[small == 255] = large[content.count(255, 0, start) :][:large_count]
        return numbers

    @classmethod
    def of_runs(cls, numbers: Integers, sizes: Sequence[int]) -> "PackedNumbers":
        """Compress consecutive runs of ascending numbers as their differences. No run is empty."""
        steps = np.diff(numbers, prepend=0)
        starts = np.cumsum([0, *sizes])[:-1]
        steps[starts] = numbers[starts]
        return cls.of(steps)

    def runs(self, sizes: Sequence[int]) -> Integers:
        """Reverse ``of_runs``."""
        totals = np.append(0, self.numbers().cumsum())
        numbers: Integers = totals[1:] - totals[np.cumsum([0, *sizes])[:-1]].repeat(sizes)
        return numbers
