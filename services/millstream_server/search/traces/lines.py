"""Places the log lines of a trace under its spans. No I/O."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.search.traces.parents import SpanForest
from millstream_server.search.traces.rows import Row

# No code of the application runs within these spans.
_OUTGOING = ("client", "producer")


def attach_lines(forest: SpanForest, lines: Sequence[Row]) -> Iterator[None]:
    """Put each line under the span that it names, and give it that span's shift.

    A line without a span id goes under the innermost span of its service that was in progress, or
    else beside the roots. The lines are sorted by time.
    """
    # Lines have the clock of their service, so they are compared with the times before any shift.
    upcoming = forest.spans[::-1]
    started: defaultdict[str, list[Row]] = defaultdict(list)
    for line in lines:
        line.duration_ns = None
        # Many lines have only milliseconds, and were written up to a millisecond later.
        latest_ns = line.start_ns + (0 if line.start_ns % NANOS_PER_MS else NANOS_PER_MS - 1)
        while upcoming and upcoming[-1].start_ns - upcoming[-1].shift_ns <= latest_ns:
            span = upcoming.pop()
            if span.span_kind not in _OUTGOING:
                started[span.service].append(span)
            yield
        candidates = started[line.service]
        while candidates and candidates[-1].end_ns - candidates[-1].shift_ns < line.start_ns:
            candidates.pop()
        if line.span_id:
            _attach(line, forest.span_named(line.span_id, line))
        elif candidates:
            _attach(line, candidates[-1])
        else:
            forest.roots.append(line)
        yield


def _attach(line: Row, span: Row) -> None:
    span.children.append(line)
    line.shift(span.shift_ns)
