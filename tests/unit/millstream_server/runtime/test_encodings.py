"""Every compression format of OpenTelemetry's Collector is decoded, within a size limit."""

import gzip
import zlib
from collections.abc import Callable
from typing import Any

import cramjam
import grpc
import pytest

from millstream.transport.messages import MessageFault, decompress_if_small
from millstream_server.runtime.rpc.encodings import ENCODINGS

# Longer than one chunk of framed snappy, which holds 64 KiB.
MESSAGE = b"a line of a log\n" * 20_000
formats = pytest.mark.parametrize(
    ("name", "compress"),
    [
        (b"gzip", gzip.compress),
        (b"gzip", lambda data: gzip.compress(data[:9]) + gzip.compress(data[9:])),
        (b"deflate", zlib.compress),
        (b"zlib", zlib.compress),
        (b"zstd", cramjam.zstd.compress),
        (b"lz4", cramjam.lz4.compress),
        (b"snappy", cramjam.snappy.compress_raw),
        (b"snappy", cramjam.snappy.compress),
        (b"x-snappy-framed", cramjam.snappy.compress),
    ],
)


@formats
def test_a_message_may_expand_to_the_limit_and_no_further(
    name: bytes, compress: Callable[[bytes], Any]
) -> None:
    """CVE-2026-27571: NATS limited the compressed size of a message, but not its expanded size."""
    packed = bytes(compress(MESSAGE))
    assert ENCODINGS[name](packed, len(MESSAGE)) == MESSAGE
    with pytest.raises(MessageFault) as caught:
        ENCODINGS[name](packed, len(MESSAGE) - 1)
    assert caught.value.code is grpc.StatusCode.RESOURCE_EXHAUSTED


@formats
def test_a_truncated_or_corrupt_message_is_rejected(
    name: bytes, compress: Callable[[bytes], Any]
) -> None:
    packed = bytes(compress(MESSAGE))
    for data in (packed[:-3], packed[:12], packed[:14] + b"\xff" * 40):
        with pytest.raises(MessageFault):
            ENCODINGS[name](data, len(MESSAGE))


def test_a_few_bytes_that_expand_a_lot_are_not_unpacked_on_the_event_loop() -> None:
    small, large = (bytes(cramjam.zstd.compress(bytes(size))) for size in (1_000, 8_000_000))
    assert len(large) < 1_000
    assert decompress_if_small(ENCODINGS[b"zstd"], small, 2**26) == bytes(1_000)
    assert decompress_if_small(ENCODINGS[b"zstd"], large, 2**26) is None
