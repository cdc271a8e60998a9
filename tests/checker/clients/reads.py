"""Reads from a blocking consumer with a randomly chosen call.

Iteration and ``getone`` are left out, because they would block during an outage.
"""

import random
from collections.abc import Iterable, Iterator

from millstream import Consumer, ConsumerBatch, ConsumerRecord, TopicPartition

# A partition, and the offsets and values of its records.
Received = tuple[TopicPartition, list[tuple[int, bytes]]]
_TIMEOUT_S = 0.1
_POLLS_MAX = 200


def read_somehow(consumer: Consumer) -> Iterator[Received]:
    """Yield the records of each call before making the next one. Raises MillstreamError."""
    return random.choice((_getmany, _consume, _poll, _batch, _batches, _arrow))(consumer)


def _getmany(consumer: Consumer) -> Iterator[Received]:
    for records in consumer.getmany(timeout_ms=int(1000 * _TIMEOUT_S)).values():
        yield from _of_records(records)


def _consume(consumer: Consumer) -> Iterator[Received]:
    """The larger count is rarely reached, so that rebalances interrupt the call."""
    yield from _of_records(consumer.consume(random.choice((50, 10_000)), 3 * _TIMEOUT_S))


def _poll(consumer: Consumer) -> Iterator[Received]:
    for number in range(_POLLS_MAX):
        record = consumer.poll(0 if number else _TIMEOUT_S)
        if record is None:
            return
        yield from _of_records([record])


def _batch(consumer: Consumer) -> Iterator[Received]:
    if (batch := consumer.consume_batch(_TIMEOUT_S)) is not None:
        yield _of_batch(batch)


def _batches(consumer: Consumer) -> Iterator[Received]:
    yield from map(_of_batch, consumer.consume_batches(_TIMEOUT_S))


def _arrow(consumer: Consumer) -> Iterator[Received]:
    if (batch := consumer.consume_arrow(_TIMEOUT_S)) is not None:
        place = TopicPartition(batch["topic"][0].as_py(), batch["partition"][0].as_py())
        yield place, list(zip(batch["offset"].to_pylist(), batch["value"].to_pylist(), strict=True))


def _of_records(records: Iterable[ConsumerRecord]) -> Iterable[Received]:
    found: dict[TopicPartition, list[tuple[int, bytes]]] = {}
    for record in records:
        place = TopicPartition(record.topic, record.partition)
        found.setdefault(place, []).append((record.offset, record.value))
    return found.items()


def _of_batch(batch: ConsumerBatch) -> Received:
    records = zip(batch.offsets, batch.values, strict=True)
    return TopicPartition(batch.topic, batch.partition), list(records)
