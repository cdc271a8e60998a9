"""Messages of gRPC in the bytes of a stream: a flag, four bytes of length, the message. Pure."""

import struct
import zlib
from collections.abc import Callable

import grpc

_PREFIX = struct.Struct(">BI")
PREFIX_BYTES = _PREFIX.size
_plain = struct.Struct(">xI").pack


class MessageFault(Exception):
    """A message that cannot be accepted: ends its call with this status."""

    def __init__(self, code: grpc.StatusCode, details: str) -> None:
        super().__init__(details)
        self.code = code
        # Messages that arrived together with it, and are complete.
        self.before: list[bytes] = []

    @classmethod
    def cut_off(cls) -> "MessageFault":
        """The stream ended within a message."""
        return cls(grpc.StatusCode.INTERNAL, "the stream ended within a message")


class Packed(bytes):
    """A message as it was compressed. Only what is read is unpacked: a few bytes can become
    millions, and windows count what was sent."""


def prefix(size: int) -> bytes:
    """What comes before a message of so many bytes."""
    return _plain(size)


def gunzip(data: bytes, bytes_max: int) -> bytes:
    """Decompress, with a limit on what comes out. Raises MessageFault."""
    decompressor = zlib.decompressobj(wbits=47)  # gzip or zlib, by its header
    try:
        out = decompressor.decompress(data, bytes_max + 1)
    except zlib.error as error:
        raise MessageFault(
            grpc.StatusCode.INTERNAL, f"a message is not valid gzip: {error}"
        ) from None
    if len(out) > bytes_max:
        raise too_large(len(out), bytes_max)
    if not decompressor.eof:
        raise MessageFault(grpc.StatusCode.INTERNAL, "a compressed message is truncated")
    return out


def too_large(size: int, bytes_max: int) -> MessageFault:
    """In the words of gRPC, which clients may look for."""
    return MessageFault(
        grpc.StatusCode.RESOURCE_EXHAUSTED,
        f"Received message larger than max ({size} vs. {bytes_max})",
    )


def _lasting(view: memoryview) -> bytes:
    """The bytes of a view, without a copy if it shows all of something that cannot change."""
    whole = view.obj
    return whole if type(whole) is bytes and len(whole) == len(view) else bytes(view)


class MessageReader:
    """The messages of one direction of a stream."""

    __slots__ = ("_bytes_max", "_decompress", "_have", "_head", "_parts", "_want")

    def __init__(
        self, bytes_max: int, decompress: Callable[[bytes, int], bytes] | None = None
    ) -> None:
        """``decompress`` is what the peer announced, None for no compression."""
        self._bytes_max = bytes_max
        self._decompress = decompress
        # A prefix that is not complete.
        self._head = b""
        # Pieces of a message that is not complete: bytes that are there, and that are wanted.
        self._parts: list[bytes] = []
        self._have = 0
        self._want = -1

    @property
    def partial_bytes(self) -> int:
        """Bytes of a message that is not complete."""
        return self._have + len(self._head)

    def feed(self, data: memoryview) -> list[bytes]:
        """The messages that are complete now, some of them ``Packed``. Raises MessageFault."""
        size = len(data)
        if self._want < 0 and not self._head and size >= PREFIX_BYTES:
            flag, length = _PREFIX.unpack_from(data)
            if not flag and length == size - PREFIX_BYTES <= self._bytes_max:
                return [bytes(data[PREFIX_BYTES:])]  # most messages come alone
        messages: list[bytes] = []
        at = 0
        while True:
            if self._want < 0:
                missing = PREFIX_BYTES - len(self._head)
                self._head += data[at : at + missing]
                at += missing
                if at > size:
                    return messages
                try:
                    self._begin()
                except MessageFault as fault:
                    fault.before = messages
                    raise
            taken = data[at : at + self._want - self._have]
            at += len(taken)
            self._have += len(taken)
            if self._have < self._want:
                if taken:
                    self._parts.append(_lasting(taken))
                return messages
            if self._parts:
                messages.append(self._end(b"".join((*self._parts, taken))))
            else:
                messages.append(self._end(bytes(taken)))

    def last(self) -> bytes:
        """The stream ended after ``partial_bytes``: their message. Raises MessageFault."""
        raise MessageFault.cut_off()

    def _begin(self) -> None:
        flag, self._want = _PREFIX.unpack(self._head)
        if self._want > self._bytes_max:
            raise too_large(self._want, self._bytes_max)
        if flag > 1:
            raise MessageFault(
                grpc.StatusCode.INTERNAL, f"a message has the invalid compression flag {flag}"
            )
        if flag and self._decompress is None:
            raise MessageFault(
                grpc.StatusCode.INTERNAL, "a message is compressed, but grpc-encoding is not set"
            )

    def _end(self, message: bytes) -> bytes:
        compressed = self._head[0]
        self._head, self._parts, self._have, self._want = b"", [], 0, -1
        return Packed(message) if compressed else message

    def unpack(self, message: Packed) -> bytes:
        """Raises MessageFault."""
        assert self._decompress is not None  # else it would have been refused
        return self._decompress(message, self._bytes_max)


class BodyReader(MessageReader):
    """A plain body of HTTP: one message without a prefix, which ends with its stream."""

    __slots__ = ("_body",)

    def __init__(self, bytes_max: int) -> None:
        super().__init__(bytes_max)
        self._body = bytearray()

    def feed(self, data: memoryview) -> list[bytes]:
        """See ``MessageReader``."""
        self._have += len(data)
        if self._have > self._bytes_max:
            self._body.clear()
            raise too_large(self._have, self._bytes_max)
        self._body += data
        return []

    def last(self) -> bytes:
        """See ``MessageReader``."""
        body, self._body, self._have = bytes(self._body), bytearray(), 0
        return body
