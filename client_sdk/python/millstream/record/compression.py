"""Compresses and decompresses batch payloads, with a hard limit on the decompressed size.

gzip is part of Python. The other libraries come with the ``compression`` extra and are imported on
first use; without them the error says what to install.
"""

import threading
import zlib
from collections.abc import Iterator
from functools import cache
from struct import Struct
from struct import error as StructError
from typing import Any

NONE, GZIP, SNAPPY, LZ4, ZSTD = range(5)
CODEC_NUMBERS = {"none": NONE, "gzip": GZIP, "snappy": SNAPPY, "lz4": LZ4, "zstd": ZSTD}
CODEC_NAMES = {number: name for name, number in CODEC_NUMBERS.items()}

# The maximum decompressed size of a batch, as a protection against decompression bombs.
UNCOMPRESSED_BYTES_MAX = 16 * 1024 * 1024
_LZ4_SCRATCH_START_BYTES = 1024 * 1024
_ZSTD_LEVEL = 1
# Makes zlib use gzip's header and checksum.
_GZIP_WINDOW = 16 + zlib.MAX_WBITS
# zlib copies all input that follows a gzip member, which would take minutes for very many members.
_GZIP_STEP_BYTES = 32 * 1024
# LZ4 frame format 1.6.4: the first bytes of a frame, and the flags for its optional fields.
_LZ4_MAGIC = 0x184D2204
_LZ4_SKIPPED_MAGIC = 0x184D2A50
_LZ4_HAS_DICTIONARY, _LZ4_HAS_CHECKSUM, _LZ4_HAS_SIZE, _LZ4_HAS_BLOCK_CHECKSUMS = 1, 4, 8, 16
_LZ4_STORED_BLOCK = 1 << 31
_UINT32 = Struct("<I")

_thread = threading.local()


class UnsupportedCodecError(ValueError):
    """The codec is unknown, or the library for it is not installed."""


class DecompressionError(ValueError):
    """The payload is not valid for its codec, or its decompressed size exceeds the limit."""


class PayloadTooLargeError(DecompressionError):
    """The decompressed size exceeds the limit."""


@cache
def _cramjam(codec: str) -> Any:
    try:
        import cramjam
    except ImportError:
        raise UnsupportedCodecError(
            f"{codec} needs an extra package: pip install 'millstream[compression]'"
        ) from None
    return getattr(cramjam, codec)


def _zstd() -> Any:
    try:
        from compression import zstd
    except ImportError:
        raise UnsupportedCodecError("this Python was built without zstd") from None
    return zstd


def require_codec(codec: int) -> None:
    """Raise UnsupportedCodecError if the codec is unknown or its library is not installed."""
    if codec in (LZ4, SNAPPY):
        _cramjam(CODEC_NAMES[codec])
    elif codec == ZSTD:
        _zstd()
    elif codec not in (NONE, GZIP):
        raise UnsupportedCodecError(f"unknown codec {codec}")


def compress(codec: int, data: bytes) -> bytes:
    """Compress a payload. Raises UnsupportedCodecError."""
    if codec == NONE:
        return data
    if codec == LZ4:
        return bytes(_cramjam("lz4").compress(data))
    if codec == ZSTD:
        return bytes(_zstd().compress(data, _ZSTD_LEVEL))
    if codec == SNAPPY:
        return bytes(_cramjam("snappy").compress_raw(data))
    if codec == GZIP:
        return zlib.compress(data, wbits=_GZIP_WINDOW)
    raise UnsupportedCodecError(f"unknown codec {codec}")


def decompress(codec: int, data: bytes, bytes_max: int = UNCOMPRESSED_BYTES_MAX) -> bytes:
    """Decompress a payload to at most ``bytes_max`` bytes.

    Raises UnsupportedCodecError, or DecompressionError if the payload is malformed or exceeds the
    limit.
    """
    if codec == NONE:
        if len(data) > bytes_max:
            raise PayloadTooLargeError(f"payload is larger than {bytes_max} bytes")
        return data
    if codec == LZ4:
        return _decompress_lz4(data, bytes_max)
    if codec == ZSTD:
        return _decompress_zstd(data, bytes_max)
    if codec == SNAPPY:
        return _decompress_snappy(data, bytes_max)
    if codec == GZIP:
        return _decompress_gzip(data, bytes_max)
    raise UnsupportedCodecError(f"unknown codec {codec}")


