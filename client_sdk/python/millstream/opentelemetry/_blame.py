"""Fails the span of the record that the application was handling when it raised an exception.

A record is *open* from its delivery until the program asks for more, commits, or closes the
consumer. Each of these calls, and the end of the thread or the program, may see an exception. The
exception belongs to an open record if it has passed through the loop that received the record.
"""

import atexit
import sys
import threading
import time
from functools import cache
from typing import Any
from weakref import WeakKeyDictionary, ref

from opentelemetry import context, trace
from opentelemetry.trace import Span

from millstream._fetch.records import ConsumerRecord
from millstream.opentelemetry import _spans
from millstream.opentelemetry._frames import (
    CodePosition,
    calling_frame,
    looping_frame,
    with_contexts,
)
from millstream.opentelemetry._processing import is_reported, start_processing
from millstream.opentelemetry._unwinding import watch_unwinding

# Each failed task ends the oldest records without a consumer, except for this many.
_ORPHANS_MAX = 100


class OpenRecord:
    """A delivered record. One without a span gets a span only if it fails."""

    def __init__(
        self,
        consumer: Any,
        record: ConsumerRecord,
        span: Span | None = None,
        start_ns: int | None = None,
    ) -> None:
        self._record, self._group = record, consumer._group_id
        self._consumer = ref(consumer)
        self._span, self._context = span, context.get_current()
        self._start_ns = start_ns or time.time_ns()
        self._end_ns: int | None = None
        caller = calling_frame()
        self._received_at = None if caller is None else CodePosition.of(caller)
        self._left_at: CodePosition | None = None
        self._siblings = _open.setdefault(consumer, {})
        self._siblings[self] = None
        _watch_uncaught_exceptions()

    def end(self) -> None:
        """Close the record without a failure. Any thread may do so, and only the first counts."""
        if self._close() and self._span is not None:
            self._span.end(self._end_ns)

    def _close(self) -> bool:
        _escaped.pop(self, None)
        return self._siblings.pop(self, False) is None

    def left(self) -> None:
        """Note that the record's loop has dropped its iterator, perhaps because of an exception."""
        frame = looping_frame()
        if frame is None:
            self.end()
        else:
            self._left_at, self._end_ns = CodePosition.of(frame), time.time_ns()
            watch_unwinding(frame, self._unwound)

    def _unwound(self, error: BaseException | None, may_appear: bool) -> None:
        self.blame(error)
        if not may_appear:
            self.end()
        elif self in self._siblings:
            _escaped[self] = None
            orphans = [record for record in list(_escaped) if record._consumer() is None]
            for record in orphans[:-_ORPHANS_MAX]:
                record.end()

    def blame(self, visible: BaseException | None) -> None:
        """Fail the record if this exception, or one that it has replaced, belongs to it."""
        for error in with_contexts(visible):
            if isinstance(error, Exception) and self._has_raised(error):
                self.fail(error)
                return

    def _has_raised(self, error: Exception) -> bool:
        if self._left_at is not None:
            return self._left_at.has_raised(error)
        return self._received_at is not None and self._received_at.has_led_to(error)

    def fail(self, error: Exception) -> None:
        """Close the record with a failed span."""
        span = self._span
        if not self._close() or (span is None and is_reported(error)):
            return
        if span is None:
            inner = start_processing(self._record, self._group, None, self._context, self._start_ns)
            span = trace.get_current_span(inner)
        _spans.set_raised(span, error)
        span.end(self._end_ns)

    @property
    def is_iterating(self) -> bool:
        """True if a loop over the consumer will close this record when it advances."""
        return self._span is not None and self._left_at is None


# The open records of each consumer.
_open: WeakKeyDictionary[Any, dict[OpenRecord, None]] = WeakKeyDictionary()
# The open records whose exceptions have left a task, the oldest first. Their consumers may be
# collected before such an exception ends the program.
_escaped: dict[OpenRecord, None] = {}


def settle(consumer: Any, error: BaseException | None) -> None:
    """Close the open records of a consumer, and fail those to which the exception belongs."""
    for record in list(_open.get(consumer, ())):
        record.blame(error)
        if not record.is_iterating:
            record.end()


def blame_all(error: BaseException | None) -> None:
    """Fail the open records of any consumer to which an uncaught exception belongs."""
    for records in [*_open.values(), _escaped]:
        for record in list(records):
            record.blame(error)


@cache
def _watch_uncaught_exceptions() -> None:
    """This happens late, so ``_at_exit`` runs before the tracer provider shuts down."""
    atexit.register(_at_exit)
    earlier_hook = threading.excepthook

    def hook(arguments: threading.ExceptHookArgs) -> None:
        blame_all(arguments.exc_value)
        earlier_hook(arguments)

    threading.excepthook = hook


def _at_exit() -> None:
    error = getattr(sys, "last_exc", None)
    for consumer in list(_open):
        settle(consumer, error)
    for record in list(_escaped):
        record.blame(error)
        record.end()
