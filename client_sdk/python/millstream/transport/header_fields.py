"""Encodes and decodes header blocks (HPACK, RFC 7541) and gRPC's header fields.

Blocks are encoded without the dynamic table. The same headers therefore always have the same bytes,
and need to be encoded only once.

This module does no I/O.
"""

import base64
import binascii
import math
import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import chain
from urllib.parse import unquote_to_bytes

import grpc
from hpack import Decoder
from hpack.exceptions import HPACKError, OversizedHeaderListError
from hpack.table import HeaderTable

from millstream.transport.frames import ConnectionFault, ErrorCode

Fields = list[tuple[bytes, bytes]]
Metadata = Sequence[tuple[str, str | bytes]]

# The largest header list that is accepted. As in RFC 9113, each field counts as its name, its value
# and 32 more bytes.
HEADER_LIST_BYTES_MAX = 16 * 1024
#: The advice for credentials or headers that are too large.
FEWER_GROUPS = "if a JWT lists many groups, let the identity provider send fewer"
# Decoding stops beyond this size. The decoder's state is then lost, so the connection is closed.
_DECODED_BYTES_MAX = 4 * HEADER_LIST_BYTES_MAX
_FIELD_BYTES = 32

_NAME = re.compile(r"[0-9a-z_.-]+")
_TEXT = re.compile(r"[\x20-\x7e]*")
_TIMEOUT = re.compile(rb"([0-9]{1,8})([HMSmun])")
_UNIT_S = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
# The fields that gRPC itself uses. All other fields are the application's metadata.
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
# gRPC's mapping from HTTP status codes, for responses that did not come from a gRPC server.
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
# A node responds with 415 to a call that a proxy has converted to HTTP/1. A proxy that forwards
# only a sub-path responds with 404 or 405 itself.
_CAUSE_BY_HTTP = dict.fromkeys(
    (b"404", b"405", b"415"),
    ", so it is probably a proxy that does not pass gRPC: connect to a broker's own port, or make "
    "the proxy forward gRPC over HTTP/2, as deploy/nginx.conf does with grpc_pass",
) | dict.fromkeys((b"502", b"504"), ", so it is probably a proxy whose broker is down")


def encode_fields(fields: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Encode a header block, with every field as a literal that is not indexed."""
    out = bytearray()
    for name, value in fields:
        out.append(0)
        _put_string(out, name)
        _put_string(out, value)
    return bytes(out)


def encode_secret(name: bytes, value: bytes) -> bytes:
    """Encode a field that no proxy may index either (RFC 7541, section 6.2.3)."""
    return b"\x10" + encode_fields([(name, value)])[1:]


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


class _CopyingTable(HeaderTable):
    """The decoder adds views of a header block to its dynamic table. Each of up to 128 entries
    would keep a whole block in memory."""

    def add(self, name: bytes, value: bytes) -> None:
        super().add(bytes(name), bytes(value))


class FieldDecoder:
    """Decodes the header blocks of one direction of a connection, in order."""

    def __init__(self) -> None:
        self._decoder = Decoder(max_header_list_size=_DECODED_BYTES_MAX)
        self._decoder.header_table = _CopyingTable()

    def decode(self, block: bytes) -> Fields:
        """Decode the next header block. Raises ConnectionFault."""
        try:
            return [
                (bytes(name), bytes(value)) for name, value in self._decoder.decode(block, True)
            ]
        except OversizedHeaderListError:
            raise ConnectionFault(
                ErrorCode.ENHANCE_YOUR_CALM,
                f"the headers exceed {_DECODED_BYTES_MAX} bytes; {FEWER_GROUPS}",
            ) from None
        except (HPACKError, ValueError, IndexError) as error:
            raise ConnectionFault(
                ErrorCode.COMPRESSION_ERROR, "a header block cannot be decoded"
            ) from error


def list_bytes(fields: Fields) -> int:
    """Return the size of a header list as SETTINGS_MAX_HEADER_LIST_SIZE defines it."""
    return _FIELD_BYTES * len(fields) + sum(map(len, chain.from_iterable(fields)))


# Metadata


def metadata_fields(metadata: Metadata) -> Fields:
    """Convert metadata to header fields. Raises ValueError for an invalid key or value."""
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
    """Extract the application's metadata from header fields."""
    found: list[tuple[str, str | bytes]] = []
    for name, value in fields:
        if name in _OWN or name[:1] == b":":
            continue
        key = name.decode("latin-1")
        if key[-4:] != "-bin":
            found.append((key, value.decode("latin-1")))
            continue
        for piece in value.split(b","):  # a proxy may have joined the values of a key
            try:
                found.append((key, base64.b64decode(piece + b"=" * (-len(piece) % 4))))
            except binascii.Error:
                continue
    return tuple(found)


# Timeouts


def read_timeout(value: bytes) -> float | None:
    """Parse a ``grpc-timeout`` value into seconds. Returns None if it is invalid."""
    match = _TIMEOUT.fullmatch(value)
    return int(match[1]) * _UNIT_S[match[2]] if match else None


def timeout_field(seconds: float) -> bytes:
    """Format a ``grpc-timeout`` value as precisely as its eight digits allow, rounding up."""
    for unit, factor in ((b"n", 1e9), (b"u", 1e6), (b"m", 1e3), (b"S", 1.0), (b"M", 1 / 60)):
        number = math.ceil(max(seconds, 0.0) * factor)
        if number < 100_000_000:
            return b"%d%s" % (number, unit)
    return b"%dH" % min(math.ceil(seconds / 3600), 99_999_999)


# Status


@lru_cache(maxsize=256)
def _encode_message(text: str) -> bytes:
    """Percent-encode a status message, as ``grpc-message`` requires."""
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
    """Return the status code and details from trailers, or from a response that is not gRPC."""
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
    cause = _CAUSE_BY_HTTP.get(status, "")
    return code, f"the server responded with HTTP status {status.decode('latin-1')}{cause}"
