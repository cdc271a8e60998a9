"""The framing of messages and the timeout header in gRPC-Web and Connect. This module does no I/O.

Sources: PROTOCOL-WEB in gRPC's repository, and the Connect Protocol Reference.
"""

import base64
import binascii
import re
import struct
from collections.abc import Mapping
from enum import Enum, auto

from msgspec import Struct

from millstream.transport.header_fields import read_timeout
from millstream.transport.messages import gunzip
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.web.statuses import Status

_PREFIX = struct.Struct(">BI")
_COMPRESSED, _CONNECT_END, _TRAILERS = 0x01, 0x02, 0x80
_MILLISECONDS = re.compile(rb"[0-9]{1,10}")
# Clients may encode a body in pieces, each with its own padding.
_BASE64_PIECE = re.compile(rb"[^=]+=*|=+")


class Framing(Enum):
    """The framing of messages in a body."""

    GRPC_WEB = auto()
    GRPC_WEB_TEXT = auto()
    CONNECT_STREAM = auto()
    # The body is the message.
    CONNECT_UNARY = auto()


# Neither a form nor a request without a preflight can have one of these content types.
_FRAMINGS = {
    b"application/grpc-web": Framing.GRPC_WEB,
    b"application/grpc-web+proto": Framing.GRPC_WEB,
    b"application/grpc-web+json": Framing.GRPC_WEB,
    b"application/grpc-web-text": Framing.GRPC_WEB_TEXT,
    b"application/grpc-web-text+proto": Framing.GRPC_WEB_TEXT,
    b"application/connect+proto": Framing.CONNECT_STREAM,
    b"application/connect+json": Framing.CONNECT_STREAM,
    b"application/proto": Framing.CONNECT_UNARY,
    b"application/json": Framing.CONNECT_UNARY,
}
_ENCODING_FIELDS = {
    Framing.GRPC_WEB: b"grpc-encoding",
    Framing.GRPC_WEB_TEXT: b"grpc-encoding",
    Framing.CONNECT_STREAM: b"connect-content-encoding",
    Framing.CONNECT_UNARY: b"content-encoding",
}


class WebProtocol(Struct, frozen=True):
    """The protocol of one call."""

    content_type: bytes
    framing: Framing
    fields: Mapping[bytes, bytes]
    #: The size limit of the request after decompression.
    bytes_max: int

    @classmethod
    def of(
        cls, fields: Mapping[bytes, bytes], bytes_max: int = MESSAGE_BYTES_MAX
    ) -> "WebProtocol | None":
        """Select the protocol by the request's headers. Returns None if its content type is
        unknown."""
        content_type = fields.get(b"content-type", b"").partition(b";")[0].strip().lower()
        framing = _FRAMINGS.get(content_type)
        return None if framing is None else cls(content_type, framing, fields, bytes_max)

    @property
    def is_json(self) -> bool:
        """True if messages are JSON, false for Protobuf."""
        return self.content_type.endswith(b"json")

    def carries(self, *, stream: bool) -> bool:
        """True if the content type is valid for a method with, or without, a stream of
        responses."""
        return self.framing is not (Framing.CONNECT_UNARY if stream else Framing.CONNECT_STREAM)

    def timeout_s(self) -> float | None:
        """The caller's timeout, if there is one. Raises ServiceError."""
        if self.framing in (Framing.GRPC_WEB, Framing.GRPC_WEB_TEXT):
            name, read = b"grpc-timeout", read_timeout
        else:
            name, read = b"connect-timeout-ms", _read_milliseconds
        if name not in self.fields:
            return None
        seconds = read(self.fields[name])
        if seconds is None:
            raise ServiceError(Reason.INVALID_REQUEST, f"{name.decode()} is not a valid timeout")
        return seconds

    def request(self, body: bytes) -> bytes:
        """The one message of a request. Raises ServiceError or MessageFault."""
        if self.fields.get(b"connect-protocol-version", b"1") != b"1":
            raise ServiceError(Reason.INVALID_REQUEST, "connect-protocol-version must be 1")
        name = _ENCODING_FIELDS[self.framing]
        encoding = self.fields.get(name, b"identity")
        if encoding not in (b"identity", b"gzip"):
            raise ServiceError(Reason.UNSUPPORTED, f"{name.decode()} must be identity or gzip")
        compressed = encoding == b"gzip"
        if self.framing is Framing.GRPC_WEB_TEXT:
            body = _from_base64(body)
        if self.framing is not Framing.CONNECT_UNARY:
            compressed, body = _from_envelope(body, may_be_compressed=compressed)
        return gunzip(body, self.bytes_max) if compressed and body else body

    def envelope(self, message: bytes, flags: int = 0) -> bytes:
        """A message as a part of a response."""
        data = _PREFIX.pack(flags, len(message)) + message
        return base64.b64encode(data) if self.framing is Framing.GRPC_WEB_TEXT else data

    def last_envelope(self, status: Status) -> bytes:
        """The status as the last part of a response: pages cannot read HTTP trailers."""
        if self.framing is Framing.CONNECT_STREAM:
            return self.envelope(status.connect_end(), _CONNECT_END)
        return self.envelope(status.grpc_web_trailers(), _TRAILERS)


def _read_milliseconds(value: bytes) -> float | None:
    return int(value) / 1000 if _MILLISECONDS.fullmatch(value) else None


def _from_base64(text: bytes) -> bytes:
    data = bytearray()
    try:
        for piece in _BASE64_PIECE.finditer(text):
            data += base64.b64decode(piece[0], validate=True)
    except binascii.Error:
        raise ServiceError(Reason.INVALID_REQUEST, "the body is not base64") from None
    return bytes(data)


def _from_envelope(body: bytes, *, may_be_compressed: bool) -> tuple[bool, bytes]:
    if len(body) < _PREFIX.size or _PREFIX.unpack_from(body)[1] != len(body) - _PREFIX.size:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            "the body must be one message, prefixed with a flags byte and a four-byte length",
        )
    flags = body[0]
    if flags and not (flags == _COMPRESSED and may_be_compressed):
        raise ServiceError(
            Reason.INVALID_REQUEST, f"the flags of the message are {flags}: send 0, or 1 with gzip"
        )
    return bool(flags), body[_PREFIX.size :]