def _lz4_frames(data: bytes) -> Iterator[bytes]:
    """Split a payload into its frames. Some versions of the library silently ignore all frames
    after the first, so it must get them one at a time."""
    try:
        position = 0
        while position < len(data):
            [magic] = _UINT32.unpack_from(data, position)
            if magic & ~0xF == _LZ4_SKIPPED_MAGIC:
                position += 8 + _UINT32.unpack_from(data, position + 4)[0]
                continue
            if magic != _LZ4_MAGIC:
                raise DecompressionError(f"lz4: no frame begins at byte {position}")
            flags = data[position + 4]
            end = position + 7 + (8 if flags & _LZ4_HAS_SIZE else 0)
            end += 4 if flags & _LZ4_HAS_DICTIONARY else 0
            after_block = 8 if flags & _LZ4_HAS_BLOCK_CHECKSUMS else 4
            while size := _UINT32.unpack_from(data, end)[0]:
                end += after_block + (size & ~_LZ4_STORED_BLOCK)
            end += 8 if flags & _LZ4_HAS_CHECKSUM else 4
            yield data[position:end]
            position = end
    except StructError, IndexError:
        position = len(data) + 1
    if position != len(data) or not data:
        raise DecompressionError("lz4: the payload is truncated")


def _decompress_lz4(data: bytes, bytes_max: int) -> bytes:
    # The library can limit its output only by the size of a buffer. So each thread keeps a buffer,
    # which grows when a payload does not fit. Only the text of the library's error distinguishes
    # that from malformed input, so an error with the largest buffer is always reported.
    library = _cramjam("lz4")
    frames = tuple(_lz4_frames(data))
    scratch: bytearray = getattr(_thread, "scratch", None) or bytearray(_LZ4_SCRATCH_START_BYTES)
    while True:
        view = memoryview(scratch)[:bytes_max]
        size = 0
        try:
            for frame in frames:
                size += library.decompress_into(frame, view[size:])
        except Exception as error:  # noqa: BLE001 - the library's error class is private to it
            if "whole buffer" not in str(error):
                raise DecompressionError(f"lz4: {error}") from None
            if len(scratch) >= bytes_max:
                raise PayloadTooLargeError(f"lz4: larger than {bytes_max} bytes") from None
            scratch = bytearray(min(bytes_max, 4 * len(scratch)))
            continue
        if len(scratch) <= UNCOMPRESSED_BYTES_MAX:  # a larger buffer is seldom needed again
            _thread.scratch = scratch
        return bytes(view[:size])


def _decompress_snappy(data: bytes, bytes_max: int) -> bytes:
    library = _cramjam("snappy")
    try:
        # The size comes first in the data, and the library writes no more than that.
        if library.decompress_raw_len(data) > bytes_max:
            raise PayloadTooLargeError(f"snappy: larger than {bytes_max} bytes")
        return bytes(library.decompress_raw(data))
    except DecompressionError:
        raise
    except Exception as error:  # noqa: BLE001 - the library's error class is private to it
        raise DecompressionError(f"snappy: {error}") from None


def _decompress_gzip(data: bytes, bytes_max: int) -> bytes:
    out = bytearray()
    position = 0
    try:
        while True:  # gzip allows several members, one after another
            decompressor = zlib.decompressobj(_GZIP_WINDOW)
            while not decompressor.eof:
                step = data[position : position + _GZIP_STEP_BYTES]
                if not step:
                    raise DecompressionError("gzip: the payload is truncated")
                # A limit of 0 would mean no limit.
                out += decompressor.decompress(step, bytes_max - len(out) + 1)
                if len(out) > bytes_max:
                    raise PayloadTooLargeError(f"gzip: larger than {bytes_max} bytes")
                position += len(step) - len(decompressor.unused_data)
            if position == len(data):
                return bytes(out)
    except zlib.error as error:
        raise DecompressionError(f"gzip: {error}") from None


def _decompress_zstd(data: bytes, bytes_max: int) -> bytes:
    library = _zstd()
    decompressor = library.ZstdDecompressor()
    try:
        out: bytes = decompressor.decompress(data, max_length=bytes_max)
        if not decompressor.eof and len(out) == bytes_max:
            out += decompressor.decompress(b"", max_length=1)
    except library.ZstdError as error:
        raise DecompressionError(f"zstd: {error}") from None
    if len(out) > bytes_max:
        raise PayloadTooLargeError(f"zstd: larger than {bytes_max} bytes")
    if not decompressor.eof or decompressor.unused_data:
        raise DecompressionError("zstd: the payload is truncated, or is followed by other data")
    return out
