"""Encodes the responses of HTTP/1.1 (RFC 9112). This module does no I/O."""

from functools import lru_cache
from http import HTTPStatus

import h11

from millstream.transport.header_fields import Fields

CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
_PHRASES = {status.value: status.phrase for status in HTTPStatus}
_WITHOUT_BODY = (204, 304)
_CLOSE = (b"connection", b"close")


class ResponseEncoder:
    """Encodes one response. A body that differs from its content-length raises ValueError, because
    the client would mistake where the next response begins."""

    __slots__ = ("_head", "_is_chunked", "_left_bytes", "closes")

    def __init__(
        self, method: bytes, version: bytes, status: int, fields: Fields, *, closes: bool
    ) -> None:
        """``method`` and ``version`` are those of the request."""
        self._head, self._left_bytes, self._is_chunked, self.closes = _head(
            method == b"HEAD", version >= b"1.1", status, tuple(fields), closes
        )

    def begin(self) -> bytes:
        """Return the head of a stream. Any other head shares one write with its body."""
        return self.part(b"") if self._left_bytes is None else b""

    def part(self, data: bytes | memoryview) -> bytes:
        """Encode a part of the body."""
        head, self._head = self._head, b""
        if self._left_bytes is not None:
            self._left_bytes -= len(data)
            if self._left_bytes < 0:
                raise ValueError("the body is longer than its content-length")
        if data and self._is_chunked:
            return b"%s%x\r\n%s\r\n" % (head, len(data), data)
        return head + data

    def end(self, data: bytes) -> bytes:
        """Encode the last part of the body."""
        encoded = self.part(data)
        if self._left_bytes:
            raise ValueError("the body is shorter than its content-length")
        return encoded + b"0\r\n\r\n" if self._is_chunked else encoded


@lru_cache(maxsize=16)  # Most responses have the same headers, which h11 is slow to validate.
def _head(
    omits_body: bool,
    may_chunk: bool,
    status: int,
    fields: tuple[tuple[bytes, bytes], ...],
    closes: bool,
) -> tuple[bytes, int | None, bool, bool]:
    """Return the head, the body's length if it is known, whether the body is chunked, and whether
    the connection closes after it."""
    valid = list(h11.Response(status_code=status, headers=list(fields)).headers)
    lines = [b"HTTP/1.1 %d %s" % (status, _PHRASES.get(status, "").encode())]
    lines += [b"%s: %s" % field for field in valid if field != _CLOSE]
    length = b"0" if status in _WITHOUT_BODY else dict(valid).get(b"content-length")
    if is_chunked := length is None and may_chunk:
        lines.append(b"Transfer-Encoding: chunked")
    if closes := closes or not may_chunk or _CLOSE in valid:
        lines.append(b"Connection: close")
    head = b"\r\n".join(lines) + b"\r\n\r\n"
    if omits_body:
        return head, 0, False, closes
    return head, None if length is None else int(length), is_chunked, closes
