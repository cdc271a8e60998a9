"""Parses the requests of an HTTP/1.1 connection with h11. This module does no I/O.

An exporter sends the same head with every request, apart from the length of the body. h11 is slow,
so its result for the previous head is reused if all other bytes are equal.
"""

import enum
import re

import h11
from msgspec import Struct

from millstream.transport.header_fields import HEADER_LIST_BYTES_MAX, Fields

_LENGTH = b"content-length"
_LENGTH_LINE = re.compile(rb"\r\ncontent-length: (\d+)\r\n(?![ \t])")
_DIGITS = re.compile(rb"\d{1,18}")
# With these headers, the length alone does not determine how a request continues.
_NOT_REUSABLE = frozenset({b"expect", b"transfer-encoding", b"upgrade"})
# These limit the memory of an idle connection.
_CACHED_BYTES_MAX = 4096
_CACHED_FIELDS_MAX = 32


class RequestHead(Struct, gc=False):
    """The request line and the headers, whose names are in lower case."""

    method: bytes
    target: bytes
    version: bytes
    fields: Fields


class RequestMark(enum.Enum):
    """The events that have no data."""

    END_OF_BODY = enum.auto()
    #: The input continues after the request, with another request or another protocol.
    EXCESS = enum.auto()


class _CachedHead(Struct, gc=False):
    """A parsed head, and its bytes around the value of content-length."""

    head: RequestHead
    length_index: int
    before: bytes
    after: bytes


class RequestParser:
    """Turns input into events: for each request a head, the parts of the body, and their end."""

    __slots__ = ("_cached", "_h11", "_input", "_left_bytes", "is_in_body")

    def __init__(self) -> None:
        #: True between a head and the end of its body.
        self.is_in_body = False
        self._cached: _CachedHead | None = None
        # Once a request has begun, either h11 has all its input, or its head was the cached one
        # and ``_left_bytes`` of its body remain.
        self._h11: h11.Connection | None = None
        self._left_bytes: int | None = None
        self._input = b""

    @property
    def expects_continue(self) -> bool:
        """True if the client waits for the status 100 before it sends the body."""
        return self._h11 is not None and self._h11.they_are_waiting_for_100_continue

    @property
    def allows_next(self) -> bool:
        """True if the request is complete, and its client keeps the connection open."""
        if self._h11 is not None:
            return self._h11.their_state is h11.DONE
        return self._left_bytes == 0 and not self.is_in_body

    def feed(self, data: bytes) -> None:
        """Add input."""
        if self._h11 is None:
            self._input += data
        elif data:  # h11 takes empty input for the end of the connection
            self._h11.receive_data(data)

    def next_event(self) -> RequestHead | bytes | RequestMark | None:
        """Return the next event, or None if it needs more input. Raises h11.RemoteProtocolError."""
        if self._h11 is not None:
            return self._event_of(self._h11)
        data, left = self._input, self._left_bytes
        if left == 0 and self.is_in_body:
            self.is_in_body = False
            return RequestMark.END_OF_BODY
        if not data:
            return None
        if left is None:
            return self._repeated_head(data) or self._new_head(data)
        if not left:
            return RequestMark.EXCESS
        part, self._input = data[:left], data[left:]
        self._left_bytes = left - len(part)
        return part

    def start_next(self) -> None:
        """Expect another request. Requires ``allows_next``."""
        if self._h11 is not None:
            self._input = self._h11.trailing_data[0]
        self._h11 = self._left_bytes = None

    def _repeated_head(self, data: bytes) -> RequestHead | None:
        cached = self._cached
        if cached is None or not data.startswith(cached.before):
            return None
        digits = _DIGITS.match(data, len(cached.before))
        if digits is None or not data.startswith(cached.after, digits.end()):
            return None
        head, fields = cached.head, cached.head.fields[:]
        fields[cached.length_index] = _LENGTH, digits[0]
        self._input = data[digits.end() + len(cached.after) :]
        self._left_bytes, self.is_in_body = int(digits[0]), True
        return RequestHead(head.method, head.target, head.version, fields)

    def _new_head(self, data: bytes) -> RequestHead | bytes | RequestMark | None:
        self._h11 = parser = h11.Connection(h11.SERVER, HEADER_LIST_BYTES_MAX)
        self._input, self._cached = b"", None
        parser.receive_data(data)
        if type(event := self._event_of(parser)) is RequestHead:
            self._cached = _cacheable(event, data[: len(data) - len(parser.trailing_data[0])])
        return event

    def _event_of(self, parser: h11.Connection) -> RequestHead | bytes | RequestMark | None:
        self.is_in_body = False  # also if h11 raises an error
        event = parser.next_event()
        self.is_in_body = parser.their_state is h11.SEND_BODY
        if type(event) is h11.Request:
            fields = list(event.headers)
            return RequestHead(event.method, event.target, event.http_version, fields)
        if type(event) is h11.Data:
            return bytes(event.data)
        if type(event) is h11.EndOfMessage:
            return RequestMark.END_OF_BODY
        return RequestMark.EXCESS if event is h11.PAUSED else None


def _cacheable(head: RequestHead, text: bytes) -> _CachedHead | None:
    if head.method != b"POST" or len(text) > _CACHED_BYTES_MAX:
        return None
    names, lowered = [name for name, _ in head.fields], text.lower()
    if len(names) > _CACHED_FIELDS_MAX or not _NOT_REUSABLE.isdisjoint(names):
        return None
    # h11 merges repeated lengths, so they are counted in the text.
    if lowered.count(_LENGTH) != 1 or not (line := _LENGTH_LINE.search(lowered)):
        return None
    copy = RequestHead(head.method, head.target, head.version, head.fields[:])
    return _CachedHead(copy, names.index(_LENGTH), text[: line.start(1)], text[line.end(1) :])
