"""Reduces a hit to the few values that its row in a trace needs. No I/O."""

from typing import Any

import msgspec
from msgspec import Struct, field
from msgspec.structs import asdict

from millstream.v1 import search_traces_pb2 as pb
from millstream.v1.search_service_pb2 import LogLine, SearchHit
from millstream_server.logs.derived_fields.fields import DURATION
from millstream_server.logs.fields.bookkeeping import is_bookkeeping
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.stack_traces.exceptions import exceptions_in
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.logs.fields.traces.ids import (
    ID_NAMES,
    TRACEPARENT_NAME,
    normalized_id,
    traceparent_ids,
)
from millstream_server.logs.fields.traces.spans import may_be_span
from millstream_server.logs.formats.times import SECOND_NS, zoned_time_ns
from millstream_server.search.traces.annotations import Event, Link, events_in, links_in
from millstream_server.search.traces.texts import (
    NAME_LENGTH_MAX,
    TEXT_LENGTH_MAX,
    first_line,
    one_line,
    pairs_of,
)

SPAN = pb.TRACE_ROW_KIND_SPAN
LINE = pb.TRACE_ROW_KIND_LINE
MISSING_SPAN = pb.TRACE_ROW_KIND_MISSING_SPAN
#: A longer duration or distance comes from a time that was never set, or that has the wrong unit.
PLAUSIBLE_DAYS = 30
PLAUSIBLE_NS = PLAUSIBLE_DAYS * 86_400 * SECOND_NS

# The year 2116. Sums and differences of such times fit into 64 bits.
_TIME_NS_MAX = 1 << 62
_COUNT_MAX = (1 << 31) - 1
# The fields of Envoy's formats, whose time is the start of the request.
_TIMED_AT_START = ("bytes_received", "start_time")
# These fields are the same in all lines of a request, or too long for a row.
_ROUTINE = frozenset((*ID_NAMES, "attributes"))
# The other fields of a line are only summarized, so a huge object is not worth decoding.
_FIELDS_LENGTH_MAX = 1 << 16


class Row(Struct, eq=False):
    """A span, a line or a missing span. Most members are those of ``TraceRow``."""

    kind: pb.TraceRowKind.ValueType
    #: Nanoseconds since 1970, including ``shift_ns``.
    start_ns: int
    duration_ns: int | None = None
    trace_id: str = ""
    span_id: str = ""
    parent_id: str = ""
    service: str = ""
    #: The record names no service, so ``service`` is its topic.
    lacks_service: bool = False
    host: str = ""
    text: str = ""
    detail: str = ""
    level: str = ""
    span_kind: str = ""
    topic: str = ""
    partition: int = 0
    offset: int = 0
    waited_ns: int | None = None
    attempt: int = 0
    #: The id of the record that a consumer's span has processed.
    message_id: str = ""
    #: A line's time is the start of its duration. Most lines are written at the end.
    is_timed_at_start: bool = False
    #: A span was sent without any time, and has the time of its arrival.
    lacks_start: bool = False
    #: A span was too large for its topic, and has lost parts of its values.
    is_shortened: bool = False
    shift_ns: int = 0
    self_ns: int = 0
    is_self_unknown: bool = False
    #: The part of ``waited_ns`` that counts for the slowest step.
    idle_ns: int = 0
    events: tuple[Event, ...] = ()
    links: tuple[Link, ...] = ()
    omitted_events: int = 0
    omitted_links: int = 0
    omitted_spans: int = 0
    depth: int = 0
    children: "list[Row]" = []

    @property
    def end_ns(self) -> int:
        """The end, which is the start for a row without a duration."""
        return self.start_ns + (self.duration_ns or 0)

    @property
    def cost_ns(self) -> int:
        """The time by which spans compete to be the slowest step: their own time or their wait."""
        return max((self.duration_ns or 0) if self.is_self_unknown else self.self_ns, self.idle_ns)

    @property
    def has_failed(self) -> bool:
        """True for a failed span."""
        return self.kind == SPAN and self.level == "ERROR"

    def shift(self, shift_ns: int) -> None:
        """Move the row in time."""
        self.start_ns += shift_ns
        self.shift_ns += shift_ns


class _Attributes(Struct):
    """The attributes that a row uses. A sender can give each of them any type."""

    query: Any = field(default=None, name="db.query.text")
    old_query: Any = field(default=None, name="db.statement")
    url: Any = field(default=None, name="url.full")
    old_url: Any = field(default=None, name="http.url")
    path: Any = field(default=None, name="url.path")
    old_path: Any = field(default=None, name="http.target")
    wait_ms: Any = field(default=None, name="messaging.millstream.wait_ms")
    delivery_count: Any = field(default=None, name="messaging.millstream.delivery_count")
    retries: Any = field(default=None, name="celery.retries")
    message_id: Any = field(default=None, name="messaging.message.id")

    @property
    def subject(self) -> str:
        """The SQL statement or the URL, in the current or the old semantic conventions."""
        for value in (self.query, self.old_query, self.url, self.old_url, self.path, self.old_path):
            if value and type(value) is str:
                return value
        return ""


class _StoredSpan(Struct):
    """The members of a span's line that are not among the core fields."""

    duration_ms: float
    span_kind: str
    parent_span_id: str = ""
    error: str = ""
    attributes: _Attributes = field(default_factory=_Attributes)
    events: msgspec.Raw = msgspec.Raw()
    links: msgspec.Raw = msgspec.Raw()
    dropped_events_count: Any = 0
    dropped_links_count: Any = 0
    shortened_from_bytes: Any = 0


class _CoreFields(Struct):
    """A resource can give its service and its host any type."""

    time: str | None = None
    level: str | None = None
    message: str | None = None
    service: Any = None
    host: Any = None
    trace_id: str | None = None
    span_id: str | None = None
    exception: str | None = None


