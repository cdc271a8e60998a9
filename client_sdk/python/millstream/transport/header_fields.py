"""Header blocks (HPACK, RFC 7541), and what gRPC puts into them. Pure.

Blocks are written without the dynamic table, so that equal ones are equal bytes, encoded once.
"""

import base64
import binascii
import math
import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from urllib.parse import unquote_to_bytes

import grpc
from hpack import Decoder
from hpack.exceptions import HPACKError, OversizedHeaderListError

from millstream.transport.frames import ConnectionFault, ErrorCode

Fields = list[tuple[bytes, bytes]]
Metadata = Sequence[tuple[str, str | bytes]]

# Largest header list that is accepted, counted as RFC 9113 does: 32 bytes a field and its text.
HEADER_LIST_BYTES_MAX = 16 * 1024
# The decoder's state is lost beyond this, and with it the connection.
_DECODED_BYTES_MAX = 4 * HEADER_LIST_BYTES_MAX
_FIELD_BYTES = 32

_NAME = re.compile(r"[0-9a-z_.-]+")
_TEXT = re.compile(r"[\x20-\x7e]*")
_TIMEOUT = re.compile(rb"([0-9]{1,8})([HMSmun])")
_UNIT_S = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
# What gRPC uses itself; the rest of the fields is metadata of the application.
_OWN = frozenset(
    {
        b"content-type",
        b"te",
        b"grpc-timeout",
        b"grpc-encoding",
        b"grpc-accept-encoding",
        b"grpc-status",
        b"grpc-message",
    }
)
_CODE_BY_NUMBER = {b"%d" % code.value[0]: code for code in grpc.StatusCode}
# Of an answer that did not come from gRPC (its table of HTTP status codes).
_CODE_BY_HTTP = {
    b"400": grpc.StatusCode.INTERNAL,
    b"401": grpc.StatusCode.UNAUTHENTICATED,
    b"403": grpc.StatusCode.PERMISSION_DENIED,
    b"404": grpc.StatusCode.UNIMPLEMENTED,
    b"429": grpc.StatusCode.UNAVAILABLE,
    b"502": grpc.StatusCode.UNAVAILABLE,
    b"503": grpc.StatusCode.UNAVAILABLE,
    b"504": grpc.StatusCode.UNAVAILABLE,
}


def encode_fields(fields: Iterable[tuple[bytes, bytes]]) -> bytes:
    """A header block: every field as a literal that is not indexed."""
    out = bytearray()
    for name, value in fields:
        out.append(0)
        _put_string(out, name)
        _put_string(out, value)
    return bytes(out)


def _put_string(out: bytearray, text: bytes) -> None:
    size = len(text)
    if size < 127:
        out.append(size)
    else:
        out.append(127)
        size -= 127
        while size >= 128:
            out.append(size & 127 | 128)
            size >>= 7
        out.append(size)
    out += text


class FieldDecoder:
    """Decodes the header blocks of one direction of a connection, in order."""

    def __init__(self) -> None:
        self._decoder = Decoder(max_header_list_size=_DECODED_BYTES_MAX)

    def decode(self, block: bytes) -> Fields:
        """Raises ConnectionFault."""
        try:
            return [
                (bytes(name), bytes(value)) for name, value in self._decoder.decode(block, True)
            ]
        except OversizedHeaderListError:
            raise ConnectionFault(
                ErrorCode.ENHANCE_YOUR_CALM, f"the headers exceed {_DECODED_BYTES_MAX} bytes"
            ) from None
        except (HPACKError, ValueError, IndexError) as error:
            raise ConnectionFault(
                ErrorCode.COMPRESSION_ERROR, "a header block cannot be decoded"
            ) from error


def list_bytes(fields: Fields) -> int:
    """The size of a header list as settings count it."""
    return sum(_FIELD_BYTES + len(name) + len(value) for name, value in fields)


# Metadata


def metadata_fields(metadata: Metadata) -> Fields:
    """Metadata as header fields. Raises ValueError for what cannot be sent."""
    fields = []
    for key, value in metadata:
        name = key.lower()
        if not _NAME.fullmatch(name) or name.encode() in _OWN:
            raise ValueError(f"metadata: {key!r} is not a valid key")
        if name.endswith("-bin"):
            data = value.encode() if isinstance(value, str) else bytes(value)
            fields.append((name.encode(), base64.b64encode(data).rstrip(b"=")))
            continue
        text = value.decode("latin-1") if isinstance(value, bytes) else value
        if not _TEXT.fullmatch(text):
            raise ValueError(f"metadata: the value of {key!r} is not printable ASCII")
        fields.append((name.encode(), text.encode()))
    return fields


def metadata_of(fields: Fields) -> tuple[tuple[str, str | bytes], ...]:
    """The application's metadata among header fields."""
    found: list[tuple[str, str | bytes]] = []
    for name, value in fields:
        if name in _OWN or name.startswith(b":"):
            continue
        key = name.decode("latin-1")
        if not key.endswith("-bin"):
            found.append((key, value.decode("latin-1")))
            continue
        for piece in value.split(b","):  # equal keys may have been joined on the way
            try:
                found.append((key, base64.b64decode(piece + b"=" * (-len(piece) % 4))))
            except binascii.Error:
                continue
    return tuple(found)


# Time-outs


def read_timeout(value: bytes) -> float | None:
    """Seconds of a ``grpc-timeout``; None if it is none."""
    match = _TIMEOUT.fullmatch(value)
    return int(match[1]) * _UNIT_S[match[2]] if match else None


def timeout_field(seconds: float) -> bytes:
    """The ``grpc-timeout`` that is as precise as its eight digits allow, rounded up."""
    for unit, factor in ((b"n", 1e9), (b"u", 1e6), (b"m", 1e3), (b"S", 1.0), (b"M", 1 / 60)):
        number = math.ceil(max(seconds, 0.0) * factor)
        if number < 100_000_000:
            return b"%d%s" % (number, unit)
    return b"%dH" % min(math.ceil(seconds / 3600), 99_999_999)


# Status


@lru_cache(maxsize=256)
def _encode_message(text: str) -> bytes:
    """Percent-encoded, as the header's characters demand."""
    return b"".join(
        bytes((byte,)) if 0x20 <= byte <= 0x7E and byte != 0x25 else b"%%%02X" % byte
        for byte in text.encode("utf-8", "replace")
    )


def status_fields(code: grpc.StatusCode, details: str, metadata: Fields) -> Fields:
    """The trailers of a call."""
    fields = [(b"grpc-status", b"%d" % code.value[0])]
    if details:
        fields.append((b"grpc-message", _encode_message(details)))
    return fields + metadata


def read_status(fields: Fields) -> tuple[grpc.StatusCode, str]:
    """(code, details) of trailers, or of an answer that is not from gRPC."""
    found = dict(fields)
    number = found.get(b"grpc-status")
    if number is None:
        return _status_of_http(found)
    details = unquote_to_bytes(found.get(b"grpc-message", b"")).decode("utf-8", "replace")
    code = _CODE_BY_NUMBER.get(number)
    if code is None:
        return (
            grpc.StatusCode.UNKNOWN,
            details or f"the server sent status {number.decode('latin-1')}",
        )
    return code, details


def _status_of_http(found: dict[bytes, bytes]) -> tuple[grpc.StatusCode, str]:
    status = found.get(b":status", b"")
    if status == b"200" or not status:
        return grpc.StatusCode.UNKNOWN, "the server sent no grpc-status"
    code = _CODE_BY_HTTP.get(status, grpc.StatusCode.UNKNOWN)
    return code, f"the server responded with HTTP status {status.decode('latin-1')}"
