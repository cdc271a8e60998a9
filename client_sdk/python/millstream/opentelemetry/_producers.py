"""Gives each send a span that ends with its delivery, and traces the input of transactions.

A record whose headers already name a span stays in that trace, as when a program forwards it.
"""

from collections.abc import AsyncIterator, Iterator, Sized
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager, nullcontext
from typing import Any
from weakref import WeakSet

from opentelemetry import context, trace
from opentelemetry.trace import Span

from millstream._errors import MillstreamError
from millstream._fetch.records import ConsumerRecord
from millstream._producer.intake import BatchSlot, HeadersInput
from millstream._producer.process_loops import _awaitable
from millstream._producer.processing import ProcessState
from millstream._producer.receipt import Receipt, Run
from millstream._producer.record_input import as_headers, check_details
from millstream._typed.topic import Topic, topic_name
from millstream.opentelemetry import _spans
from millstream.opentelemetry._headers import extract, headers_of, merge, producer_of, span_in
from millstream.opentelemetry._loops import traced_input
from millstream.opentelemetry._processing import processing
from millstream.opentelemetry._spans import Function, Wrappers, is_traced
from millstream.record.columns import RecordHeaders


@contextmanager
def _failing(span: Span) -> Iterator[None]:
    """End the span if the block raises an exception instead of buffering its records."""
    try:
        yield
    except BaseException as error:
        _spans.set_raised(span, error)
        span.end()
        raise


@contextmanager
def _failing_transaction(producer: Any) -> Iterator[None]:
    """Treat an exception of the block like one of the producer's own ``send``."""
    sends = producer._sends.current
    try:
        yield
    except BaseException as error:
        sends.fail(error)
        raise


def _start_one(topic: str | Topic[Any], headers: HeadersInput) -> tuple[Span, RecordHeaders]:
    """Start the span of one record, and return it with the record's new headers."""
    pairs = as_headers(headers) if headers else ()
    parent = ambient = context.get_current()
    links = []
    if (own := extract(pairs, ambient)) is not ambient:
        if span_in(own).trace_id == span_in(ambient).trace_id:
            parent = trace.set_span_in_context(trace.get_current_span(ambient), own)
        else:
            parent, links = own, [span_in(ambient)]
    span = _spans.start_span(_spans.SEND, topic_name(topic), {}, parent, links)
    return span, merge(pairs, headers_of(trace.set_span_in_context(span, parent)))


def _start_many(
    topic: str | Topic[Any], count: int, headers: Any
) -> tuple[Span, list[RecordHeaders]]:
    """Start the one span of a ``send_many``, and return it with each record's new headers."""
    details = check_details(count, headers, None)
    span = _spans.start_span(_spans.SEND, topic_name(topic), {_spans.RECORD_COUNT: count})
    added = headers_of(trace.set_span_in_context(span))
    if details is None:
        return span, [merge((), added)] * count
    # Records that share their headers must still do so, because the producer converts them once.
    merged = {
        identity: pairs if producer_of(pairs).is_valid else merge(pairs, added)
        for identity, pairs in {id(pairs): pairs for pairs in details.headers}.items()
    }
    return span, [merged[id(pairs)] for pairs in details.headers]


def _end_after_one(span: Span, place: BatchSlot) -> None:
    def end(receipt: Receipt) -> None:
        stored = receipt.batch.metadata(receipt.place)
        span.set_attribute(_spans.PARTITION, str(stored.partition))
        if stored.offset is not None:
            span.set_attribute(_spans.OFFSET, stored.offset)
        _end(span, receipt.batch.peek_error(receipt.place))

    if span.is_recording():
        Receipt(place).add_done_callback(end)


def _end_after_many(span: Span, runs: list[Run]) -> None:
    # The callbacks may run in different threads. The last one takes the zero.
    countdown = list(range(len(runs)))

    def end(_: Receipt) -> None:
        if countdown.pop() != 0:
            return
        if len(partitions := {batch.partition for batch, _, _ in runs}) == 1:
            span.set_attribute(_spans.PARTITION, str(partitions.pop()))
        errors = (
            batch.peek_error(index)
            for batch, first, positions in runs
            if batch.error is not None
            for index in range(first, first + len(positions))
        )
        _end(span, next(filter(None, errors), None))

    if not runs:
        span.end()
    for batch, first, _ in runs:
        Receipt((batch, first)).add_done_callback(end)


def _end(span: Span, error: MillstreamError | None) -> None:
    if error is not None:
        _spans.set_failed(span, type(error).__qualname__, str(error))
    span.end()


def _send(send: Function) -> Function:
    def wrapper(
        self: Any,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: HeadersInput = None,
        *rest: Any,
        **options: Any,
    ) -> Any:
        if not is_traced(self):
            return send(self, topic, value, key, headers, *rest, **options)
        with _failing_transaction(self):
            span, headers = _start_one(topic, headers)
        with _failing(span):
            receipt = send(self, topic, value, key, headers, *rest, **options)
        _end_after_one(span, receipt)
        return receipt

    return wrapper


