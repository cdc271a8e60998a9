"""Arranges the spans and lines that a search has found for an id. No I/O."""

from collections.abc import Iterator, Sequence
from operator import attrgetter

from millstream.shared.wording import counted
from millstream.v1 import search_traces_pb2 as pb
from millstream_server.logs.fields.traces.ids import normalized_id
from millstream_server.logs.formats.times import SECOND_NS
from millstream_server.runtime.text.code_spans import listed_as_code
from millstream_server.search.traces.annotations import Event
from millstream_server.search.traces.clocks import align_children
from millstream_server.search.traces.deliveries import describe_deliveries, set_idle_times
from millstream_server.search.traces.lines import attach_lines
from millstream_server.search.traces.own_times import set_own_times
from millstream_server.search.traces.parents import SpanForest
from millstream_server.search.traces.query import query_for, query_notes
from millstream_server.search.traces.rows import LINE, PLAUSIBLE_DAYS, SPAN, Row
from millstream_server.search.traces.selection import spans_to_hide
from millstream_server.search.traces.steps import arrange_steps

# A row takes about 1 KB. Spans and lines have separate limits, so that neither displaces the other.
READ_SPANS_MAX = 100_000
LINES_MAX = 20_000
#: Of more spans, only the slow and the failed ones are shown.
SPANS_MAX = 20_000
#: The limit for the events and links of all spans that have not failed, and again for the others.
ANNOTATIONS_MAX = 20_000
_SERVICES_MAX = 1000
_NAMED_MAX = 3
_REPEATED_TEXTS = (
    "trace_id",
    "parent_id",
    "service",
    "host",
    "text",
    "detail",
    "level",
    "span_kind",
    "topic",
)

_start_of = attrgetter("start_ns")


