"""Recognizes input that ``produce`` sends unchanged, but that ``ship`` would make searchable."""

import re
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC

from millstream_server.logs.entries.decompression import compression_of

# A log may begin with a banner, or with the rest of a stack trace.
_LINES_CHECKED_FOR_TIME = 100
_POSSIBLE_TIME = re.compile(rb"\d:\d\d|\d{6}")
_UTF_16 = re.compile(rb"\0?(?:[ -~]\0){3}")


def with_advice(
    lines: Iterable[bytes], advise: Callable[[str], None], now_ms: int
) -> Iterator[bytes]:
    """Yield the lines unchanged, and call ``advise`` once for each reason to use ``ship``."""
    is_text = is_untimed = True
    for number, line in enumerate(lines, 1):
        if number == 1 and (codec := compression_of(line)):
            is_text = is_untimed = False
            advise(
                f"the input is compressed with {codec}, and is sent unchanged; "
                "`millstream ship` decompresses logs"
            )
        if is_text and (
            (number == 1 and _UTF_16.match(line)) or not (line.isascii() or _is_utf_8(line))
        ):
            is_text = False
            advise(
                f"line {number} is not UTF-8, and is sent unchanged; "
                "`millstream ship` converts logs, so that searches find their words"
            )
        if number <= _LINES_CHECKED_FOR_TIME and is_untimed and _has_time(line, now_ms):
            is_untimed = False
            advise(
                f"line {number} has its own time, but the records get the current time; "
                "`millstream ship` keeps the times of log lines, and -J those of saved records"
            )
        yield line


def _is_utf_8(line: bytes) -> bool:
    try:
        line.decode()
    except UnicodeDecodeError:
        return False
    return True


def _has_time(line: bytes, now_ms: int) -> bool:
    if not _POSSIBLE_TIME.search(line):
        return False
    # Imported here, because compiling the formats would delay every start of the command.
    from millstream_server.logs.fields.times.line_time import line_time_ns

    return line_time_ns(line.decode(errors="replace").rstrip(), UTC, now_ms * 1_000_000) is not None
