r"""Splits the bytes of a TCP connection into syslog messages. This module does no I/O.

A message either follows its length, or ends with a line feed (RFC 6587, section 3.4). Python's
``SysLogHandler`` ends its messages with NUL instead, and they may contain line feeds. Each of these
inputs is the message ``<11>no stock``::

    b"12 <11>no stock"
    b"<11>no stock\n"
    b"<11>no stock\0"
"""

import re
from itertools import repeat, takewhile
from operator import eq, not_

MESSAGE_BYTES_MAX = 128 * 1024
#: Many senders also put these at the end of datagrams and counted frames.
TERMINATORS = b"\r\n\0"
# If fewer messages can be split off in bulk, the next ones are taken one at a time.
_BULK_MESSAGES_MIN = 16
_OCTET_COUNT = re.compile(rb"([1-9]\d{0,8}) (?=<\d{1,3}>)")
_LINE_END = re.compile(rb"[\n\0]")
# The second form keeps a stray NUL from joining all further messages of another kind of sender.
_NUL_END = re.compile(rb"\0|\n(?=<\d{1,3}>)")
_LOOKAHEAD_BYTES = len(b"<191>")
_OTHER_PROTOCOLS = (
    (re.compile(rb"\x16\x03"), "this syslog port does not use TLS: connect to syslog.tls.listener"),
    # Any web page can make a browser send a request to this port.
    (
        re.compile(rb"(?:GET|HEAD|OPTIONS|POST|PRI|PUT) [/*]"),
        "this port expects syslog, not HTTP: send HTTP requests to the gRPC port",
    ),
)


class NotSyslogError(Exception):
    """The connection uses another protocol."""


class SyslogFramer:
    """The unprocessed bytes of one connection. The work is linear in their number."""

    def __init__(self, bytes_max: int = MESSAGE_BYTES_MAX) -> None:
        #: The number of messages that were skipped because they exceed ``bytes_max``.
        self.oversized = 0
        self._bytes_max = bytes_max
        self._buffer = bytearray()
        self._is_first = True
        self._has_ended = False
        self._terminator = _LINE_END
        # No terminator begins before this position.
        self._searched = 0
        # The rest of an oversized message: a number of bytes, or all up to the next terminator.
        self._skipped_bytes = 0
        self._skips_line = False

    @property
    def buffered_bytes(self) -> int:
        """The number of bytes that ``take`` has not returned or skipped yet."""
        return len(self._buffer)

    def feed(self, data: bytes | memoryview) -> None:
        """Add received bytes."""
        self._buffer += data

    def end(self) -> None:
        """Note the end of the input, after which ``take`` also returns an incomplete message."""
        self._has_ended = True

    def take(self) -> bytes | None:
        """Return the next message, or None if more input is needed. The result is empty for a
        blank or oversized message. Raises NotSyslogError."""
        buffer = self._buffer
        if self._skipped_bytes:
            count = min(self._skipped_bytes, len(buffer))
            self._skipped_bytes -= count
            del buffer[:count]
        if not buffer:
            return None
        if self._is_first:
            for pattern, problem in _OTHER_PROTOCOLS:
                if pattern.match(buffer):
                    raise NotSyslogError(problem)
        if not self._skips_line and (counted := _OCTET_COUNT.match(buffer)):
            return self._take_counted(counted.end(), int(counted[1]))
        return self._take_terminated()

    def take_many(self, count_max: int, bytes_max: int) -> list[bytes]:
        """Return the results of several calls of ``take``. There are at most ``count_max``, and
        all but one have at most ``bytes_max`` bytes together."""
        messages: list[bytes] = []
        while len(messages) < min(count_max, _BULK_MESSAGES_MIN) and bytes_max > 0:
            message = self.take()
            if message is None:
                break
            is_first = not messages
            messages.append(message)
            bytes_max -= len(message)
            if is_first and count_max > 1 and bytes_max > 0 and not self._skipped_bytes:
                messages += self._split_off(count_max - 1, bytes_max)
                bytes_max -= sum(map(len, messages[1:]))
        return messages

    def _split_off(self, count_max: int, bytes_max: int) -> list[bytes]:
        """Remove the complete messages that have the same framing as the next one, with loops that
        run in C."""
        data = bytes(self._buffer[: min(bytes_max, self._bytes_max)])
        if _OCTET_COUNT.match(data):
            # A message may contain text that looks like a count, so each length is verified.
            parts = _OCTET_COUNT.split(data, count_max + 1)
            counts = parts[1::2]
            messages = parts[2::2][:count_max]
            are_usable = map(eq, map(int, counts), map(len, messages))
        else:
            counts = []
            messages = self._split_terminated(data, count_max)[:-1]
            are_usable = map(not_, map(_OCTET_COUNT.match, messages))
        usable = sum(takewhile(bool, are_usable))
        # Each message also has one byte after its count, or at its end.
        del self._buffer[: usable + sum(map(len, counts[:usable] + messages[:usable]))]
        return list(map(bytes.rstrip, messages[:usable], repeat(TERMINATORS)))

    def _split_terminated(self, data: bytes, count_max: int) -> list[bytes]:
        if self._terminator is _LINE_END:  # This is many times as fast as the pattern.
            return data.replace(b"\0", b"\n").split(b"\n", count_max)
        return self._terminator.split(data, count_max)

    def _take_counted(self, begin: int, size: int) -> bytes | None:
        if size > self._bytes_max:
            self.oversized += 1
            self._skipped_bytes = size
            return self._remove(begin, begin)
        if len(self._buffer) < begin + size and not self._has_ended:
            return None
        return self._remove(begin, begin + size)

    def _take_terminated(self) -> bytes | None:
        buffer = self._buffer
        found = self._terminator.search(buffer, self._searched)
        if found and self._is_first and (nul := _NUL_END.search(buffer)) and nul[0] == b"\0":
            found = nul
            self._terminator = _NUL_END
        is_complete = found is not None or self._has_ended
        size = found.start() if found else len(buffer)
        if not is_complete:
            size = self._searched = max(0, size - _LOOKAHEAD_BYTES)
        if size <= self._bytes_max and not self._skips_line:
            return self._remove(0, size + 1) if is_complete else None
        self.oversized += not self._skips_line
        self._skips_line = not is_complete
        self._remove(size, size)
        return b"" if is_complete else None

    def _remove(self, begin: int, end: int) -> bytes:
        """Remove the bytes before ``end``, and return the message that starts at ``begin``."""
        message = bytes(self._buffer[begin:end]).rstrip(TERMINATORS)
        del self._buffer[:end]
        self._searched = 0
        self._is_first = False
        return message
