"""Places the lines of a request without spans in time, by their own durations. No I/O."""

from bisect import bisect_left
from collections.abc import Iterator

from millstream_server.logs.formats.times import SECOND_NS
from millstream_server.search.traces.rows import LINE, Row


def arrange_steps(lines: list[Row]) -> Iterator[None]:
    """Give each line the start of its work, and sort the lines by the end of it. They must be
    sorted by time."""
    times_ns = [line.start_ns for line in lines]
    for line in lines:
        line.kind = LINE  # A span of another trace is an ordinary line that mentions the id.
        if line.duration_ns is not None and not line.is_timed_at_start:
            end_ns = line.start_ns
            # An access log has whole seconds, and writes its line after the others of that second.
            if end_ns % SECOND_NS == 0:
                end_ns = times_ns[bisect_left(times_ns, end_ns + SECOND_NS) - 1]
            line.start_ns = end_ns - line.duration_ns
        yield
    lines.sort(key=lambda line: (line.end_ns, -line.start_ns))
