"""Decompresses the body of a push, and passes it to its format's decoder. Does no I/O."""

import zlib
from collections.abc import Callable
from functools import partial
from hashlib import sha256

import grpc

from millstream.record import compression
from millstream.transport.messages import MessageFault
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.loki.json_push import decode_json
from millstream_server.logs.ingestion.loki.otlp_push import decode_otlp
from millstream_server.logs.ingestion.loki.protobuf_push import decode_protobuf
from millstream_server.logs.ingestion.loki.push import LokiPush, TooSlowForEventLoopError, too_large
from millstream_server.runtime.rpc.encodings import ENCODINGS

DECOMPRESSED_BYTES_MAX = 32 * 1024 * 1024
_LIMIT = f"{DECOMPRESSED_BYTES_MAX >> 20} MiB after decompression"
_PROTOBUF = "Protobuf with Snappy (for JSON, send content-type: application/json)"
# The sizes after decompression up to which the event loop tries to decode a push.
_ON_LOOP_PROTOBUF_BYTES_MAX = 256 * 1024
_ON_LOOP_JSON_BYTES_MAX = 16 * 1024


def decode_if_quick(body: bytes, *, is_json: bool, encoding: str) -> LokiPush | None:
    """Decode a small body on the event loop, which costs far less than passing it to a thread.
    Returns None if the body is slow to decode or malformed, so that it needs ``decode``."""
    try:
        if is_json and not encoding and len(body) <= _ON_LOOP_JSON_BYTES_MAX:
            return decode_json(body, is_on_loop=True)
        if not is_json and encoding in ("", "snappy"):
            data = compression.decompress(compression.SNAPPY, body, _ON_LOOP_PROTOBUF_BYTES_MAX)
            return decode_protobuf(data, is_on_loop=True)
    except TooSlowForEventLoopError, compression.DecompressionError, ValueError:
        pass
    return None


def decode(body: bytes, *, is_json: bool, encoding: str) -> LokiPush:
    """Decode a body that has this ``content-encoding``. Raises ServiceError."""

    def read(data: bytes) -> LokiPush:
        if is_json:
            return decode_json(data)
        return decode_protobuf(data if "snappy" in encoding else _decompressed(data, "snappy"))

    return _decoded(body, encoding, read, f"a push in {'JSON' if is_json else _PROTOBUF}")


def decode_export(body: bytes, *, is_json: bool, encoding: str, now_ns: int) -> LokiPush:
    """Like ``decode``, for an OTLP export. Records without a time get ``now_ns``."""
    read = partial(decode_otlp, is_json=is_json, now_ns=now_ns)
    return _decoded(body, encoding, read, "an ExportLogsServiceRequest")


def _decoded(
    body: bytes, encoding: str, read: Callable[[bytes], LokiPush], expected: str
) -> LokiPush:
    if encoding and encoding.encode() not in ENCODINGS:
        known = b", ".join(ENCODINGS).decode()
        raise ServiceError(Reason.INVALID_REQUEST, f"content-encoding must be one of {known}")
    try:
        data = _decompressed(body, encoding) if encoding else body
        push = read(data)
    except (ValueError, zlib.error) as error:
        raise ServiceError(Reason.INVALID_REQUEST, f"the body is not {expected}: {error}") from None
    if encoding not in ("", "snappy"):  # The header of gzip has the time of the compression.
        push.digest = sha256(data).digest()
    return push


def _decompressed(body: bytes, encoding: str) -> bytes:
    try:
        return ENCODINGS[encoding.encode()](body, DECOMPRESSED_BYTES_MAX)
    except MessageFault as fault:
        if fault.code is grpc.StatusCode.RESOURCE_EXHAUSTED:
            raise too_large(_LIMIT) from None
        if encoding != "deflate":
            raise ValueError(str(fault)) from None
    # Senders disagree on whether deflate has zlib's header.
    inflater = zlib.decompressobj(-zlib.MAX_WBITS)
    data = inflater.decompress(body, DECOMPRESSED_BYTES_MAX + 1)
    if len(data) > DECOMPRESSED_BYTES_MAX:
        raise too_large(_LIMIT)
    if not inflater.eof or inflater.unused_data:
        raise ValueError("it is not one complete deflate stream")
    return data
