"""Gives a span to each record of a loop over a consumer, and to each poll that returns records."""

import sys
import time
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from functools import partial
from itertools import chain, islice
from typing import Any, NamedTuple, Self
from weakref import ref

from opentelemetry import trace

from millstream._fetch.records import ConsumerBatch, ConsumerRecord, Headers
from millstream.opentelemetry import _spans
from millstream.opentelemetry._blame import OpenRecord, blame_all, settle
from millstream.opentelemetry._headers import producer_of
from millstream.opentelemetry._processing import LoopContext, start_processing
from millstream.opentelemetry._spans import Function, Wrappers, is_traced

# OpenTelemetry's SDK keeps this many links of a span by default.
_LINKS_MAX = 128


class _RecordLoop:
    """The span of the record that a loop is handling. It ends when the loop advances or is left."""

    _current: tuple[LoopContext, OpenRecord] | None = None

    def __init__(self, consumer: Any) -> None:
        self.consumer = consumer
        settle(consumer, sys.exception())

    def begin(self, record: ConsumerRecord) -> None:
        if is_traced(self.consumer):
            inner = start_processing(record, self.consumer._group_id)
            opened = OpenRecord(self.consumer, record, trace.get_current_span(inner))
            self._current = LoopContext(inner), opened

    def advance(self) -> None:
        if (record := self._leave_context()) is not None:
            record.end()

    def leave(self) -> None:
        if (record := self._leave_context()) is not None:
            record.left()

    def _leave_context(self) -> OpenRecord | None:
        current, self._current = self._current, None
        if current is None:
            return None
        current[0].leave()
        return current[1]


def _iterate(iterate: Function) -> Function:
    def wrapper(self: Any) -> Iterator[ConsumerRecord]:
        loop = _RecordLoop(self)
        try:
            for record in iterate(self):
                loop.begin(record)
                yield record
                loop.advance()
        except Exception as error:
            _report_undeserialized(self, error)
            raise
        finally:
            loop.leave()

    return wrapper


class _AsyncRecords:
    """An asynchronous generator would be closed too late after a ``break``, and in another task."""

    def __init__(self, consumer: Any, records: AsyncGenerator[ConsumerRecord]) -> None:
        self._loop, self._records = _RecordLoop(consumer), records

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> ConsumerRecord:
        self._loop.advance()
        try:
            record = await anext(self._records)
        except Exception as error:
            _report_undeserialized(self._loop.consumer, error)
            raise
        self._loop.begin(record)
        return record

    async def aclose(self) -> None:
        blame_all(sys.exception())
        self._loop.advance()
        await self._records.aclose()

    def __del__(self) -> None:
        self._loop.leave()


def _async_iterate(iterate: Function) -> Function:
    return lambda self: _AsyncRecords(self, iterate(self))


def _report_undeserialized(consumer: Any, error: Exception) -> None:
    """Give a failed span to the record for which a deserializer has raised the exception."""
    record = getattr(error, "record", None)
    if isinstance(record, ConsumerRecord) and is_traced(consumer):
        OpenRecord(consumer, record).fail(error)


class _PolledRecords(list[ConsumerRecord]):
    """A list that knows at which record an exception leaves a loop over it."""

    def __init__(self, consumer: Any, records: list[ConsumerRecord]) -> None:
        super().__init__(records)
        self._consumer = ref(consumer)

    def __iter__(self) -> Iterator[ConsumerRecord]:
        for record in super().__iter__():
            start_ns = time.time_ns()
            try:
                yield record
            except GeneratorExit:
                if (consumer := self._consumer()) is not None:
                    OpenRecord(consumer, record, start_ns=start_ns).left()
                raise

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (self.copy(),)


def _opened(consumer: Any, result: Any) -> Any:
    """Return the result of a poll, prepared for an exception in the loop that handles it."""
    if isinstance(result, ConsumerRecord):
        OpenRecord(consumer, result)
    elif type(result) is dict:
        return {name: _opened(consumer, records) for name, records in result.items()}
    # The lists of a transaction's consumer have a class of their own.
    elif type(result) is list and isinstance(result[0], ConsumerRecord):
        return _PolledRecords(consumer, result)
    return result


class _Polled(NamedTuple):
    """The records of a poll that belong to one partition."""

    topic: str
    partition: int
    size: int
    headers: Iterable[Headers]
    values: Iterable[object]


def _of_record(record: ConsumerRecord) -> list[_Polled]:
    return [_Polled(record.topic, record.partition, 1, (record.headers,), (record.value,))]


def _of_records(records: list[ConsumerRecord]) -> list[_Polled]:
    by_place: dict[tuple[str, int], list[ConsumerRecord]] = {}
    # A transaction would take a loop over the list itself for the application's progress.
    for record in list.__iter__(records):
        by_place.setdefault(record[:2], []).append(record)
    return [
        _Polled(*place, len(own), (one.headers for one in own), (one.value for one in own))
        for place, own in by_place.items()
    ]


