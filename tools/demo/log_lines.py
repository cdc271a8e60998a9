"""Turns real log lines into keyed records, and repeats them until there are enough."""

import json
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count, islice

HEADER_ID, HEADER_SOURCE, HEADER_LINE = "id", "source", "line"


@dataclass(frozen=True, slots=True)
class LogLine:
    """A line of a log file."""

    source: str
    # Counted from 1, in its file.
    number: int
    text: bytes
    # The subject of the line (see ``key_of``).
    key: bytes


def split_log(source: str, content: bytes) -> list[LogLine]:
    """The lines of a log file, without their line feeds; empty lines are left out."""
    return [
        LogLine(source, number, line, key_of(source, line))
        for number, line in enumerate(content.split(b"\n"), 1)
        if line.strip()
    ]


def key_of(source: str, text: bytes) -> bytes:
    """Return a key that keeps related lines in order: the event of a JSON line, or the second to
    last word of any other line (in dpkg.log, the package)."""
    subject = b""
    if text.startswith(b"{"):
        try:
            subject = str(json.loads(text).get("event", "")).encode()
        except ValueError:
            pass
    if not subject:
        words = text.split()
        subject = words[-2] if len(words) > 1 else text
    return source.encode() + b":" + subject


def repeat(lines: Sequence[LogLine], total: int) -> Iterator[LogLine]:
    """Cycle through the lines to yield ``total`` of them. Raises ValueError if there are none."""
    if not lines:
        raise ValueError("there are no log lines to ship")
    return islice((line for _ in count() for line in lines), total)


def fingerprint(key: bytes | None, value: bytes | None, line_header: bytes) -> int:
    """Return a CRC-32 of the fields that identify a record's content."""
    return zlib.crc32(line_header, zlib.crc32(value or b"", zlib.crc32(key or b"")))
