"""Gives a span to each record of a ``for`` loop, and fails it in the enclosing ``with`` block.

Python does not show an iterator the exception that leaves its loop. The span of a loop's last
record therefore stays open until the ``with`` block exits, or the program reads more records.
"""

import time
from collections.abc import AsyncGenerator, Iterator
from contextlib import contextmanager
from typing import Any, Self
from weakref import WeakKeyDictionary

from opentelemetry import trace
from opentelemetry.trace import Span

from millstream._fetch.records import ConsumerRecord
from millstream.logging.fields.trace_ids import remember_span_of_error
from millstream.opentelemetry import _spans
from millstream.opentelemetry._processing import LoopContext, start_processing


class _Pass:
    """One pass of a loop. The span of its record is current until the loop is left."""

    def __init__(self, consumer: Any, record: ConsumerRecord, block: set[_Pass] | None) -> None:
        inner = start_processing(record, consumer._group_id)
        self._span: Span | None = trace.get_current_span(inner)
        self._context = LoopContext(inner)
        self.left_ns: int | None = None
        self._block = block
        if block is not None:
            block.add(self)

    def leave(self) -> None:
        """Restore the context. Within a ``with`` block, an exception may still fail the span."""
        if self._block is not None:
            self.left_ns = time.time_ns()
            self._context.leave()
        else:
            self.end()

    def end(self, error: BaseException | None = None) -> None:
        """End the span, if it is still open. An interrupt does not fail it."""
        span, self._span = self._span, None
        if span is None:
            return
        if self._block is not None:
            self._block.discard(self)
        self._context.leave()
        if isinstance(error, Exception):
            _spans.set_raised(span, error)
            remember_span_of_error(error, span)
        span.end(self.left_ns)


# For each consumer whose ``with`` block is running, the passes whose spans are open.
_blocks: WeakKeyDictionary[Any, set[_Pass]] = WeakKeyDictionary()


def enter_block(consumer: Any) -> None:
    """Keep the spans of the consumer's loops open when these are left."""
    _blocks.setdefault(consumer, set())


def exit_block(consumer: Any, error: BaseException | None) -> None:
    """End the open spans of the consumer's loops."""
    _end_block(_blocks.pop(consumer, set()), error)


def _end_block(block: set[_Pass], error: BaseException | None) -> None:
    """With concurrent loops, it is unknown which record has caused an error, so none fails."""
    passes = list(block)
    for one in passes:
        one.end(error if len(passes) == 1 else None)


def end_left_loops(consumer: Any) -> None:
    """End the spans of loops that were left, because the program asks for more records."""
    for one in list(_blocks.get(consumer, ())):
        if one.left_ns is not None:
            one.end()


def report_undeserialized(consumer: Any, error: Exception) -> None:
    """Give a failed span to the record for which a deserializer has raised the exception."""
    record = getattr(error, "record", None)
    if isinstance(record, ConsumerRecord) and _spans.is_traced(consumer):
        span = trace.get_current_span(start_processing(record, consumer._group_id))
        _spans.set_raised(span, error)
        span.end()


def traced_records(consumer: Any, records: Iterator[ConsumerRecord]) -> Iterator[ConsumerRecord]:
    """Trace a loop over a consumer."""
    end_left_loops(consumer)
    return _in_passes(consumer, records, _blocks.get(consumer))


@contextmanager
def traced_input(
    consumer: Any, records: Iterator[ConsumerRecord]
) -> Iterator[Iterator[ConsumerRecord]]:
    """Trace the records of a transaction's block. An exception fails the current one's span."""
    block: set[_Pass] = set()
    try:
        yield _in_passes(consumer, records, block)
    except BaseException as error:
        _end_block(block, error)
        raise
    _end_block(block, None)


def _in_passes(
    consumer: Any, records: Iterator[ConsumerRecord], block: set[_Pass] | None
) -> Iterator[ConsumerRecord]:
    """Yield each record with its span as the current one."""
    try:
        for record in records:
            if not _spans.is_traced(consumer):
                yield record
                continue
            current = _Pass(consumer, record, block)
            try:
                yield record
            except GeneratorExit:
                current.leave()
                raise
            current.end()
    except Exception as error:
        report_undeserialized(consumer, error)
        raise


class AsyncTracedRecords:
    """An asynchronous generator would be closed too late after a ``break``, and in another task."""

    def __init__(self, consumer: Any, records: AsyncGenerator[ConsumerRecord]) -> None:
        self._consumer, self._records = consumer, records
        self._current: _Pass | None = None
        end_left_loops(consumer)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ConsumerRecord:
        if self._current is not None:
            self._current.end()
            self._current = None
        try:
            record = await anext(self._records)
        except Exception as error:
            report_undeserialized(self._consumer, error)
            raise
        if _spans.is_traced(self._consumer):
            self._current = _Pass(self._consumer, record, _blocks.get(self._consumer))
        return record

    async def aclose(self) -> None:
        """Leave the loop, and close the consumer's iterator."""
        self._leave()
        await self._records.aclose()

    def _leave(self) -> None:
        if self._current is not None:
            self._current.leave()
            self._current = None

    __del__ = _leave
