"""Compacts a log without a broker, and reads the records that remain."""

from collections.abc import Callable, Sequence

from millstream.record import (
    build_batch,
    encode_records,
    iterate_frames,
    parse_header,
)
from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.batches.payloads import columns_of, uncompressed
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.appends import IncomingBatch
from tests.fakes.filling import filled
from tests.fakes.storage import Appender

# (offset, key, value)
Row = tuple[int, bytes | None, bytes | None]
Keyed = tuple[bytes | None, bytes | None]


def keyed_batch(
    records: Sequence[Keyed],
    *,
    producer_id: int = 0,
    base_sequence: int = 0,
    timestamp_ms: int = 1_000,
) -> IncomingBatch:
    """A batch of keys and values."""
    keys, values = [key for key, _ in records], [value for _, value in records]
    data = build_batch(
        encode_records(values, keys),
        record_count=len(records),
        base_timestamp_ms=timestamp_ms,
        max_timestamp_ms=timestamp_ms,
        producer_id=producer_id,
        base_sequence=base_sequence,
    )
    return IncomingBatch(data, parse_header(data))


def rows_of(log: Log, start: int | None = None) -> list[Row]:
    """Return the records that a consumer reads from offset ``start``."""
    rows: list[Row] = []
    offset = begin = log.start_offset if start is None else start
    while data := filled(log, log.read, offset, 5_000, log.written_end_offset, verified=True):
        for frame in iterate_frames(data):
            batch = data[frame.batch_start : frame.end]
            header = parse_header(batch)
            assert header.next_offset > offset
            offset = header.next_offset
            if header.is_control or not header.record_count:
                continue
            columns = columns_of(uncompressed(batch, header), header)
            keys = columns.keys or [None] * header.record_count
            values = columns.values or [None] * header.record_count
            for delta, key, value in zip(
                columns.offset_deltas or range(header.record_count), keys, values, strict=True
            ):
                if header.base_offset + delta >= begin:
                    rows.append((header.base_offset + delta, key, value))
    assert offset == log.written_end_offset
    return rows


def compact(
    appender: Appender,
    *,
    now_ms: int = 10_000,
    end_offset: int | None = None,
    all_in_sync: bool = True,
    keys_max: int = 1000,
    between: Callable[[], None] = lambda: None,
) -> bool:
    """Compact as the broker does; False if nothing was due."""
    log = appender.log
    end = log.written_end_offset if end_offset is None else end_offset
    plan = log.plan_compaction(Timeline(now_ms), end, all_in_sync=all_in_sync)
    if plan is None:
        return False
    compaction = log.compaction(plan, Timeline(now_ms), keys_max)
    while not compaction.is_done:
        done = log.compact_some(compaction)
        between()
        if done is not None and not log.replace_segments(done):
            return False
    log.note_compacted(compaction)
    return True