class TraceTree:
    """Collects the rows of one id, and then builds their tree."""

    def __init__(self, wanted_id: str) -> None:
        self._wanted_id = wanted_id
        self._trace_id = normalized_id(wanted_id) or ""
        self._spans: list[Row] = []
        self._lines: list[Row] = []
        # Equal texts share their memory.
        self._texts: dict[str, str] = {}
        # The number of events and links, by ``Row.has_failed``.
        self._annotations = {False: 0, True: 0}
        self._hidden: set[Row] = set()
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
            if len(self._spans) < READ_SPANS_MAX:
                self._compact(row)
                self._spans.append(row)
            else:
                self.has_too_many_spans = True
        elif len(self._lines) < LINES_MAX:
            row.events = row.links = ()
            row.omitted_events = row.omitted_links = 0
            self._lines.append(row)
        else:
            self.has_too_many_lines = True

    def _compact(self, span: Row) -> None:
        for name in _REPEATED_TEXTS:
            text = getattr(span, name)
            setattr(span, name, self._texts.setdefault(text, text))
        self._annotations[span.has_failed] += len(span.events) + len(span.links)
        if self._annotations[span.has_failed] > ANNOTATIONS_MAX:
            span.omitted_events += len(span.events)
            span.omitted_links += len(span.links)
            span.events = span.links = ()

    def forget_spans(self) -> None:
        """Prepare for a search that returns all spans again."""
        self._spans.clear()
        self._annotations = dict.fromkeys(self._annotations, 0)

    @property
    def is_cut(self) -> bool:
        """After ``build``, True if a limit has kept any span or line from being shown."""
        return self.has_too_many_spans or self.has_too_many_lines or bool(self._hidden)

    def build(self, until_ns: int | None = None, *, has_gaps: bool = False) -> Iterator[None]:
        """Arrange the rows that have been added. The search has ended at ``until_ns``, and has gaps
        if it could not read every partition."""
        self._texts.clear()
        self._note_limits()
        self._spans.sort(key=_start_of)
        self._lines.sort(key=_start_of)
        self._separate_other_traces()
        yield
        if self._spans:
            if has_gaps:
                until_ns = -1
            elif self.has_too_many_spans:
                until_ns = self._spans[-1].start_ns
            yield from self._build_from_spans(until_ns)
        elif self._lines:
            yield from arrange_steps(self._lines)
            self.rows = self._lines
            self._set_extent(self.rows)
            slowest = max(self.rows, key=lambda line: line.duration_ns or 0)
            if slowest.duration_ns and (has_gaps or self.has_too_many_lines):
                self._notes.append("The slowest step is unknown, because lines are missing.")
            elif slowest.duration_ns:
                self._slowest = slowest

    def _note_limits(self) -> None:
        for is_cut, kept in (
            (self.has_too_many_spans, counted(READ_SPANS_MAX, "span")),
            (self.has_too_many_lines, counted(LINES_MAX, "line")),
        ):
            if is_cut:
                self._notes.append(
                    f"Only the first {kept} were read. A later start of the time range shows more."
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

    def _build_from_spans(self, until_ns: int | None) -> Iterator[None]:
        """Spans that start after ``until_ns`` may be missing."""
        forest = SpanForest()
        yield from forest.link(self._spans)
        self._spans = forest.spans
        pending = list(forest.roots)
        while pending:
            span = pending.pop()
            yield from align_children(span)
            span.children.sort(key=_start_of)
            yield from describe_deliveries(span)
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
        self._note_shortened()
        if (yield from set_own_times(forest, until_ns)):
            self._notes.append(
                "Own times and the slowest step are estimates. They assume that a missing span is "
                "a child of the shortest span that encloses its rows."
            )
        yield from set_idle_times(self._spans, self._start_ns)
        self._choose_slowest()
        yield from self._keep_lines_within_extent()
        if len(self._spans) > SPANS_MAX:
            self._hidden = yield from spans_to_hide(self._spans, SPANS_MAX)
            self._notes.append(
                f"Shown: the {SPANS_MAX:,} slowest or failed of {len(self._spans):,} spans, with "
                "their parents. The time of the others does not count as their parents' own."
            )
        yield from self._list_rows(forest.roots)

    def _choose_slowest(self) -> None:
        unknown = sum(span.is_self_unknown for span in self._spans)
        if unknown or self.has_too_many_spans:
            own_times = f" and the own time of {counted(unknown, 'span')} are" if unknown else " is"
            self._notes.append(
                f"The slowest step{own_times} unknown, because the search has covered only a part "
                "of the trace."
            )
            return
        slowest = max(self._spans, key=attrgetter("cost_ns"))
        self._slowest = slowest if slowest.cost_ns else None

    def _set_extent(self, rows: Sequence[Row]) -> None:
        self._start_ns = min(map(_start_of, rows))
        self._end_ns = max(row.end_ns for row in rows)

    def _note_times(self) -> None:
        if shifted := [span for span in self._spans if span.shift_ns]:
            services = _listed(list(dict.fromkeys(span.service for span in shifted)))
            largest_ms = max(abs(span.shift_ns) for span in shifted) / 1e6
            self._notes.append(
                f"Moved {counted(len(shifted), 'span')} of {services} by up to {largest_ms:,.3f} "
                "ms, because their times were impossible. The clocks probably disagree."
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

    def _note_shortened(self) -> None:
        if shortened := [span.text for span in self._spans if span.is_shortened]:
            names = _listed(list(dict.fromkeys(shortened)))
            self._notes.append(
                f"Shortened {counted(len(shortened), 'span')} on arrival to fit the topic's "
                f"max.message.bytes: {names}."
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
        """A hidden span is replaced by its child rows."""
        pending: list[tuple[Row, Row | None]] = [
            (root, None) for root in sorted(roots, key=_start_of)[::-1]
        ]
        while pending:
            row, parent = pending.pop()
            if row not in self._hidden:
                row.depth = parent.depth + 1 if parent else 0
                self.rows.append(row)
                parent = row
            elif parent:
                parent.omitted_spans += 1
            # A line that has the same time as a span usually announces it.
            row.children.sort(key=lambda child: (child.start_ns, child.kind != LINE))
            pending += ((child, parent) for child in reversed(row.children))
            row.children.clear()
            yield

    def summary(self) -> pb.TraceSummary:
        """Describe the tree that has been built."""
        services = list(dict.fromkeys(row.service for row in self.rows if row.service))
        del services[_SERVICES_MAX:]
        named = {row.service for row in self.rows if not row.lacks_service}
        return pb.TraceSummary(
            start_ns=self._start_ns,
            duration_ns=self._end_ns - self._start_ns,
            spans=len(self._spans),
            failed_spans=sum(span.has_failed for span in self._spans),
            lines=len(self._lines),
            services=services,
            stand_in_topics=[name for name in services if name not in named],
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
            is_wait_slowest=row is self._slowest and row.idle_ns > row.self_ns,
            topic=row.topic,
            partition=row.partition,
            offset=row.offset,
            is_self_unknown=row.is_self_unknown,
            events=[self._event_of(row, event) for event in row.events],
            links=[pb.TraceLink(**link._asdict()) for link in row.links],
            omitted_events=row.omitted_events,
            omitted_links=row.omitted_links,
            omitted_spans=row.omitted_spans,
        )

    def _event_of(self, span: Row, event: Event) -> pb.TraceEvent:
        time_ns = event.time_ns + span.shift_ns if event.time_ns else span.start_ns
        time_ns = max(self._start_ns, min(time_ns, self._end_ns))
        return pb.TraceEvent(name=event.name, detail=event.detail, time_ns=time_ns - self._start_ns)


def _listed(names: Sequence[str]) -> str:
    rest = f" and {len(names) - _NAMED_MAX:,} more" if len(names) > _NAMED_MAX else ""
    return listed_as_code(names[:_NAMED_MAX]) + rest
