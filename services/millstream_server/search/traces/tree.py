"""Arranges the spans and lines that a search has found for an id. No I/O."""

from collections.abc import Iterator, Sequence
from operator import attrgetter

from millstream.v1 import search_traces_pb2 as pb
from millstream_server.logs.formats.times import SECOND_NS
from millstream_server.runtime.text.quantities import counted
from millstream_server.search.traces.clocks import align_children
from millstream_server.search.traces.deliveries import describe_deliveries
from millstream_server.search.traces.lines import attach_lines
from millstream_server.search.traces.parents import SpanForest
from millstream_server.search.traces.query import as_trace_id, query_for, query_notes
from millstream_server.search.traces.rows import LINE, PLAUSIBLE_DAYS, SPAN, Row
from millstream_server.search.traces.steps import arrange_steps

# A row takes about 1 KB. Spans and lines have separate limits, so that neither displaces the other.
SPANS_MAX = 20_000
LINES_MAX = 20_000
_SERVICES_MAX = 1000
_NAMED_MAX = 3

_start_of = attrgetter("start_ns")


class TraceTree:
    """Collects the rows of one id, and then builds their tree."""

    def __init__(self, wanted_id: str) -> None:
        self._wanted_id = wanted_id
        self._trace_id = as_trace_id(wanted_id)
        self._spans: list[Row] = []
        self._lines: list[Row] = []
        self.has_too_many_spans = False
        self.has_too_many_lines = False
        #: After ``build``, all rows in the order in which they are shown.
        self.rows: list[Row] = []
        self._slowest: Row | None = None
        self._start_ns = 0
        self._end_ns = 0
        self._notes: list[str] = []

    def add(self, row: Row) -> None:
        """Keep a row, unless there are too many of its kind."""
        if row.kind == SPAN and row.span_id and row.trace_id == self._trace_id:
            if len(self._spans) < SPANS_MAX:
                self._spans.append(row)
            else:
                self.has_too_many_spans = True
        elif len(self._lines) < LINES_MAX:
            self._lines.append(row)
        else:
            self.has_too_many_lines = True

    def forget_spans(self) -> None:
        """Prepare for a search that returns all spans again."""
        self._spans.clear()

    def build(self) -> Iterator[None]:
        """Arrange the rows that have been added."""
        self._note_limits()
        self._spans.sort(key=_start_of)
        self._lines.sort(key=_start_of)
        self._separate_other_traces()
        yield
        if self._spans:
            yield from self._build_from_spans()
        elif self._lines:
            yield from arrange_steps(self._lines)
            self.rows = self._lines
            self._set_extent(self.rows)
            slowest = max(self.rows, key=lambda line: line.duration_ns or 0)
            self._slowest = slowest if slowest.duration_ns else None

    def _note_limits(self) -> None:
        for is_cut, kept in (
            (self.has_too_many_spans, counted(SPANS_MAX, "span")),
            (self.has_too_many_lines, counted(LINES_MAX, "line")),
        ):
            if is_cut:
                self._notes.append(
                    f"Only the first {kept} are shown. A later start of the time range shows more."
                )
        if self.has_too_many_spans and not self.has_too_many_lines:
            self._notes.append("The lines after the last of those spans are left out too.")

    def _separate_other_traces(self) -> None:
        """Leave out the rows that only link to a trace or mention it. If the id is that of a
        request, its lines may belong to any trace."""
        own_ids = ("", self._trace_id)
        others = [line.trace_id for line in self._lines if line.trace_id not in own_ids]
        if not others:
            return
        names = _listed(list(dict.fromkeys(others)))
        if self._spans or any(line.trace_id == self._trace_id for line in self._lines):
            self._lines = [line for line in self._lines if line.trace_id in own_ids]
            self._notes.append(
                f"Left out: {counted(len(others), 'row')} of other traces with a link to this "
                f"trace or a mention of it. See {names}."
            )
        else:
            self._notes.append(f"The trace ids of these lines may find more: {names}.")

    def _build_from_spans(self) -> Iterator[None]:
        forest = SpanForest()
        yield from forest.link(self._spans)
        self._spans = forest.spans
        pending = list(forest.roots)
        while pending:
            span = pending.pop()
            yield from align_children(span)
            span.children.sort(key=_start_of)
            yield from describe_deliveries(span)
            span.self_ns = _uncovered_ns(span)
            pending += span.children
            yield
        yield from attach_lines(forest, self._lines)
        for placeholder in forest.missing.values():
            placeholder.start_ns = min(map(_start_of, placeholder.children))
            end_ns = max(child.end_ns for child in placeholder.children)
            placeholder.duration_ns = end_ns - placeholder.start_ns
            yield
        self._set_extent([*forest.spans, *forest.missing.values()])
        self._notes += forest.notes()
        yield
        self._note_times()
        yield from self._keep_lines_within_extent()
        yield from self._list_rows(forest.roots)
        slowest = max(forest.spans, key=attrgetter("self_ns"))
        self._slowest = slowest if slowest.self_ns else None

    def _set_extent(self, rows: Sequence[Row]) -> None:
        self._start_ns = min(map(_start_of, rows))
        self._end_ns = max(row.end_ns for row in rows)

    def _note_times(self) -> None:
        if shifted := [span for span in self._spans if span.shift_ns]:
            services = _listed(list(dict.fromkeys(span.service for span in shifted)))
            largest_ms = max(abs(span.shift_ns) for span in shifted) / 1e6
            self._notes.append(
                f"Moved {counted(len(shifted), 'span')} of {services} by up to {largest_ms:,.3f} "
                "ms, because the clocks of the services disagree."
            )
        if unstarted := sum(span.lacks_start for span in self._spans):
            self._notes.append(
                f"Found {counted(unstarted, 'span')} without a start. Such a span is shown at the "
                "start of its parent, or else at its arrival."
            )
        if untimed := sum(span.duration_ns is None for span in self._spans):
            self._notes.append(
                f"Ignored the duration of {counted(untimed, 'span')}, because it is negative or "
                f"longer than {PLAUSIBLE_DAYS} days."
            )

    def _keep_lines_within_extent(self) -> Iterator[None]:
        """Keep a line in the wrong time zone from shrinking all bars to nothing."""
        distant = 0
        for line in self._lines:
            shift_ns = max(self._start_ns, min(line.start_ns, self._end_ns)) - line.start_ns
            line.shift(shift_ns)
            distant += abs(shift_ns) > SECOND_NS  # Some logs have only whole seconds.
            yield
        if distant:
            self._notes.append(
                f"Moved {counted(distant, 'line')} from outside the time of the spans to the "
                "start or the end of the trace."
            )

    def _list_rows(self, roots: list[Row]) -> Iterator[None]:
        pending = sorted(roots, key=_start_of)[::-1]
        while pending:
            row = pending.pop()
            self.rows.append(row)
            # A line that has the same time as a span usually announces it.
            row.children.sort(key=lambda child: (child.start_ns, child.kind != LINE))
            for child in reversed(row.children):
                child.depth = row.depth + 1
                pending.append(child)
            row.children.clear()
            yield

    def summary(self) -> pb.TraceSummary:
        """Describe the tree that has been built."""
        services = dict.fromkeys(row.service for row in self.rows if row.service)
        return pb.TraceSummary(
            start_ns=self._start_ns,
            duration_ns=self._end_ns - self._start_ns,
            spans=len(self._spans),
            failed_spans=sum(span.has_failed for span in self._spans),
            lines=len(self._lines),
            services=list(services)[:_SERVICES_MAX],
            notes=[*self._notes, *query_notes(self._wanted_id)],
            query=query_for(self._wanted_id),
        )

    def message_of(self, row: Row) -> pb.TraceRow:
        """Return one of the ``rows`` for a response."""
        is_line = row.kind == LINE
        return pb.TraceRow(
            kind=row.kind,
            depth=row.depth,
            span_id=row.span_id,
            service=row.service,
            text=row.text,
            detail=row.detail,
            level=row.level,
            span_kind="" if is_line else row.span_kind,
            start_ns=row.start_ns - self._start_ns,
            duration_ns=row.duration_ns,
            self_ns=row.self_ns,
            clock_shift_ns=row.shift_ns,
            waited_ns=row.waited_ns,
            attempt=row.attempt,
            is_slowest=row is self._slowest,
            topic=row.topic,
            partition=row.partition,
            offset=row.offset,
        )


def _uncovered_ns(span: Row) -> int:
    """Return the part of a span's duration that its children do not cover. They are sorted."""
    end_ns = span.end_ns
    reached_ns = span.start_ns
    uncovered_ns = 0
    for child in span.children:
        if reached_ns >= end_ns:
            break
        uncovered_ns += max(0, min(child.start_ns, end_ns) - reached_ns)
        reached_ns = max(reached_ns, child.end_ns)
    return uncovered_ns + max(0, end_ns - reached_ns)


def _listed(names: Sequence[str]) -> str:
    rest = f" and {len(names) - _NAMED_MAX:,} more" if len(names) > _NAMED_MAX else ""
    return ", ".join(names[:_NAMED_MAX]) + rest