def _async_send(send: Function) -> Function:
    async def wrapper(
        self: Any,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: HeadersInput = None,
        *rest: Any,
        **options: Any,
    ) -> Any:
        if not is_traced(self):
            return await send(self, topic, value, key, headers, *rest, **options)
        with _failing_transaction(self):
            span, headers = _start_one(topic, headers)
        with _failing(span):
            receipt = await send(self, topic, value, key, headers, *rest, **options)
        _end_after_one(span, receipt)
        return receipt

    return wrapper


def _produce(produce: Function) -> Function:
    def wrapper(
        self: Any,
        topic: str,
        value: Any = None,
        key: Any = None,
        partition: int | None = None,
        on_delivery: Any = None,
        timestamp: int | None = None,
        headers: HeadersInput = None,
        callback: Any = None,
    ) -> None:
        if not is_traced(self):
            produce(self, topic, value, key, partition, on_delivery, timestamp, headers, callback)
            return
        # ``produce`` returns no receipt, and a delivery callback would wait for ``poll``.
        with _failing_transaction(self):
            span, headers = _start_one(topic, headers)
        record = topic, value, key, headers, partition, timestamp, on_delivery or callback
        with _failing_transaction(self), _failing(span):
            place = self._produce_later(*record)
        _end_after_one(span, place)

    return wrapper


def _send_many(send: Function) -> Function:
    def wrapper(self: Any, topic: str, values: Any, *rest: Any, **options: Any) -> Any:
        if not is_traced(self):
            return send(self, topic, values, *rest, **options)
        with _failing_transaction(self):
            values = values if isinstance(values, Sized) else list(values)
            span, options["headers"] = _start_many(topic, len(values), options.get("headers"))
        with _failing(span):
            receipts = send(self, topic, values, *rest, **options)
        _end_after_many(span, receipts.runs)
        return receipts

    return wrapper


def _async_send_many(send: Function) -> Function:
    async def wrapper(self: Any, topic: str, values: Any, *rest: Any, **options: Any) -> Any:
        if not is_traced(self):
            return await send(self, topic, values, *rest, **options)
        with _failing_transaction(self):
            values = values if isinstance(values, Sized) else list(values)
            span, options["headers"] = _start_many(topic, len(values), options.get("headers"))
        with _failing(span):
            receipts = await send(self, topic, values, *rest, **options)
        _end_after_many(span, receipts.runs)
        return receipts

    return wrapper


def _handler(handler: Function, group: str | None) -> Function:
    def wrapper(record: ConsumerRecord, *error: Exception) -> Any:
        with processing(record, group=group):
            return handler(record, *error)

    return wrapper


def _async_handler(handler: Function, group: str | None) -> Function:
    async def wrapper(record: ConsumerRecord, *error: Exception) -> Any:
        with processing(record, group=group):
            return await _awaitable(handler(record, *error))

    return wrapper


def _process_loop(run: Function, wrap_handler: Function) -> Function:
    """Wrap the handlers of ``process`` here, after their signatures have been checked."""

    def wrapper(producer: Any, consumer: Any, state: ProcessState, on_commit: Any) -> Any:
        state._handler = wrap_handler(state._handler, consumer._group_id)
        if state._on_error is not None:
            state._on_error = wrap_handler(state._on_error, consumer._group_id)
        return run(producer, consumer, state, on_commit)

    return wrapper


# The consumers that ``process`` is reading. Their records get spans from its wrapped handlers.
_in_process: WeakSet[Any] = WeakSet()


def _raw_records(raw_records: Function) -> Function:
    @contextmanager
    def wrapper(consumer: Any) -> Iterator[Any]:
        _in_process.add(consumer)
        try:
            with raw_records(consumer) as deserialize:
                yield deserialize
        finally:
            _in_process.discard(consumer)

    return wrapper


def _input_of(consumer: Any, records: Iterator[ConsumerRecord]) -> AbstractContextManager[Any]:
    if consumer is None or consumer in _in_process:
        return nullcontext(records)
    return traced_input(consumer, records)


def _transaction(transaction: Function) -> Function:
    @contextmanager
    def wrapper(self: Any, consumer: Any = None, **options: Any) -> Iterator[Any]:
        with transaction(self, consumer, **options) as records, _input_of(consumer, records) as own:
            yield own

    return wrapper


def _async_transaction(transaction: Function) -> Function:
    @asynccontextmanager
    async def wrapper(self: Any, consumer: Any = None, **options: Any) -> AsyncIterator[Any]:
        async with transaction(self, consumer, **options) as records:
            with _input_of(consumer, records) as own:
                yield own

    return wrapper


# The logging handler calls ``Producer._send_many``, which must remain unwrapped.
WRAPPERS: Wrappers = {
    "millstream._producer.process_loops": {"_raw_records": _raw_records},
    "millstream._producer.sync_producer": {
        "Producer.send": _send,
        "Producer.produce": _produce,
        "Producer.send_many": _send_many,
        "Producer.transaction": _transaction,
        "run_blocking": lambda run: _process_loop(run, _handler),
    },
    "millstream._producer.async_producer": {
        "AsyncProducer.send": _async_send,
        "AsyncProducer.send_nowait": _send,
        "AsyncProducer.send_many": _async_send_many,
        "AsyncProducer.transaction": _async_transaction,
        "run_async": lambda run: _process_loop(run, _async_handler),
    },
}
