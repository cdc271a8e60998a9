"""Builds batches for the writers that send plain records. This module does no I/O."""

from collections.abc import Iterator, Sequence
from itertools import repeat
from operator import sub
from typing import Protocol

from millstream.record import build_batch, encode_records
from millstream.record.batch import SEQUENCE_MODULUS
from millstream.record.columns import TIMESTAMP_DELTA_MS_MAX, RecordHeaders
from millstream.v1 import broker_service_pb2 as pb

_DELTA_MS_MIN = -(1 << 31)


class Lines(Protocol):
    """Log lines for one partition, which encode themselves."""

    @property
    def timestamps_ms(self) -> list[int | None]:
        """The timestamp of each line. None stands for the time of the append."""

    def __getitem__(self, part: slice, /) -> Lines: ...

    def payload(self, timestamp_deltas_ms: Sequence[int] | None) -> tuple[bytes, ...]:
        """Return the payload of a batch with these lines, in pieces."""


def batches_of_records(
    values: Sequence[bytes | None],
    keys: Sequence[bytes | None],
    headers: Sequence[RecordHeaders],
    times: Sequence[int],
    request: pb.PublishRequest,
) -> list[bytes]:
    """Build the batches for the records of a request."""
    batches = []
    producer_id = request.producer_id
    for part in _batch_parts(times):
        own_keys = keys[part]
        own_times = times[part]
        own_headers = headers[part]
        payload = encode_records(
            values[part],
            None if own_keys.count(None) == len(own_keys) else own_keys,
            _deltas(own_times),
            own_headers if any(own_headers) else None,
        )
        base_sequence = (request.base_sequence + part.start) % SEQUENCE_MODULUS
        batch = build_batch(
            payload,
            record_count=len(own_times),
            base_timestamp_ms=own_times[0],
            max_timestamp_ms=max(own_times),
            producer_id=producer_id,
            producer_epoch=request.producer_epoch,
            base_sequence=base_sequence if producer_id else 0,
        )
        batches.append(batch)
    return batches


def batches_of_lines(lines: Lines, times: Sequence[int]) -> list[bytes]:
    """Build the batches for log lines. ``times`` has a timestamp for every line."""
    if max(times) - min(times) <= TIMESTAMP_DELTA_MS_MAX:
        return [_batch_of_lines(lines, times)]
    return [_batch_of_lines(lines[part], times[part]) for part in _batch_parts(times)]


def _batch_of_lines(lines: Lines, times: Sequence[int]) -> bytes:
    return build_batch(
        lines.payload(_deltas(times)),
        record_count=len(times),
        base_timestamp_ms=times[0],
        max_timestamp_ms=max(times),
    )


def _batch_parts(times: Sequence[int]) -> Iterator[slice]:
    """Yield the records of each batch. There are several only if the timestamps are too far apart
    for a single batch."""
    begin = 0
    if max(times) - min(times) > TIMESTAMP_DELTA_MS_MAX:
        for index, time in enumerate(times):
            if not _DELTA_MS_MIN <= time - times[begin] <= TIMESTAMP_DELTA_MS_MAX:
                yield slice(begin, index)
                begin = index
    yield slice(begin, len(times))


def _deltas(times: Sequence[int]) -> list[int] | None:
    """Return the differences from the first timestamp, or None if all are zero."""
    base = times[0]
    return None if times.count(base) == len(times) else list(map(sub, times, repeat(base)))
