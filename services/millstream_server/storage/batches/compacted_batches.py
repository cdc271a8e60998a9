"""Rewrites batches during compaction, merging the surviving records into a few batches.

The new batches cover every offset that the old ones covered, so the log still has no gaps between
batches (invariant 20). Removed records are simply absent from them. The surviving records keep
their offset, leader epoch, timestamps, key, value and headers. New batches are always columnar,
even if the old ones were in Kafka's format.
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import repeat
from typing import NamedTuple

from msgspec import Struct, field

from millstream.record import (
    BatchHeader,
    build_batch,
    compress,
    encode_records,
    parse_header,
)
from millstream.record.batch import BROKER_BYTES, broker_head
from millstream.record.columns import RecordHeaders
from millstream_server.storage.batches.kafka_records import NAMES_KEPT
from millstream_server.storage.batches.payloads import columns_of, uncompressed
from millstream_server.storage.batches.timestamp_types import RETYPED, has_append_time, is_retyped
from millstream_server.storage.model.config import BATCH_BYTES_MAX
from millstream_server.storage.model.producers import ProducerState

# The producer epoch that identifies a merged batch. A merged batch has no producer id, and no other
# batch without a producer id has a producer epoch.
_MERGED = 1
#: A flag in the ``base_sequence`` of a merged batch: none of its gaps is a removed marker.
HAS_ALL_MARKERS = 1
# Batches are merged up to this size, because many small batches take more space and are slower to
# read.
MERGED_BYTES = 256 * 1024
# This leaves space for the header, and for the overhead of compressing an incompressible payload.
PAYLOAD_BYTES_MAX = BATCH_BYTES_MAX - 64 * 1024
_ROW_BYTES = 16
_HEADER_BYTES = 12
_TIME_DELTA_MAX = (1 << 31) - 1
_OFFSETS_MAX = 1 << 32

# Takes a record's key, value and offset, and returns True if the record is kept.
Keeps = Callable[[bytes | None, bytes | None, int], bool]


class DecodedRecord(NamedTuple):
    """A decoded record."""

    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: Sequence[tuple[str, bytes | None]]


class _MergedBatch(Struct):
    """A new batch that is being filled."""

    # The header from which the new batch takes all fields that are not listed below.
    like: BatchHeader
    next_offset: int
    rows: list[DecodedRecord] = field(default_factory=list)
    size: int = 0


class BatchCompactor:
    """Receives batches in offset order and returns the compacted batches."""

    def __init__(
        self, keeps: Keeps, keeps_header: Callable[[int], bool], *, log_append_time: bool
    ) -> None:
        """Create a compactor.

        ``keeps_header`` takes a base offset and returns True if that batch's header must be kept,
        because it holds a producer's latest sequence numbers (invariant 22). ``log_append_time`` is
        the topic's original timestamp type. Records whose timestamp is the append time of their
        batch are not merged with records of other batches.
        """
        self._keeps = keeps
        self._keeps_header = keeps_header
        self._log_append_time = log_append_time
        self._merged: _MergedBatch | None = None

    def add(self, batch: bytes, header: BatchHeader) -> list[bytes]:
        """Process the next batch, and return the new batches that are complete."""
        has_records = header.record_count > 0 and not header.is_control
        try:
            rows = rows_of(batch, header, self._keeps) if has_records else []
        except ValueError:  # The producer sent a batch that cannot be decoded. Keep it unchanged.
            return [*self.finish(), batch]
        whole = len(rows) == header.record_count or header.is_control
        if self._keeps_header(header.base_offset):
            kept = batch if whole else _with_only(header, rows)
            if kept is not None:
                return [*self.finish(), kept]
            if header.is_kafka:
                return self._split(header, rows)
            # The records are kept without the producer id and sequence numbers. If the producer
            # still retries the batch, it receives an error.
        elif has_records and whole and header.size >= MERGED_BYTES:
            return [*self.finish(), batch]
        done = [] if self._fits(header, has_rows=bool(rows)) else self.finish()
        return done + self._merge(header, rows)

    def skip(self, header: BatchHeader) -> list[bytes]:
        """Like ``add``, for a batch whose records are all removed."""
        done = [] if self._fits(header, has_rows=False) else self.finish()
        return done + self._merge(header, ())

    def finish(self) -> list[bytes]:
        """Complete and return the batch that is being filled, if there is one."""
        merged, self._merged = self._merged, None
        if merged is None:
            return []
        like = merged.like
        if merged.rows:
            like = like._replace(base_timestamp_ms=merged.rows[0].timestamp_ms)
        payload = columnar_payload(merged.rows, like, merged.next_offset)
        return [_build(payload, merged.rows, like, merged.next_offset)]

    def _split(self, header: BatchHeader, rows: Sequence[DecodedRecord]) -> list[bytes]:
        """Split one batch into several. The batch for the last offset keeps the producer id and
        sequence number, so that a new replica knows which sequence number comes next. Kafka
        producers fail permanently if their next batch is rejected."""
        before = [row for row in rows if row.offset < header.last_offset]
        last = rows[len(before) :]
        done = self.finish()
        done += self._merge(header._replace(last_offset_delta=header.last_offset_delta - 1), before)
        like = header._replace(
            base_offset=header.last_offset,
            base_sequence=header.last_sequence | header.base_sequence & RETYPED,
            base_timestamp_ms=rows[-1].timestamp_ms,
        )
        payload = columnar_payload(last, like, header.next_offset)
        return [*done, *self.finish(), _build(payload, last, like, header.next_offset)]

    def _fits(self, header: BatchHeader, *, has_rows: bool) -> bool:
        merged = self._merged
        if merged is None:
            return True
        like = merged.like
        if merged.rows and (
            has_append_time(like, self._log_append_time)
            or is_retyped(header) != is_retyped(like)
            or (has_rows and header.codec != like.attributes)
        ):
            return False
        offset_count = header.next_offset - like.base_offset
        return header.leader_epoch == like.leader_epoch and offset_count <= _OFFSETS_MAX

    def _merge(self, header: BatchHeader, rows: Sequence[DecodedRecord]) -> list[bytes]:
        done: list[bytes] = []
        merged = self._merged or self._begin(header, header.base_offset)
        if rows and not merged.rows:  # So far the merged batch covers offsets but has no records.
            merged.like = merged.like._replace(
                attributes=header.codec,
                append_timestamp_ms=header.append_timestamp_ms,
                base_sequence=header.base_sequence & RETYPED,
            )
        for row in rows:
            if merged.rows and (
                merged.size >= MERGED_BYTES
                or abs(row.timestamp_ms - merged.rows[0].timestamp_ms) > _TIME_DELTA_MAX
            ):
                merged.next_offset = row.offset
                done += self.finish()
                merged = self._begin(header, row.offset)
            merged.rows.append(row)
            merged.size += column_bytes(row.key, row.value, row.headers)
        merged.next_offset = header.next_offset
        if header.append_timestamp_ms > merged.like.append_timestamp_ms:
            merged.like = merged.like._replace(append_timestamp_ms=header.append_timestamp_ms)
        return done

    def _begin(self, header: BatchHeader, base_offset: int) -> _MergedBatch:
        self._merged = _MergedBatch(without_producer(header, base_offset), header.next_offset)
        return self._merged


def latest_batches(producers: Iterable[ProducerState]) -> set[int]:
    """Return the base offsets of the latest batches and the last marker of some producers. A new
    replica needs their headers to detect duplicates."""
    offsets: set[int] = set()
    for state in producers:
        offsets.update(batch.base_offset for batch in state.batches)
        if state.marker:
            offsets.add(state.marker.offset)
    return offsets


def column_bytes(key: bytes | None, value: bytes | None, headers: RecordHeaders) -> int:
    """Estimate the size of a record in the columnar format."""
    size = _ROW_BYTES + len(key or b"") + len(value or b"")
    for name, content in headers:
        size += _HEADER_BYTES + len(name) + len(content or b"")
    return size


def _with_only(header: BatchHeader, rows: Sequence[DecodedRecord]) -> bytes | None:
    """Rebuild a batch with only these records, or return None if consumers would reject the result.
    The batch can grow, because offsets with gaps must be stored explicitly, and the timestamps in a
    Kafka batch can be far apart."""
    try:
        payload = columnar_payload(rows, header, header.next_offset)
    except OverflowError:
        return None
    if len(payload) > PAYLOAD_BYTES_MAX:
        return None
    return _build(payload, rows, header, header.next_offset)


def is_joined(header: BatchHeader) -> bool:
    """Return True if compaction or sealing merged this batch. Another replica's log may end
    inside it, where one of the original batches ended."""
    return not header.producer_id and header.producer_epoch == _MERGED


def may_hide_marker(header: BatchHeader) -> bool:
    """Return True if compaction may have removed a marker at one of a batch's offsets. Erasures and
    policies leave gaps too, which sealing merges, but they remove only records."""
    return (
        is_joined(header)
        and header.record_count <= header.last_offset_delta
        and not header.base_sequence & HAS_ALL_MARKERS
    )


def from_offset(batch: bytes, header: BatchHeader, offset: int) -> bytes:
    """Return the part of a merged batch that begins at ``offset``, as a batch. Raises ValueError if
    the batch cannot be decoded."""
    rows = rows_of(batch, header, lambda _, __, at: at >= offset) if header.record_count else []
    like = header._replace(base_offset=offset)
    return _build(columnar_payload(rows, like, header.next_offset), rows, like, header.next_offset)


def without_producer(header: BatchHeader, base_offset: int) -> BatchHeader:
    """Return the header of a merged batch that begins at ``base_offset``."""
    return header._replace(
        base_offset=base_offset,
        attributes=header.codec,
        producer_id=0,
        producer_epoch=_MERGED,
        base_sequence=header.base_sequence & RETYPED,
    )


def rows_of(batch: bytes, header: BatchHeader, keeps: Keeps) -> list[DecodedRecord]:
    """Decode the records that are kept. Raises ValueError."""
    columns = columns_of(uncompressed(batch, header), header, NAMES_KEPT)
    base, base_ms = header.base_offset, header.base_timestamp_ms
    return [
        DecodedRecord(base + offset_delta, base_ms + time_delta_ms, key, value, headers)
        for offset_delta, time_delta_ms, key, value, headers in zip(
            columns.offset_deltas or range(header.record_count),
            columns.timestamp_deltas_ms or repeat(0),
            columns.keys or repeat(None),
            columns.values or repeat(None),
            columns.headers or repeat(()),
            strict=False,  # The ``repeat`` iterators are infinite.
        )
        if keeps(key, value, base + offset_delta)
    ]


def columnar_payload(rows: Sequence[DecodedRecord], like: BatchHeader, next_offset: int) -> bytes:
    """Encode records relative to the header ``like``. Raises OverflowError."""
    if not rows:
        return b""
    dense = len(rows) == next_offset - like.base_offset
    deltas_ms = [row.timestamp_ms - like.base_timestamp_ms for row in rows]
    return encode_records(
        [row.value for row in rows],
        [row.key for row in rows],
        deltas_ms if any(deltas_ms) else None,
        [row.headers for row in rows] if any(row.headers for row in rows) else None,
        None if dense else [row.offset - like.base_offset for row in rows],
        name_errors=NAMES_KEPT,
    )


def _build(
    payload: bytes, rows: Sequence[DecodedRecord], like: BatchHeader, next_offset: int
) -> bytes:
    """Build a stored batch that has the base offset and the other broker fields of ``like``."""
    codec = like.codec if rows else 0
    data = build_batch(
        compress(codec, payload),
        record_count=len(rows),
        last_offset_delta=next_offset - like.base_offset - 1,
        attributes=codec,
        base_timestamp_ms=like.base_timestamp_ms,
        max_timestamp_ms=max((row.timestamp_ms for row in rows), default=like.base_timestamp_ms),
        producer_id=like.producer_id,
        producer_epoch=like.producer_epoch,
        base_sequence=like.base_sequence,
    )
    return placed_like(data, like)


def placed_like(data: bytes, like: BatchHeader) -> bytes:
    """Return a new batch with the broker fields copied from the header ``like``."""
    head = broker_head(
        parse_header(data).crc,
        base_offset=like.base_offset,
        leader_epoch=like.leader_epoch,
        append_timestamp_ms=like.append_timestamp_ms,
        synced_end_offset=like.synced_end_offset,
    )
    return head + data[BROKER_BYTES:]


def stored_batch(payload: bytes, header: BatchHeader) -> bytes:
    """Build a stored batch that has the fields of ``header``, with new checksums."""
    data = build_batch(
        payload,
        record_count=header.record_count,
        last_offset_delta=header.last_offset_delta,
        attributes=header.attributes,
        base_timestamp_ms=header.base_timestamp_ms,
        max_timestamp_ms=header.max_timestamp_ms,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence,
    )
    return placed_like(data, header)
