"""Starts and fails spans as OpenTelemetry's semantic conventions for messaging describe them.

https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from traceback import format_exception_only
from typing import Any, NamedTuple

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.instrumentation.utils import is_instrumentation_enabled
from opentelemetry.trace import Link, Span, SpanContext, SpanKind, StatusCode, Tracer

from millstream.shared.untraced import is_untraced

Function = Callable[..., Any]
#: For each module, the paths of functions in it, each with the function that creates its wrapper.
Wrappers = Mapping[str, Mapping[str, Callable[[Function], Function]]]

PARTITION = "messaging.destination.partition.id"
OFFSET = "messaging.millstream.offset"
RECORD_COUNT = "messaging.batch.message_count"
GROUP = "messaging.consumer.group.name"
DELIVERY_COUNT = "messaging.millstream.delivery_count"
RETRY_REASON = "messaging.millstream.retry_reason"
_SPANS_TOPIC = "otlp-traces"
# A broker writes these fields within the first bytes of a span.
_SPAN_FIELDS = ("duration_ms", "span_kind")
_BEGINNING_BYTES = 128


class Operation(NamedTuple):
    """The first word of a span's name, its ``messaging.operation.type``, and its kind."""

    name: str
    type: str
    kind: SpanKind


SEND = Operation("send", "send", SpanKind.PRODUCER)
POLL = Operation("poll", "receive", SpanKind.CLIENT)
PROCESS = Operation("process", "process", SpanKind.CONSUMER)

_tracer: Tracer | None = None


def use_tracer(tracer: Tracer | None) -> None:
    """Set the tracer for all spans. None turns off the wrappers that a program still holds."""
    global _tracer
    _tracer = tracer


def is_instrumented() -> bool:
    """True between ``instrument`` and ``uninstrument``."""
    return _tracer is not None


def is_traced(client: object = None) -> bool:
    """True if a call in the current context gets a span."""
    return _tracer is not None and not is_untraced(client) and is_instrumentation_enabled()


def is_stored_span(topic: str, value: object) -> bool:
    """True for a record that gets no span, because its reader would read its own output forever.

    ``otlp.traces.topic`` may name any topic, also one with log lines, so the value counts too. It
    may have been deserialized.
    """
    if topic == _SPANS_TOPIC:
        return True
    if isinstance(value, bytes):
        value = value[:_BEGINNING_BYTES].decode("latin-1")
    if isinstance(value, str):
        beginning = value[:_BEGINNING_BYTES]
        return all(f'"{name}":' in beginning for name in _SPAN_FIELDS)
    return isinstance(value, dict) and all(name in value for name in _SPAN_FIELDS)


def start_span(
    operation: Operation,
    topic: str | None,
    attributes: Mapping[str, str | int | None],
    parent: Context | None = None,
    links: Iterable[SpanContext] = (),
    start_ns: int | None = None,
) -> Span:
    """Start a span without making it current. Attributes that are None are left out."""
    given = {
        "messaging.system": "millstream",
        "messaging.operation.name": operation.name,
        "messaging.operation.type": operation.type,
        "messaging.destination.name": topic,
        **attributes,
    }
    return (_tracer or trace.NoOpTracer()).start_span(
        operation.name if topic is None else f"{operation.name} {topic}",
        parent,
        operation.kind,
        {name: value for name, value in given.items() if value is not None},
        [Link(target) for target in links if target.is_valid],
        start_ns,
    )


def set_failed(span: Span, error_type: str, description: str) -> None:
    """Give a span the status ERROR."""
    span.set_attribute("error.type", error_type)
    span.set_status(StatusCode.ERROR, description)


def set_raised(span: Span, error: BaseException) -> None:
    """Fail a span, and record the exception with its traceback."""
    set_failed(span, type(error).__qualname__, "".join(format_exception_only(error)).strip())
    with suppress(Exception):  # The application's ``__str__`` may raise.
        span.record_exception(error)
