"""Finds the time by which the lines of one millisecond are sorted. No I/O.

A record's timestamp has only milliseconds. If it is 12:00:00.123 and the line states
``12:00:00.123456``, the line sorts 456,000 nanoseconds after the timestamp.
"""

import re
from datetime import UTC
from functools import cache

from millstream_server.logs.fields.times.line_time import line_time_ns

NANOS_PER_MS = 1_000_000
#: A time without a zone is read as UTC, so it differs from the timestamp by its zone's offset.
ZONE_OFFSETS_MS = range(-14 * 3_600_000, 14 * 3_600_000 + 1, 15 * 60_000)
#: The years 1970 to 9000. Other timestamps cannot supply the year that a line lacks.
TIMESTAMPS_MS = range(222 * 10**12)


def nanos_of(value: bytes | None, timestamp_ms: int) -> int:
    """Return the nanoseconds by which a line's time is later than its record's timestamp. A time
    outside that millisecond gives zero, so lines that were stamped on arrival keep their order."""
    if not value or not finer_digits(timestamp_ms % 1000).search(value):
        return 0
    if timestamp_ms not in TIMESTAMPS_MS:
        return 0
    text = value.decode("utf-8", "replace")
    # A time in the message that agrees with the timestamp is the line's own.
    time_ns = line_time_ns(text, UTC, timestamp_ms * NANOS_PER_MS, with_mentions=True)
    if time_ns is None:
        return 0
    time_ms, nanos = divmod(time_ns, NANOS_PER_MS)
    return nanos if time_ms - timestamp_ms in ZONE_OFFSETS_MS else 0


def digits_of(timestamp_ms: int) -> str:
    """Return a text that every line with a finer time in this millisecond contains."""
    return f"{timestamp_ms % 1000:03}"


@cache
def finer_digits(milliseconds: int) -> re.Pattern[bytes]:
    """Return a pattern that every line with a finer time in this part of a second contains."""
    return re.compile(digits_of(milliseconds).encode() + rb"[.0]{0,6}[1-9]")
