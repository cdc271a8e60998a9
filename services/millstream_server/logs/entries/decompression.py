"""Decompresses a stream whose first bytes identify it as gzip, zstd, bzip2 or xz."""

import bz2
import lzma
import re
import zlib
from collections.abc import Callable, Iterator
from compression import zstd
from typing import Any

#: ``compression_of`` needs this many bytes.
MAGIC_BYTES = 10
_PIECE_BYTES = 256 * 1024
_WINDOW_BYTES_MAX = 128 * 1024 * 1024
_MAGIC = re.compile(
    # pzstd starts with a skippable frame.
    rb"(?P<gzip>\x1f\x8b)|(?P<zstd>\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18)"
    rb"|(?P<bzip2>BZh[1-9](?:1AY&SY|\x17rE8P\x90))|(?P<xz>\xfd7zXZ\x00)"
)
_DECODERS: dict[str, Callable[[], Any]] = {
    "gzip": lambda: zlib.decompressobj(zlib.MAX_WBITS | 16),
    "zstd": zstd.ZstdDecompressor,
    "bzip2": bz2.BZ2Decompressor,
    "xz": lambda: lzma.LZMADecompressor(memlimit=_WINDOW_BYTES_MAX),
}
# A decoder copies the input that follows its member, so small slices keep the time linear.
_SLICE_BYTES = 16 * 1024


class CorruptInputError(ValueError):
    """Compressed data is corrupt or incomplete."""


def compression_of(start: bytes) -> str | None:
    """Return the name of the compression that a stream's first bytes indicate, or None."""
    match = _MAGIC.match(start)
    return match.lastgroup if match else None


class Decompressor:
    """Decompresses concatenated members, and passes uncompressed data through."""

    def __init__(self) -> None:
        #: The name of the compression, once it is recognized.
        self.compression: str | None = None
        self._start: bytes | None = b""
        self._decoder: Any = None

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Yield the output for ``data`` in pieces of bounded size. Raises CorruptInputError."""
        if self._start is not None:
            data = self._start = self._start + data
            if len(data) < MAGIC_BYTES and b"\n" not in data:
                return
            self._start = None
            self.compression = compression_of(data)
        if self.compression is None:
            yield data
            return
        try:
            for start in range(0, len(data), _SLICE_BYTES):
                yield from self._decode(self.compression, data[start : start + _SLICE_BYTES])
        except (zlib.error, zstd.ZstdError, lzma.LZMAError, OSError) as error:
            raise CorruptInputError(f"the {self.compression} data is corrupt: {error}") from None

    def finish(self) -> bytes:
        """Return the bytes of a very short stream. Raises CorruptInputError."""
        rest = self._start or b""
        self._start = None
        unfinished = self.compression if self._decoder else compression_of(rest)
        if unfinished:
            raise CorruptInputError(f"the {unfinished} data is incomplete")
        return rest

    def _decode(self, compression: str, data: bytes) -> Iterator[bytes]:
        while True:
            if self._decoder is None:
                data = data.lstrip(b"\0")  # Padding may follow a member.
                if not data:
                    return
                self._decoder = _DECODERS[compression]()
            decoder = self._decoder
            piece = decoder.decompress(data, _PIECE_BYTES)
            if piece:
                yield piece
            if decoder.eof:
                data = decoder.unused_data
                self._decoder = None
                continue
            data = getattr(decoder, "unconsumed_tail", b"")  # The other decoders keep their input.
            if not (piece or data):
                return