def _of_partitions(records: dict[Any, list[ConsumerRecord]]) -> list[_Polled]:
    return list(chain.from_iterable(map(_of_records, records.values())))


def _of_batch(batch: ConsumerBatch) -> list[_Polled]:
    values = batch.values or (None,)
    return [_Polled(batch.topic, batch.partition, len(batch), batch.headers or (), values)]


def _of_batches(batches: list[ConsumerBatch]) -> list[_Polled]:
    return list(chain.from_iterable(map(_of_batch, list.__iter__(batches))))


def _of_arrow(batch: Any) -> list[_Polled]:
    mark = "@" if "@headers" in batch.schema.names else ""  # The values are decoded.
    rows = batch[f"{mark}headers"][:_LINKS_MAX].to_pylist()
    headers = [tuple((one["name"], one["value"]) for one in row or ()) for row in rows]
    place = batch.schema.metadata[b"topic"].decode(), batch[f"{mark}partition"][0].as_py()
    values = (value.as_py() for value in batch[f"{mark}value"])
    return [_Polled(*place, len(batch), headers, values)]


_Describe = Callable[[Any], list[_Polled]]


def _report(consumer: Any, start_ns: int, parts: list[_Polled], *, is_batch: bool) -> None:
    """Create the span of a poll that has returned records."""
    if all(_spans.is_stored_span(part.topic, value) for part in parts for value in part.values):
        return
    topics, places = {part.topic for part in parts}, {part[:2] for part in parts}
    attributes = {
        _spans.GROUP: consumer._group_id or None,
        _spans.PARTITION: str(parts[0].partition) if len(places) == 1 else None,
        _spans.RECORD_COUNT: sum(part.size for part in parts) if is_batch else None,
    }
    distinct = dict.fromkeys(chain.from_iterable(part.headers for part in parts))
    producers = map(producer_of, islice(distinct, _LINKS_MAX))
    links = {producer.span_id: producer for producer in producers}.values()
    topic = topics.pop() if len(topics) == 1 else None
    _spans.start_span(_spans.POLL, topic, attributes, None, links, start_ns).end()


def _report_error(consumer: Any, start_ns: int, error: Exception) -> None:
    attributes = {_spans.GROUP: consumer._group_id or None}
    span = _spans.start_span(_spans.POLL, None, attributes, start_ns=start_ns)
    _spans.set_raised(span, error)
    span.end()
    _report_undeserialized(consumer, error)


def _poll(poll: Function, describe: _Describe) -> Function:
    def wrapper(self: Any, *arguments: Any, **options: Any) -> Any:
        if not is_traced(self):
            return poll(self, *arguments, **options)
        settle(self, sys.exception())
        start_ns = time.time_ns()
        try:
            result = poll(self, *arguments, **options)
        except Exception as error:
            _report_error(self, start_ns, error)
            raise
        if result:
            _report(self, start_ns, describe(result), is_batch=describe is not _of_record)
            return _opened(self, result)
        return result

    return wrapper


def _async_poll(poll: Function, describe: _Describe) -> Function:
    async def wrapper(self: Any, *arguments: Any, **options: Any) -> Any:
        if not is_traced(self):
            return await poll(self, *arguments, **options)
        settle(self, sys.exception())
        start_ns = time.time_ns()
        try:
            result = await poll(self, *arguments, **options)
        except Exception as error:
            _report_error(self, start_ns, error)
            raise
        if result:
            _report(self, start_ns, describe(result), is_batch=describe is not _of_record)
            return _opened(self, result)
        return result

    return wrapper


def _settling(method: Function) -> Function:
    """Wrap a method that ends the handling of the delivered records."""

    def wrapper(self: Any, *arguments: Any, **options: Any) -> Any:
        settle(self, sys.exception())
        return method(self, *arguments, **options)

    return wrapper


def _async_settling(method: Function) -> Function:
    async def wrapper(self: Any, *arguments: Any, **options: Any) -> Any:
        settle(self, sys.exception())
        return await method(self, *arguments, **options)

    return wrapper


_SETTLING = ("commit", "_close")
_POLLS: dict[str, _Describe] = {
    "poll": _of_record,
    "getmany": _of_partitions,
    "consume": _of_records,
    "consume_batch": _of_batch,
    "consume_batches": _of_batches,
    "consume_arrow": _of_arrow,
}

WRAPPERS: Wrappers = {
    "millstream._consumer.sync_consumer": {
        "Consumer.__iter__": _iterate,
        **{f"Consumer.{name}": _settling for name in _SETTLING},
        **{f"Consumer.{name}": partial(_poll, describe=one) for name, one in _POLLS.items()},
    },
    "millstream._consumer.async_consumer": {
        "AsyncConsumer.__aiter__": _async_iterate,
        **{f"AsyncConsumer.{name}": _async_settling for name in _SETTLING},
        **{
            f"AsyncConsumer.{name}": partial(_async_poll, describe=one)
            for name, one in _POLLS.items()
        },
    },
}
