"""Divides the output of ``journalctl --output=json`` into lines, and truncates large binary values
while they arrive. No I/O.

A binary value, such as a core dump, can have hundreds of megabytes. journalctl prints it as a list
of numbers, and converting that list to text takes about 70 times the size of the value. A binary
message is never truncated: in a long line, it is converted to text while it arrives.
"""

import re

import msgspec

from millstream_server.shipper.journal.entries import text_of

#: The binary values of one entry share this many bytes.
BINARY_BYTES_MAX = 1024 * 1024
#: Each binary value keeps at least this much, so that a core dump does not displace the others.
VALUE_BYTES_MIN = 4096

_OPENING = re.compile(rb'["\[]')
_STRING = re.compile(rb'(?:[^"\\]++|\\.)*+')
_NUMBERS = re.compile(rb"[0-9, ]*+")
_MESSAGE_START = re.compile(rb'[{,] ?"MESSAGE" ?: ?\[ ?\Z')


class PrintedLines:
    """Collects the lines of one journalctl. A truncated value ends with a note that says so."""

    def __init__(self) -> None:
        self.has_truncated = False
        self._line = bytearray()
        # The line is scanned up to here, which is inside the string or the list that this opened.
        self._at = 0
        self._opening = b""
        self._commas = 0
        # The bytes that were removed from the open list, if that is the message.
        self._message: bytearray | None = None
        self._bytes_left = BINARY_BYTES_MAX

    @property
    def is_inside_line(self) -> bool:
        """True if only a part of a line has arrived."""
        return bool(self._line)

    def feed(self, data: bytes) -> list[bytes]:
        """Return the lines that this output completes, without their line endings."""
        *ends, rest = data.split(b"\n")
        lines = []
        for end in ends:
            self._extend(end)
            lines.append(bytes(self._line))
            self._line.clear()
            self._at, self._opening, self._bytes_left = 0, b"", BINARY_BYTES_MAX
            self._message = None
        self._extend(rest)
        return lines

    def _extend(self, data: bytes) -> None:
        self._line += data
        # Each byte takes a digit and a comma, so a shorter line is within the limit.
        if self._at or len(self._line) > 2 * BINARY_BYTES_MAX:
            while self._scan():
                pass

    def _scan(self) -> bool:
        """Advance to the next start or end of a string or a list. Returns False if none follows."""
        line = self._line
        if self._opening == b"[":
            return self._scan_numbers() if self._message is None else self._scan_message()
        if self._opening:
            self._at = _end_of(_STRING, line, self._at)
            if not line.startswith(b'"', self._at):
                return False
            self._at, self._opening = self._at + 1, b""
            return True
        found = _OPENING.search(line, self._at)
        self._at = found.end() if found else len(line)
        self._opening, self._commas = bytes(found[0]) if found else b"", 0
        if _MESSAGE_START.search(line, max(0, self._at - 20), self._at):
            self._message = bytearray()
        return found is not None

    def _scan_message(self) -> bool:
        line, start = self._line, self._at
        assert self._message is not None
        end = _end_of(_NUMBERS, line, start)
        is_complete = line.startswith(b"]", end)
        if end < len(line) and not is_complete:  # A repeated field, or a corrupt line.
            self._message = None
            return True
        end = end if is_complete else max(start, line.rfind(b",", start) + 1)
        try:
            self._message.extend(map(int, line[start:end].replace(b",", b" ").split()))
        except ValueError:  # Parsing the line reports this.
            self._message, self._opening = None, b""
            return True
        del line[start:end]
        if is_complete:
            text = msgspec.json.encode(text_of(self._message))
            line[start - 1 : start + 1] = text
            self._at, self._opening, self._message = start - 1 + len(text), b"", None
        return is_complete

    def _scan_numbers(self) -> bool:
        line = self._line
        kept_max = max(self._bytes_left, VALUE_BYTES_MIN)
        end = _end_of(_NUMBERS, line, self._at)
        wanted = max(0, kept_max - self._commas)
        self._commas += line.count(b",", self._at, end)
        if self._commas >= kept_max:
            kept = re.compile(rb"(?:[^,]*+,){%d}+" % wanted)
            start = _end_of(kept, line, self._at)
            del line[start:end]
            end = start
        self._at = end
        if end == len(line):
            return False
        if self._commas >= kept_max:
            note = f"[truncated by millstream ship: {self._commas + 1} bytes in total]"
            line[end:end] = ",".join(map(str, note.encode())).encode()
            self.has_truncated = True
        self._bytes_left -= self._commas + 1
        self._opening = b""
        return True


def _end_of(pattern: re.Pattern[bytes], line: bytearray, start: int) -> int:
    found = pattern.match(line, start)
    assert found is not None
    return found.end()
