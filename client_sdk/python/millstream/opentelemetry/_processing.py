"""The span in which the application handles one record or job, and the context that holds it."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING

from opentelemetry import context, trace
from opentelemetry.context import Context

from millstream.opentelemetry import _spans
from millstream.opentelemetry._headers import extract, span_in

if TYPE_CHECKING:
    from millstream._fetch.records import ConsumerRecord
    from millstream._queue.job import Job


def start_processing(
    record: "ConsumerRecord | Job",
    group: str | None,
    attributes: Mapping[str, int] | None = None,
) -> Context:
    """Start a record's span, and return the context in which it is current.

    Its parent is the producer's span. If the record names none, it is the current one.
    """
    ambient = context.get_current()
    if _spans.is_stored_span(record.topic, record.value):
        return trace.set_span_in_context(trace.INVALID_SPAN, ambient)
    parent = extract(record.headers, ambient)
    producer, caller = span_in(parent), span_in(ambient)
    span = _spans.start_span(
        _spans.PROCESS,
        record.topic,
        {
            _spans.PARTITION: str(record.partition),
            _spans.OFFSET: record.offset,
            _spans.GROUP: group or None,
            **(attributes or {}),
        },
        parent,
        () if producer is caller else (producer, caller),
    )
    return trace.set_span_in_context(span, parent)


@contextmanager
def processing(record: "ConsumerRecord | Job", *, group: str | None = None) -> Iterator[None]:
    """Run a ``with`` block in the trace of a record or a job. An exception fails its span.

    Use this for the records of ``poll``, ``consume`` and ``getmany``, and for a job of ``receive``
    that is handled outside a loop over the returned list, such as in a thread pool. A record gets a
    new span, which names the consumer ``group``. A job has its span already.
    """
    if (attempt := getattr(record, "_traced_attempt", None)) is not None:
        with attempt.running():
            yield
    elif not _spans.is_traced():
        yield
    else:
        inner = start_processing(record, group)
        span, token = trace.get_current_span(inner), context.attach(inner)
        try:
            yield
        except Exception as error:
            _spans.set_raised(span, error)
            raise
        finally:
            context.detach(token)
            span.end()


class LoopContext:
    """Makes a context current for one pass of the application's loop.

    It uses no token, because an abandoned iterator may be finalized in another thread or task, or
    within a later span. The current context must then stay as it is.
    """

    def __init__(self, inner: Context) -> None:
        self.inner = inner
        self._outer, self._enclosing = context.get_current(), _innermost.get()
        self._is_left = False
        context.attach(inner)
        _innermost.set(self)

    def leave(self) -> None:
        """Restore the earlier context. With ``zip``, enclosing passes may have been left first."""
        self._is_left = True
        while (loop := self._enclosing) and loop._is_left:
            if self._outer is loop.inner:
                self._outer = loop._outer
            self._enclosing = loop._enclosing
        if _innermost.get() is self:
            _innermost.set(self._enclosing)
            if context.get_current() is self.inner:
                context.attach(self._outer)


_innermost: ContextVar[LoopContext | None] = ContextVar("innermost loop", default=None)
