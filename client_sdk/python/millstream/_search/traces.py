"""Returns the spans and lines of one trace or request as a tree."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Literal, Unpack

from millstream._client.moments import Time
from millstream._client.options import ClientOptions
from millstream._search.listing import ListingSearch, OnProgress
from millstream._search.request import trace_request
from millstream._search.results import policies_from_proto
from millstream.v1 import search_traces_pb2 as pb
from millstream.v1.search_service_pb2 import GetTraceResponse

_Kind = Literal["span", "line", "missing_span"]
_KINDS: dict[int, _Kind] = {
    pb.TRACE_ROW_KIND_SPAN: "span",
    pb.TRACE_ROW_KIND_MISSING_SPAN: "missing_span",
}


@dataclass(frozen=True, slots=True)
class TraceEvent:
    """A moment within a span, such as a retry or an exception."""

    name: str
    #: The exception, or else the attributes. At most 300 characters.
    detail: str
    #: The nanoseconds after ``Trace.start_ns``, including the span's ``clock_shift_ns``.
    time_ns: int


@dataclass(frozen=True, slots=True)
class TraceLink:
    """A span's reference to another span, whose trace ``search_trace`` can return."""

    trace_id: str
    span_id: str
    #: The attributes. At most 300 characters.
    detail: str


@dataclass(frozen=True, slots=True)
class TraceRow:
    """A span, a log line, or a placeholder for a span that was not found. Times and durations are
    in nanoseconds."""

    kind: _Kind
    #: The number of ancestors. The parent is the nearest earlier row with a smaller depth.
    depth: int
    #: The id of a span, or of the span that a line names.
    span_id: str | None
    service: str
    #: The name of a span, or the first line of a message. At most 300 characters.
    text: str
    #: The exception or the error, or else a span's SQL statement or URL, or a line's other fields.
    detail: str
    level: str | None
    #: For a span: ``server``, ``client``, ``producer``, ``consumer`` or ``internal``.
    span_kind: str | None
    #: The time after ``Trace.start_ns``, including ``clock_shift_ns``.
    start_ns: int
    #: The duration of a span, or the ``@duration_ms`` of a line in a request without spans.
    duration_ns: int | None
    #: The part of a span's duration that none of its child spans covers.
    self_ns: int
    #: The amount by which the row was moved, because its clock disagrees with that of its parent.
    clock_shift_ns: int
    #: For a consumer's span: the time for which its record waited, and the attempt, from 1.
    waited_ns: int | None
    attempt: int | None
    #: The row has the largest ``self_ns`` or the longest wait, or the largest duration in a request
    #: without spans.
    is_slowest: bool
    #: The place of the stored line. The topic is empty for a missing span.
    topic: str
    partition: int
    offset: int
    #: Child spans may be missing, because the search was incomplete. ``self_ns`` is then 0.
    is_self_unknown: bool = False
    #: A span's events by time, and its links.
    events: tuple[TraceEvent, ...] = ()
    links: tuple[TraceLink, ...] = ()
    #: The numbers of its further events and links, which exceed a limit.
    omitted_events: int = 0
    omitted_links: int = 0
    #: The number of spans below this row that a large trace omits. ``self_ns`` excludes their time.
    omitted_spans: int = 0
    #: With ``is_slowest``: the slow part is ``waited_ns``, and not the span's own time.
    is_wait_slowest: bool = False

    @property
    def has_failed(self) -> bool:
        """True for a span with the level ERROR."""
        return self.kind == "span" and self.level == "ERROR"


@dataclass(frozen=True, slots=True)
class Trace:
    """The result of ``search_trace``. Iterating yields its rows."""

    #: Each row follows its parent, and the children of a row are sorted by time.
    rows: tuple[TraceRow, ...]
    #: The start of the earliest row, in nanoseconds since the Unix epoch.
    start_ns: int
    duration_ns: int
    #: The numbers of spans, of the failed ones among them, and of log lines.
    spans: int
    failed_spans: int
    lines: int
    services: tuple[str, ...]
    #: Sentences about everything that is missing or was corrected.
    notes: tuple[str, ...]
    #: Finds the stored spans and lines.
    query: str
    #: As in ``SearchProgress``.
    removing_policies: dict[str, str] = field(default_factory=dict, hash=False)
    #: The entries of ``services`` that are the topics of rows without a service.
    stand_in_topics: tuple[str, ...] = ()

    def __iter__(self) -> Iterator[TraceRow]:
        """Yield the rows."""
        return iter(self.rows)

    def __len__(self) -> int:
        """Return the number of rows."""
        return len(self.rows)


def search_trace(
    id: str,
    *,
    topics: str | Iterable[str] = "@logs",
    since: Time | None = None,
    until: Time | None = None,
    on_progress: OnProgress = None,
    allow_partial: bool = False,
    **settings: Unpack[ClientOptions],
) -> Trace:
    """Return the spans of a trace as a tree, with each log line under its span.

    The result has no rows if no line has the id. The other arguments and the errors are those of
    ``search_counts``.

    Args:
        id: A trace id, a W3C ``traceparent``, or the value of a field such as ``request_id``.
    """
    request = trace_request(id, topics, since=since, until=until)
    listing = ListingSearch(request, allow_partial=allow_partial)
    return _trace_from_proto(listing.run(on_progress, settings))


async def async_search_trace(
    id: str,
    *,
    topics: str | Iterable[str] = "@logs",
    since: Time | None = None,
    until: Time | None = None,
    on_progress: OnProgress = None,
    allow_partial: bool = False,
    **settings: Unpack[ClientOptions],
) -> Trace:
    """Like ``search_trace``, but for asyncio."""
    request = trace_request(id, topics, since=since, until=until)
    listing = ListingSearch(request, allow_partial=allow_partial)
    return _trace_from_proto(await listing.run_async(on_progress, settings))


def _trace_from_proto(responses: Sequence[GetTraceResponse]) -> Trace:
    summary = responses[-1].summary
    return Trace(
        rows=tuple(_row_from_proto(row) for response in responses for row in response.rows),
        start_ns=summary.start_ns,
        duration_ns=summary.duration_ns,
        spans=summary.spans,
        failed_spans=summary.failed_spans,
        lines=summary.lines,
        services=tuple(summary.services),
        notes=tuple(summary.notes),
        query=summary.query,
        removing_policies=policies_from_proto(responses[-1].progress),
        stand_in_topics=tuple(summary.stand_in_topics),
    )


def _row_from_proto(row: pb.TraceRow) -> TraceRow:
    return TraceRow(
        kind=_KINDS.get(row.kind, "line"),
        depth=row.depth,
        span_id=row.span_id or None,
        service=row.service,
        text=row.text,
        detail=row.detail,
        level=row.level or None,
        span_kind=row.span_kind or None,
        start_ns=row.start_ns,
        duration_ns=row.duration_ns if row.HasField("duration_ns") else None,
        self_ns=row.self_ns,
        clock_shift_ns=row.clock_shift_ns,
        waited_ns=row.waited_ns if row.HasField("waited_ns") else None,
        attempt=row.attempt or None,
        is_slowest=row.is_slowest,
        topic=row.topic,
        partition=row.partition,
        offset=row.offset,
        is_self_unknown=row.is_self_unknown,
        events=tuple(TraceEvent(each.name, each.detail, each.time_ns) for each in row.events),
        links=tuple(TraceLink(each.trace_id, each.span_id, each.detail) for each in row.links),
        omitted_events=row.omitted_events,
        omitted_links=row.omitted_links,
        omitted_spans=row.omitted_spans,
        is_wait_slowest=row.is_wait_slowest,
    )
