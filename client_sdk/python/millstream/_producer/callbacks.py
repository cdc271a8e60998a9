"""Calls the delivery callbacks of a batch, without running the SDK's Python code per record."""

from asyncio import CancelledError
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import chain, repeat
from operator import length_hint
from typing import Any

from millstream._errors import MillstreamError
from millstream._loggers import get_logger
from millstream._producer.batch import Batch, RecordMetadata, run_ranges

_log = get_logger("millstream")


def _timestamps(batch: Batch, begin: int, end: int) -> Iterable[int]:
    if batch.append_timestamp_ms is not None or len(batch.timestamps) == 1:
        return repeat(batch.timestamp_ms(begin), end - begin)
    return chain.from_iterable(
        repeat(timestamp, min(until, end) - max(start, begin))
        for start, until, timestamp in run_ranges(batch.timestamps, batch.count)
        if min(until, end) > max(start, begin)
    )


def _metadata(batch: Batch, begin: int, end: int) -> Iterator[RecordMetadata]:
    base = batch.base_offset
    offsets: Iterable[Any] = repeat(None) if base is None else range(base + begin, base + end)
    rows = zip(
        repeat(batch.topic),
        repeat(batch.partition),
        offsets,
        _timestamps(batch, begin, end),
        repeat(batch.durability),
        strict=False,
    )
    return map(tuple.__new__, repeat(RecordMetadata), rows)


class DueCallbacks:
    """The pending callbacks of a finished batch, one for each record that has a callback.

    If an exception such as Ctrl-C interrupts ``run``, the next ``run`` continues with the next
    callback.
    """

    def __init__(self, batch: Batch) -> None:
        self.batch = batch
        # True while a thread calls the callbacks, one of which may itself poll.
        self.is_running = False
        # The callbacks' first arguments, whose count is the number of callbacks that remain.
        self._errors: list[Iterator[MillstreamError | None]] = []
        self._calls: list[Iterator[object]] = []
        for begin, end, callback in run_ranges(batch.callbacks, batch.count):
            if callback is None or begin >= end:
                continue
            indexes = range(begin, end)
            errors: Iterator[MillstreamError | None]
            places: Iterator[RecordMetadata]
            if batch.parts:
                errors = iter([batch.peek_error(index) for index in indexes])
                places = map(batch.metadata, indexes)
            else:
                errors = repeat(batch.error, end - begin)
                alone = end - begin == 1
                places = map(batch.metadata, indexes) if alone else _metadata(batch, begin, end)
            self._errors.append(errors)
            self._calls.append(map(callback, errors, places))

    @property
    def left(self) -> int:
        """The number of callbacks that have not been called yet."""
        return sum(map(length_hint, self._errors))

    def run(self) -> int:
        """Call the callbacks and return their count. Their exceptions are logged."""
        count = self.left
        for errors, calls in zip(self._errors, self._calls, strict=True):
            while length_hint(errors):
                try:
                    deque(calls, maxlen=0)
                except Exception, CancelledError:  # noqa: BLE001 - raised by the application
                    _log.exception("a delivery callback raised an exception")
                else:
                    if length_hint(errors):
                        _log.error("a delivery callback raised StopIteration")
        return count
