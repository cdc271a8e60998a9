"""The spans of the sample, which become lines as they would in the OTLP receiver. No I/O."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, InstrumentationScope
from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status

from millstream_server.logs.ingestion.otlp.core_fields import fields_of, headers_and_origin
from millstream_server.logs.ingestion.otlp.lines import LineScope
from millstream_server.logs.ingestion.otlp.span_lines import span_lines, start_times_ns
from millstream_server.logs.ingestion.otlp.spans import DecodedSpans, SpanMember

_NS_PER_MS = 1_000_000
_LINE_BYTES_MAX = 1 << 20  # No line comes close to it.


@dataclass(slots=True)
class SampleSpan:
    """A step of a request."""

    #: The start.
    timestamp_ms: int
    service: str
    host: str
    pid: int
    name: str
    kind: Span.SpanKind.ValueType
    attributes: dict[str, object]
    trace_id: bytes
    span_id: bytes
    parent_id: bytes
    end_ms: int = 0
    has_failed: bool = False
    traceback: str = ""


def lines_of_spans(spans: Sequence[SampleSpan]) -> list[bytes]:
    """Return the stored line of each span."""
    if not spans:
        return []
    messages = list(map(_message, spans))
    events = {at: [_exception(span)] for at, span in enumerate(spans) if span.traceback}
    decoded = DecodedSpans(messages, [span.attributes for span in spans], events, {})
    scopes = [_scope(span.service, span.host, span.pid) for span in spans]
    return span_lines(decoded, start_times_ns(messages), scopes, [1] * len(spans))


def _message(span: SampleSpan) -> Span:
    message = Span(
        trace_id=span.trace_id,
        span_id=span.span_id,
        parent_span_id=span.parent_id,
        name=span.name,
        kind=span.kind,
        start_time_unix_nano=span.timestamp_ms * _NS_PER_MS,
        end_time_unix_nano=span.end_ms * _NS_PER_MS,
    )
    if span.has_failed:
        message.status.code = Status.STATUS_CODE_ERROR
    return message


def _exception(span: SampleSpan) -> SpanMember:
    exception_type, _, message = span.traceback.splitlines()[-1].partition(": ")
    attributes: dict[str, object] = {
        "exception.type": exception_type,
        "exception.message": message,
        "exception.stacktrace": span.traceback,
    }
    event = Span.Event(name="exception", time_unix_nano=span.end_ms * _NS_PER_MS)
    return SpanMember(event, attributes)


@cache
def _scope(service: str, host: str, pid: int) -> LineScope:
    resource = Resource()
    resource.attributes.add(key="service.name", value=AnyValue(string_value=service))
    resource.attributes.add(key="host.name", value=AnyValue(string_value=host))
    resource.attributes.add(key="process.pid", value=AnyValue(int_value=pid))
    _, origin = headers_and_origin(resource)
    return LineScope(origin, fields_of(InstrumentationScope()), _LINE_BYTES_MAX)