_decode_core_fields = msgspec.json.Decoder(_CoreFields).decode
_decode_span = msgspec.json.Decoder(_StoredSpan).decode
_decode_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def row_of(hit: SearchHit) -> Row:
    """Return the row of a hit, which need not be interpreted if the OTLP receiver wrote it."""
    record = hit.record
    line = hit.line if hit.HasField("line") else _core_fields(record.value)
    row = Row(
        LINE,
        record.timestamp_ms * NANOS_PER_MS + hit.nanos,
        trace_id=normalized_id(line.trace_id[:NAME_LENGTH_MAX]) or "",
        span_id=_span_id(line.span_id) or _sending_span_id(hit),
        service=line.service[:NAME_LENGTH_MAX] or hit.topic,
        lacks_service=not line.service,
        host=line.host[:NAME_LENGTH_MAX],
        detail=_exception_title(line),
        level=line.standard_level,
        topic=hit.topic,
        partition=record.partition,
        offset=record.offset,
    )
    if span := _stored_span(record.value):
        _add_span(row, span, line)
    else:
        _add_line(row, hit)
    row.start_ns = max(0, min(row.start_ns, _TIME_NS_MAX))
    return row


def _core_fields(value: bytes) -> LogLine:
    """Return those fields of a received span that its row needs."""
    try:
        span = _decode_core_fields(value)
    except ValueError, RecursionError:
        return LogLine()
    texts: dict[str, Any] = {
        name: as_text(own) for name, own in asdict(span).items() if own is not None
    }
    line = LogLine(standard_level=texts.pop("level", None), **texts)
    for raised in exceptions_in(line.exception)[:1] if line.exception else ():
        line.exception_type, line.exception_message = raised.type, raised.message
    return line


def _sending_span_id(hit: SearchHit) -> str:
    """Return the id of the span in which a record, such as a job, was sent."""
    values = (header.value for header in hit.record.headers if header.name == TRACEPARENT_NAME)
    return _span_id(traceparent_ids(next(values, b"").decode(errors="replace").strip())[1])


def _stored_span(value: bytes) -> _StoredSpan | None:
    if not may_be_span(value):
        return None
    try:
        return _decode_span(value)
    except ValueError, RecursionError:
        return None


def _add_span(row: Row, span: _StoredSpan, line: LogLine) -> None:
    attributes = span.attributes
    row.kind = SPAN
    # The record's timestamp may be the time of its arrival.
    start_ns = zoned_time_ns(line.time)
    row.start_ns = start_ns or row.start_ns
    row.lacks_start = start_ns == 0
    row.is_shortened = bool(span.shortened_from_bytes)
    row.is_timed_at_start = True
    row.duration_ns = _nanoseconds(span.duration_ms)
    row.parent_id = _span_id(span.parent_span_id)
    row.span_kind = span.span_kind[:NAME_LENGTH_MAX].lower()
    row.text = first_line(line.message)
    row.detail = row.detail or one_line(span.error or attributes.subject)
    if span.events or span.dropped_events_count:
        row.events, count = events_in(span.events, row.detail)
        row.omitted_events = count + _as_count(span.dropped_events_count)
    if span.links or span.dropped_links_count:
        row.links, count = links_in(span.links)
        row.omitted_links = count + _as_count(span.dropped_links_count)
    if row.span_kind != "consumer":
        return
    row.waited_ns = _nanoseconds(attributes.wait_ms)
    row.message_id = str(attributes.message_id or "")[:NAME_LENGTH_MAX]
    if _is_count(attributes.retries):
        row.attempt = attributes.retries + 1
    if _is_count(attributes.delivery_count):
        row.attempt = attributes.delivery_count


def _add_line(row: Row, hit: SearchHit) -> None:
    line = hit.line
    if DURATION in hit.fields:
        row.duration_ns = _nanoseconds(float(hit.fields[DURATION]))
    if not line.structured:
        start = hit.record.value[: 4 * TEXT_LENGTH_MAX]
        row.text = first_line(hit.decoded_value.text or start.decode("utf-8", "replace"))
        return
    fields = _other_fields(line)
    row.is_timed_at_start = any(name in fields for name in _TIMED_AT_START)
    row.text = first_line(line.message)
    if not row.text:
        row.text = pairs_of(fields)
    elif not row.detail:
        names = (name for name in fields if name not in _ROUTINE and not is_bookkeeping(name))
        row.detail = pairs_of({name: fields[name] for name in names})


def _other_fields(line: LogLine) -> dict[str, msgspec.Raw]:
    if len(line.other_json) > _FIELDS_LENGTH_MAX:
        return {}
    try:
        return _decode_fields(line.other_json)
    except ValueError, RecursionError:
        return {}


def _span_id(text: str) -> str:
    """Return an id in lower case. Programs write zeros outside of spans."""
    return text[:NAME_LENGTH_MAX].lower() if text.strip("0") else ""


def _exception_title(line: LogLine) -> str:
    if line.exception_type:
        return one_line(f"{line.exception_type}: {line.exception_message}".removesuffix(": "))
    return first_line(line.exception)


def _nanoseconds(milliseconds: Any) -> int | None:
    """Convert a duration, unless it is not plausible."""
    if type(milliseconds) not in (int, float) or milliseconds < 0:
        return None
    nanoseconds = milliseconds * NANOS_PER_MS
    return round(nanoseconds) if nanoseconds <= PLAUSIBLE_NS else None


def _is_count(value: Any) -> bool:
    return type(value) is int and 0 <= value < _COUNT_MAX


def _as_count(value: Any) -> int:
    return value if _is_count(value) else 0
