"""Parses the requests of an HTTP/1.1 connection with h11. This module does no I/O.

An exporter sends the same head with every request, apart from a few values, such as the length of
the body and the tenant. h11 is slow, so its result for the previous head is reused if only plain
values differ.
"""

import enum
import re
from itertools import compress, count
from operator import ne

import h11
from msgspec import Struct

from millstream.transport.header_fields import HEADER_LIST_BYTES_MAX, Fields

_LENGTH = b"content-length"
_END_OF_HEAD = b"\r\n\r\n"
# A header that h11 neither rejects nor changes, except for the case of its name.
_PLAIN_LINE = re.compile(rb"([\w-]++): ([!-~]++(?: [!-~]++)*+)")
_LENGTH_DIGITS_MAX = 18
# With these headers, the length alone does not determine how a request continues.
_NOT_REUSABLE = frozenset({b"expect", b"transfer-encoding", b"upgrade"})
# h11 interprets the values of these headers.
_FIXED_VALUES = frozenset({b"connection", b"host"})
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
    """A parsed head, and its lines: the request line, and one for each header."""

    head: RequestHead
    length_index: int
    lines: list[bytes]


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
        end = data.find(_END_OF_HEAD, 0, _CACHED_BYTES_MAX)
        if cached is None or end < 0:
            return None
        fields = _fields_like(cached, data[:end].split(b"\r\n"))
        if fields is None:
            return None
        _, length = fields[cached.length_index]
        if not length.isdigit() or len(length) > _LENGTH_DIGITS_MAX:
            return None
        self._input = data[end + len(_END_OF_HEAD) :]
        self._left_bytes = int(length)
        self.is_in_body = True
        head = cached.head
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
    names = [name for name, _ in head.fields]
    if len(names) > _CACHED_FIELDS_MAX or not _NOT_REUSABLE.isdisjoint(names):
        return None
    lines = text.removesuffix(_END_OF_HEAD).split(b"\r\n")
    # h11 joins folded lines, merges repeated lengths, and accepts lines that end without CR.
    has_line_per_field = len(lines) == 1 + len(names) and b"\n" not in b"".join(lines)
    if not has_line_per_field or _LENGTH not in names:
        return None
    copy = RequestHead(head.method, head.target, head.version, head.fields[:])
    return _CachedHead(copy, names.index(_LENGTH), lines)


def _fields_like(cached: _CachedHead, lines: list[bytes]) -> Fields | None:
    """Return the headers in the lines of a head, or None if they need h11."""
    if len(lines) != len(cached.lines) or lines[0] != cached.lines[0]:
        return None
    fields = cached.head.fields[:]
    for number in compress(count(), map(ne, lines, cached.lines)):
        name, _ = fields[number - 1]
        plain = _PLAIN_LINE.fullmatch(lines[number])
        if plain is None or plain[1].lower() != name or name in _FIXED_VALUES:
            return None
        fields[number - 1] = name, plain[2]
    return fields
