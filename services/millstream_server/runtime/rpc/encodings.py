"""The compression formats of gRPC messages and HTTP bodies. This module does no I/O.

The names are those that the OpenTelemetry Collector sends. Its ``deflate`` and ``zlib`` both mean
zlib's format. Its ``snappy`` is the framed format over gRPC. Over HTTP, it is the block format in
current versions and the framed format in older ones, so the first bytes decide.
"""

from collections.abc import Callable, Mapping
from functools import partial

import grpc

from millstream.record import compression
from millstream.transport.messages import Decompress, MessageFault, gunzip, too_large

# Snappy's framing format: each chunk has a type and a three-byte length, and data chunks begin with
# a checksum.
_SNAPPY_STREAM = b"\xff\x06\x00\x00sNaPpY"
_COMPRESSED_CHUNK, _UNCOMPRESSED_CHUNK = 0, 1
_CHUNK_HEAD_BYTES = _CHECKSUM_BYTES = 4


def _snappy(data: bytes, bytes_max: int) -> bytes:
    if not data.startswith(_SNAPPY_STREAM):
        return compression.decompress(compression.SNAPPY, data, bytes_max)
    import cramjam

    # The library cannot limit its output, so the sizes that the chunks declare are added up first.
    size = at = 0
    try:
        while at < len(data):
            kind, begin = data[at], at + _CHUNK_HEAD_BYTES
            at = begin + int.from_bytes(data[at + 1 : begin], "little")
            content = data[begin + _CHECKSUM_BYTES : at]
            if kind == _COMPRESSED_CHUNK:
                size += cramjam.snappy.decompress_raw_len(content)
            elif kind == _UNCOMPRESSED_CHUNK:
                size += len(content)
            if size > bytes_max:
                raise too_large(size, bytes_max)
        if at != len(data):
            raise compression.DecompressionError("snappy: the payload is truncated")
        return bytes(cramjam.snappy.decompress(data))
    except cramjam.DecompressionError as error:
        raise compression.DecompressionError(f"snappy: {error}") from None


def _with_faults(decompress: Callable[[bytes, int], bytes], data: bytes, bytes_max: int) -> bytes:
    if not data:  # Go's writers of zstd and framed snappy may write nothing for an empty message.
        return data
    try:
        return decompress(data, bytes_max)
    except compression.PayloadTooLargeError:
        raise too_large(bytes_max + 1, bytes_max) from None
    except compression.DecompressionError as error:
        details = f"a message cannot be decompressed: {error}"
        raise MessageFault(grpc.StatusCode.INTERNAL, details) from None


#: By the value of ``grpc-encoding`` or ``content-encoding``.
ENCODINGS: Mapping[bytes, Decompress] = {
    name: partial(_with_faults, decompress)
    for name, decompress in (
        (b"gzip", partial(compression.decompress, compression.GZIP)),
        (b"zstd", partial(compression.decompress, compression.ZSTD)),
        (b"snappy", _snappy),
        (b"x-snappy-framed", _snappy),
        (b"lz4", partial(compression.decompress, compression.LZ4)),
        (b"deflate", gunzip),
        (b"zlib", gunzip),
    )
}
