"""Splits the bytes of a connection into length-prefixed requests. This module does no I/O."""

from collections import deque

from millstream_server.kafka.protocol.encoding.api import REQUEST_HEAD
from millstream_server.kafka.protocol.encoding.wire import INT32, MalformedRequestError

_HTTP = (b"PRI ", b"GET ", b"POST", b"HEAD", b"OPTI")
_TLS = b"\x16\x03"
# Shorter chunks are joined on arrival, because each chunk has about 200 bytes of overhead.
_CHUNK_BYTES_MIN = 1024


class Frames:
    """Buffers the received bytes, and never reserves memory for a size that was only announced."""

    __slots__ = ("_chunks", "_request_bytes_max", "_size", "held_bytes")

    def __init__(self, request_bytes_max: int) -> None:
        self._request_bytes_max = request_bytes_max
        self._chunks: deque[memoryview] = deque()
        self.held_bytes = 0
        # The size of the next request, once it is known.
        self._size = 0

    def feed(self, data: bytes) -> None:
        """Append received bytes."""
        self.held_bytes += len(data)
        if self._chunks and len(self._chunks[-1]) < _CHUNK_BYTES_MIN:
            data = bytes(self._chunks.pop()) + data
        self._chunks.append(memoryview(data))

    def has_request(self) -> bool:
        """True if the next request is complete. Raises MalformedRequestError for its size."""
        if not self._size:
            if self.held_bytes < INT32.size:
                return False
            [size] = INT32.unpack(self._take(INT32.size))
            if not REQUEST_HEAD.size <= size <= self._request_bytes_max:
                raise MalformedRequestError(self._why_not(size))
            self._size = size
        return self.held_bytes >= self._size

    @property
    def missing_bytes(self) -> int:
        """Bytes that the next request still lacks; 0 while its size is unknown."""
        return max(0, self._size - self.held_bytes)

    def next_key(self) -> int:
        """The API key of the request that ``has_request`` found."""
        first = self._chunks[0]
        return first[0] << 8 | (first[1] if len(first) > 1 else self._chunks[1][0])

    def take_request(self) -> memoryview:
        """The request that ``has_request`` found, without its size."""
        size, self._size = self._size, 0
        return self._take(size)

    def _take(self, size: int) -> memoryview:
        self.held_bytes -= size
        parts = []
        while size:
            chunk = self._chunks.popleft()
            if len(chunk) > size:
                self._chunks.appendleft(chunk[size:])
                chunk = chunk[:size]
            parts.append(chunk)
            size -= len(chunk)
        return parts[0] if len(parts) == 1 else memoryview(b"".join(parts))

    def _why_not(self, size: int) -> str:
        first = INT32.pack(size)
        if first in _HTTP:
            return "the client speaks gRPC or HTTP, and this port speaks Kafka's protocol"
        if first.startswith(_TLS):
            return "the client speaks TLS, and this port does not"
        if size > (limit := self._request_bytes_max):
            return f"a request of {size} bytes exceeds kafka.request.max.bytes={limit}"
        return f"a request cannot have {size} bytes"
