"""The framing of gRPC messages in a stream: a compression flag, a four-byte length, and the
message. This module does no I/O."""

import struct
import zlib
from collections.abc import Callable

import grpc

_PREFIX = struct.Struct(">BI")
PREFIX_BYTES = _PREFIX.size
_plain = struct.Struct(">xI").pack
# A message is small if it has at most these sizes before and after decompression.
_SMALL_COMPRESSED_BYTES_MAX = 4 * 1024
_SMALL_DECOMPRESSED_BYTES_MAX = 256 * 1024
# A body is kept in parts, because many large buffers that grow side by side fragment the heap.
_BODY_PART_BYTES = 64 * 1024

#: Decompresses a message to at most the given number of bytes. Raises MessageFault.
Decompress = Callable[[bytes, int], bytes]


class MessageFault(Exception):
    """An invalid message, which fails its call with this status."""

    def __init__(self, code: grpc.StatusCode, details: str) -> None:
        super().__init__(details)
        self.code = code
        # The complete messages that preceded it in the same input.
        self.before: list[bytes] = []

    @classmethod
    def truncated(cls) -> "MessageFault":
        """Create the error for a stream that ended in the middle of a message."""
        return cls(grpc.StatusCode.INTERNAL, "the stream ended within a message")


class Compressed(bytes):
    """A message that is still compressed. It is decompressed only when it is read, because a few
    bytes can expand to millions, and flow control counts only the compressed size."""


def prefix(size: int) -> bytes:
    """Encode the prefix of an uncompressed message of ``size`` bytes."""
    return _plain(size)


def gunzip(data: bytes, bytes_max: int) -> bytes:
    """Decompress a message, with a limit on the decompressed size. Raises MessageFault."""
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


def decompress_if_small(decompress: Decompress, data: bytes, bytes_max: int) -> bytes | None:
    """Decompress a message, or return None if that would take too long for an event loop. The
    compressed size does not decide this alone, because zstd can expand 2 KiB to 64 MiB. Raises
    MessageFault."""
    if len(data) > _SMALL_COMPRESSED_BYTES_MAX:
        return None
    return _decompress_up_to(decompress, data, min(bytes_max, _SMALL_DECOMPRESSED_BYTES_MAX))


def _decompress_up_to(decompress: Decompress, data: bytes, bytes_max: int) -> bytes | None:
    try:
        return decompress(data, bytes_max)
    except MessageFault as fault:
        if fault.code is not grpc.StatusCode.RESOURCE_EXHAUSTED:
            raise
        return None


def too_large(size: int, bytes_max: int) -> MessageFault:
    """Create the error for an oversized message. It has grpcio's wording, which clients may
    match."""
    return MessageFault(
        grpc.StatusCode.RESOURCE_EXHAUSTED,
        f"Received message larger than max ({size} vs. {bytes_max})",
    )


def _to_bytes(view: memoryview) -> bytes:
    """Return the bytes of a view, without copying if the view covers a whole ``bytes`` object."""
    whole = view.obj
    return whole if type(whole) is bytes and len(whole) == len(view) else bytes(view)


