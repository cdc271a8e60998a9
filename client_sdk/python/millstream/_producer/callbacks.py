"""Calls the delivery callbacks of a batch, without running Python code of ours per record."""

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import chain, repeat
from operator import length_hint
from typing import Any

from millstream._errors import MillstreamError
from millstream._loggers import get_logger
from millstream._producer.batch import Batch, RecordMetadata

_log = get_logger("millstream")


def _timestamps(batch: Batch, begin: int, end: int) -> Iterable[int]:
    if batch.append_timestamp_ms is not None or len(batch.timestamps_ms) == 1:
        return repeat(batch.timestamp_ms(begin), end - begin)
    return chain.from_iterable(
        repeat(timestamp, min(until, end) - max(start, begin))
        for start, until, timestamp in zip(
            batch.timestamp_starts,
            [*batch.timestamp_starts[1:], batch.count],
            batch.timestamps_ms,
            strict=True,
        )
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
    """The callbacks of a done batch that were not called yet, one per record that has one.

    If an exception such as Ctrl-C ends ``run``, the next ``run`` goes on after that callback.
    """

    def __init__(self, batch: Batch) -> None:
        self.batch = batch
        batch.seen = True
        # The thread that calls them; 0: none.
        self.running = 0
        # Their first arguments, which also tell how many are left.
        self._errors: list[Iterator[MillstreamError | None]] = []
        calls = []
        ends = [*batch.callback_starts[1:], batch.count]
        for begin, end, callback in zip(batch.callback_starts, ends, batch.callbacks, strict=True):
            if callback is None or begin >= end:
                continue
            indexes = range(begin, end)
            errors: Iterator[MillstreamError | None]
            places: Iterator[RecordMetadata]
            if batch.parts:
                errors = iter([batch.error_of(index) for index in indexes])
                places = map(batch.metadata, indexes)
            else:
                errors = repeat(batch.error, end - begin)
                places = _metadata(batch, begin, end)
            self._errors.append(errors)
            calls.append(map(callback, errors, places))
        self._calls = chain.from_iterable(calls)

    @property
    def left(self) -> int:
        """How many are left."""
        return sum(map(length_hint, self._errors))

    def run(self) -> int:
        """Call them; returns how many. What they raise is logged."""
        count = self.left
        while True:
            try:
                deque(self._calls, maxlen=0)
            except Exception:  # noqa: BLE001 - whatever the application raises
                _log.exception("a delivery callback failed")
            else:
                return count
