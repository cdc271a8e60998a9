"""A topic with one partition, its clients, and their finished spans."""

from typing import Any

from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from millstream import Consumer, ConsumerRecord, Producer, QueueConsumer
from millstream.shared.untraced import untraced
from tests.waiting import LIMIT_S, wait_until


class Traced:
    def __init__(self, servers: str, topic: str) -> None:
        self.servers, self.topic = servers, topic
        self._exporter = InMemorySpanExporter()
        self.provider = TracerProvider(shutdown_on_exit=False)
        self.provider.add_span_processor(SimpleSpanProcessor(self._exporter))
        self.span = self.provider.get_tracer("test").start_as_current_span

    def producer(self, kind: Any = Producer, **options: Any) -> Any:
        return kind(bootstrap_servers=self.servers, **options)

    def consumer(self, kind: Any = Consumer, topic: str = "", **options: Any) -> Any:
        options = {"bootstrap_servers": self.servers, "auto_offset_reset": "earliest", **options}
        return kind(topic or self.topic, **options)

    def queue(self, kind: Any = QueueConsumer, **options: Any) -> Any:
        options = {"bootstrap_servers": self.servers, "retry_delay": 0, **options}
        return kind(self.topic, group=self.topic, **options)

    def send(self, *values: str, **options: Any) -> list[ReadableSpan]:
        """Send each value in a trace of its own, and return the spans of all sends so far."""
        with self.producer() as producer:
            for value in values:
                producer.send(self.topic, value, **options)
        return sorted(self.spans("send"), key=lambda span: span.start_time)

    def stored(self, count: int, topic: str = "") -> list[ConsumerRecord]:
        with untraced(self.consumer(topic=topic)) as consumer:
            return consumer.consume(count, LIMIT_S)

    def spans(self, prefix: str = "") -> list[ReadableSpan]:
        return [one for one in self._exporter.get_finished_spans() if one.name.startswith(prefix)]

    def wait_for(self, prefix: str, count: int = 1) -> list[ReadableSpan]:
        wait_until(lambda: len(self.spans(prefix)) >= count, prefix)
        return self.spans(prefix)


def current_id() -> int:
    """The id of the current span, or 0."""
    return trace.get_current_span().get_span_context().span_id


def ids(spans: list[ReadableSpan]) -> list[int]:
    return [span.context.span_id for span in spans]


def parent_ids(spans: list[ReadableSpan]) -> list[int]:
    return [span.parent.span_id if span.parent else 0 for span in spans]


def traceparent(span: ReadableSpan) -> tuple[str, bytes]:
    own = span.context
    return "traceparent", b"00-%032x-%016x-%02x" % (own.trace_id, own.span_id, own.trace_flags)