class MessageReader:
    """Reassembles the messages of one direction of a stream."""

    __slots__ = ("_decompress", "_have", "_head", "_parts", "_want", "bytes_max")

    def __init__(self, bytes_max: int, decompress: Decompress | None = None) -> None:
        """``decompress`` implements the encoding that the peer announced, or is None without
        compression."""
        self.bytes_max = bytes_max
        self._decompress = decompress
        # The bytes of the current message's prefix that have arrived.
        self._head = b""
        # The pieces of an incomplete message, the number of bytes received, and the number of bytes
        # expected.
        self._parts: list[bytes] = []
        self._have = 0
        self._want = -1

    @property
    def partial_bytes(self) -> int:
        """The number of buffered bytes of an incomplete message."""
        return self._have + len(self._head)

    def feed(self, data: memoryview) -> list[bytes]:
        """Consume input and return the messages that it completes. Compressed messages are returned
        as ``Compressed``. Raises MessageFault."""
        size = len(data)
        if not self._head and size >= PREFIX_BYTES:
            flag, length = _PREFIX.unpack_from(data)
            if not flag and length == size - PREFIX_BYTES <= self.bytes_max:
                return [bytes(data[PREFIX_BYTES:])]  # the common case: exactly one message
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
                    self._parts.append(_to_bytes(taken))
                return messages
            if self._parts:
                messages.append(self._end(b"".join((*self._parts, taken))))
            else:
                messages.append(self._end(bytes(taken)))

    def last(self) -> bytes:
        """Return the message that the ``partial_bytes`` form at the end of the stream. Raises
        MessageFault, since a gRPC message is then incomplete."""
        raise MessageFault.truncated()

    def _begin(self) -> None:
        flag, self._want = _PREFIX.unpack(self._head)
        if self._want > self.bytes_max:
            raise too_large(self._want, self.bytes_max)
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
        return Compressed(message) if compressed else message

    def decompress(self, message: Compressed) -> bytes:
        """Decompress a message. Raises MessageFault."""
        assert self._decompress is not None  # otherwise ``_begin`` would have rejected it
        return self._decompress(message, self.bytes_max)

    def decompress_up_to(self, message: Compressed, bytes_max: int) -> bytes | None:
        """Decompress a message, or return None if it is larger. Raises MessageFault."""
        assert self._decompress is not None
        return _decompress_up_to(self._decompress, message, min(bytes_max, self.bytes_max))

    def decompress_if_small(self, message: Compressed) -> bytes | None:
        """Return the decompressed message, or None if it is too large to decompress at once."""
        assert self._decompress is not None
        return decompress_if_small(self._decompress, message, self.bytes_max)


class FirstMessageReader(MessageReader):
    """Reads the first message of a stream, and discards the rest. With a ``bytes_max`` of 0, it
    also discards the content of that message, and returns it as an empty one."""

    __slots__ = ("_first", "_seen")

    def __init__(self, bytes_max: int, decompress: Decompress | None) -> None:
        super().__init__(bytes_max, decompress)
        # The first bytes of the stream; None once the message has been returned or rejected.
        self._first: bytes | None = b""
        self._seen = 0

    def feed(self, data: memoryview) -> list[bytes]:
        """Consume the next bytes, and return the first message once it is complete."""
        if self._first is None:
            return []
        self._seen += len(data)
        self._first = first = self._first + data[: PREFIX_BYTES + self.bytes_max - len(self._first)]
        if len(first) < PREFIX_BYTES:
            return []
        length = _PREFIX.unpack_from(first)[1]
        if self._seen < PREFIX_BYTES + length and not 0 < self.bytes_max < length:
            return []
        self._first = None
        return super().feed(memoryview(first)[: PREFIX_BYTES + length]) if self.bytes_max else [b""]


class BodyReader(MessageReader):
    """Reads a plain HTTP body as one message that has no prefix and ends with its stream. With a
    ``bytes_max`` of 0, it discards the body."""

    __slots__ = ("_body",)

    def __init__(self, bytes_max: int) -> None:
        super().__init__(bytes_max)
        self._body = bytearray()

    def feed(self, data: memoryview) -> list[bytes]:
        """Collect the next bytes of the body. Only ``last`` returns it."""
        if not self.bytes_max:
            return []
        self._have += len(data)
        if self._have > self.bytes_max:
            self._body.clear()
            self._parts.clear()
            raise too_large(self._have, self.bytes_max)
        self._body += data
        if len(self._body) >= _BODY_PART_BYTES:
            self._parts.append(bytes(self._body))
            self._body.clear()
        return []

    def last(self) -> bytes:
        """Return the whole body, after the stream has ended."""
        body = b"".join((*self._parts, self._body))
        self.clear()
        return body

    def clear(self) -> None:
        """Discard the bytes that have arrived."""
        self._parts, self._body, self._have = [], bytearray(), 0
