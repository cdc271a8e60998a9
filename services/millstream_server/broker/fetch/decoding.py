"""Decodes a run of batches into plain records for `Subscribe`. No I/O. It runs on a thread."""

from collections.abc import Iterator
from typing import NamedTuple

from millstream.record import (
    iterate_frames,
    parse_header,
    verify_batch,
)
from millstream.record.batch import ATTRIBUTE_CONTROL, BatchHeader
from millstream.record.columns import Columns
from millstream.v1 import broker_service_pb2 as pb
from millstream_server.storage.batches.payloads import columns_of, uncompressed
from millstream_server.storage.batches.plain_records import plain_record

# Limits on one run, since a few compressed bytes may hold very many records. Uncompressed runs stay
# far below them, so none of their batches is decoded twice.
_RECORDS_MAX = 1 << 17
_BYTES_MAX = 8 * 1024 * 1024


class Decoded(NamedTuple):
    """The records of a run, and the offset at which reading continues."""

    records: list[pb.SubscribedRecord]
    next_offset: int
    # True if a record at or after the stop timestamp was reached.
    stopped: bool
    # The offsets at the end of the run that hold no record, if there are any.
    gap: pb.SubscribedGap | None = None


class Window(NamedTuple):
    """The range of records to read from a partition."""

    partition: int
    start_offset: int
    stop_offset: int
    # If set, stop before the first record with at least this timestamp (ms since 1970 UTC).
    stop_timestamp_ms: int | None


def decode_run(data: bytes, window: Window, *, text: bool, log_append_time: bool) -> Decoded:
    """Decode framed batches. Raises a ValueError from ``millstream.record`` if they are corrupt."""
    records: list[pb.SubscribedRecord] = []
    next_offset = window.start_offset
    leader_epoch = decoded_bytes = 0
    for frame in iterate_frames(data):
        batch = data[frame.batch_start : frame.end]
        header = parse_header(batch)
        verify_batch(batch, header)
        if decoded_bytes > _BYTES_MAX:
            break
        next_offset = header.next_offset
        leader_epoch = header.leader_epoch
        if header.attributes & ATTRIBUTE_CONTROL or next_offset <= window.start_offset:
            continue
        payload = uncompressed(batch, header)
        decoded_bytes += len(payload)
        columns = columns_of(payload, header)
        for index, offset in _offsets(header, columns):
            if offset < window.start_offset:
                continue
            if offset >= window.stop_offset:
                break
            if len(records) >= _RECORDS_MAX:
                return Decoded(records, offset, False)
            time = _timestamp(header, columns, index, log_append_time)
            if window.stop_timestamp_ms is not None and time >= window.stop_timestamp_ms:
                return Decoded(records, offset, True)
            records.append(_record(window.partition, offset, time, header, columns, index, text))
    gap_start = records[-1].offset + 1 if records else window.start_offset
    gap_end = min(next_offset, window.stop_offset)
    if gap_end <= gap_start:
        return Decoded(records, next_offset, False)
    gap = pb.SubscribedGap(
        partition=window.partition, next_offset=gap_end, leader_epoch=leader_epoch
    )
    return Decoded(records, next_offset, False, gap)


def _offsets(header: BatchHeader, columns: Columns) -> Iterator[tuple[int, int]]:
    deltas = columns.offset_deltas or range(header.record_count)
    return ((index, header.base_offset + delta) for index, delta in enumerate(deltas))


def _timestamp(header: BatchHeader, columns: Columns, index: int, log_append_time: bool) -> int:
    if log_append_time:
        return header.append_timestamp_ms
    if columns.timestamp_deltas_ms is None:
        return header.base_timestamp_ms
    return header.base_timestamp_ms + columns.timestamp_deltas_ms[index]


def _record(
    partition: int,
    offset: int,
    time: int,
    header: BatchHeader,
    columns: Columns,
    index: int,
    text: bool,
) -> pb.SubscribedRecord:
    record = plain_record(
        columns.keys[index] if columns.keys is not None else None,
        columns.values[index] if columns.values is not None else None,
        columns.headers[index] if columns.headers is not None else (),
        text=text,
    )
    record.partition = partition
    record.offset = offset
    record.timestamp_ms = time
    record.leader_epoch = header.leader_epoch
    return record
