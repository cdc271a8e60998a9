"""Gives a span to each record of a loop over a consumer, and to each poll that returns records."""

import time
from collections.abc import Callable, Iterable
from functools import partial
from itertools import chain, islice
from typing import Any, NamedTuple

from millstream._fetch.records import ConsumerBatch, ConsumerRecord, Headers
from millstream.opentelemetry import _loops, _spans
from millstream.opentelemetry._headers import producer_of
from millstream.opentelemetry._spans import Function, Wrappers, is_traced
from millstream.shared.untraced import untraced

# OpenTelemetry's SDK keeps this many links of a span by default.
_LINKS_MAX = 128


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
    for record in records:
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
    return list(chain.from_iterable(map(_of_batch, batches)))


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
    _loops.report_undeserialized(consumer, error)


def _poll(poll: Function, describe: _Describe) -> Function:
    def wrapper(self: Any, *arguments: Any, **options: Any) -> Any:
        untraced(self._client)  # A blocking method may call this asyncio client's wrapped one.
        if not is_traced(self):
            return poll(self, *arguments, **options)
        _loops.end_left_loops(self)
        start_ns = time.time_ns()
        try:
            result = poll(self, *arguments, **options)
        except Exception as error:
            _report_error(self, start_ns, error)
            raise
        if result:
            _report(self, start_ns, describe(result), is_batch=describe is not _of_record)
        return result

    return wrapper


def _async_poll(poll: Function, describe: _Describe) -> Function:
    async def wrapper(self: Any, *arguments: Any, **options: Any) -> Any:
        if not is_traced(self):
            return await poll(self, *arguments, **options)
        _loops.end_left_loops(self)
        start_ns = time.time_ns()
        try:
            result = await poll(self, *arguments, **options)
        except Exception as error:
            _report_error(self, start_ns, error)
            raise
        if result:
            _report(self, start_ns, describe(result), is_batch=describe is not _of_record)
        return result

    return wrapper


def _iterate(iterate: Function, traced: Function) -> Function:
    return lambda self: traced(self, iterate(self))


# The next two wrappers also suit the asynchronous methods, whose coroutines they pass on.
def _enter(enter: Function) -> Function:
    def wrapper(self: Any) -> Any:
        _loops.enter_block(self)
        return enter(self)

    return wrapper


def _exit(leave: Function) -> Function:
    def wrapper(self: Any, kind: Any, error: BaseException | None, traceback: Any) -> Any:
        _loops.exit_block(self, error)
        return leave(self, kind, error, traceback)

    return wrapper


_POLLS: dict[str, _Describe] = {
    "poll": _of_record,
    "getmany": _of_partitions,
    "consume": _of_records,
    "consume_batch": _of_batch,
    "consume_batches": _of_batches,
    "consume_arrow": _of_arrow,
    "_begin_block": _of_records,  # The poll of a transaction.
}

WRAPPERS: Wrappers = {
    "millstream._consumer.sync_consumer": {
        "Consumer.__iter__": partial(_iterate, traced=_loops.traced_records),
        "Consumer.__enter__": _enter,
        "Consumer.__exit__": _exit,
        **{f"Consumer.{name}": partial(_poll, describe=one) for name, one in _POLLS.items()},
    },
    "millstream._consumer.async_consumer": {
        "AsyncConsumer.__aiter__": partial(_iterate, traced=_loops.AsyncTracedRecords),
        "AsyncConsumer.__aenter__": _enter,
        "AsyncConsumer.__aexit__": _exit,
        **{
            f"AsyncConsumer.{name}": partial(_async_poll, describe=one)
            for name, one in _POLLS.items()
        },
    },
}
