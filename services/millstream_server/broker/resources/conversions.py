"""Converts batches to the format of a consumer's protocol, and caches recent conversions.

The cache key is the partition and the batch's whole header: offset, leader epoch, append time and
checksum. So the cache needs no invalidation when a log is truncated, compacted or recreated.
Everything in this module is thread-safe.
"""

from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Iterator
from operator import attrgetter
from threading import Lock
from typing import Protocol

from millstream.record import (
    BatchHeader,
    CorruptBatchError,
    iterate_frames,
    parse_header,
    verify_batch,
)
from millstream.record.batch import Frame
from millstream_metadata.topics.topic_config import TopicSettings
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.resources.runs import has_append_time, raise_corruption
from millstream_server.storage.batches.converted_batches import (
    ConvertedBatch,
    kafka_gap_marker,
    to_columnar,
    to_kafka,
)
from millstream_server.storage.batches.kafka_batches import unwrap
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.markers import is_marker
from millstream_server.storage.model.run import BatchRun

# Up to this total size, converting uncompressed batches is faster than handing them to a thread.
_AT_ONCE_BYTES = 4096
# Limits on the work of one call for a Kafka client. The first batch is always converted.
_CALL_BYTES = 1024 * 1024
_CALL_RECORDS = 1 << 15
# The memory overhead of a cache entry and of each of its parts.
_ENTRY_BYTES = 700
_PART_BYTES = 200

# The last element is True if the timestamp of the records is their append time.
_Key = tuple[LogKey, BatchHeader, bool]


class SourceReplica(Protocol):
    """The replica that a run was read from."""

    log: Log
    settings: TopicSettings


class Conversions:
    """Converts runs between Kafka's format and the columnar format, with an LRU cache."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self.size_bytes = 0
        self._kept: OrderedDict[_Key, list[ConvertedBatch]] = OrderedDict()
        # Consumers at the end of a log all request the same batch at once. Only one converts it.
        self._under_way: dict[_Key, Lock] = {}
        self._lock = Lock()

    def for_kafka(
        self, replica: SourceReplica, run: BatchRun
    ) -> tuple[list[bytes | memoryview], int]:
        """Return the run as Kafka batches, in pieces, and the offset after them. If the conversion
        is expensive, only the first batches are returned. The result may be larger than the run.
        A last batch without records becomes a marker, because librdkafka would not commit its
        offsets. Raises StorageError and ServiceError."""
        log = replica.log
        dated = has_append_time(run, replica.settings)
        pieces: list[bytes | memoryview] = []
        size = records = 0
        for frame, header in _batches(log, run):
            if header.is_kafka:
                pieces += unwrap(run.data[frame.start : frame.end], dated) or raise_corruption(
                    log, run
                )
                continue
            if header.next_offset == run.next_offset and not (
                header.record_count or is_marker(header)
            ):
                pieces.append(_gap_marker(log, run, frame, header))
                break
            for part in self._converted(log, run, frame, (log.key, header, dated)):
                pieces.append(part.data)
                size += part.plain_bytes
            records += header.record_count
            if size >= _CALL_BYTES or records >= _CALL_RECORDS:
                return pieces, header.next_offset
        return pieces, run.next_offset

    def is_quick(self, replica: SourceReplica, run: BatchRun, *, for_kafka: bool) -> bool:
        """Return True if ``for_kafka`` or ``for_grpc`` is fast enough for the event loop. Raises
        the same errors."""
        size = 0
        dated = for_kafka and has_append_time(run, replica.settings)
        for _, header in _batches(replica.log, run):
            if header.is_kafka != for_kafka and (replica.log.key, header, dated) not in self._kept:
                size += header.size
                if header.codec or size > _AT_ONCE_BYTES:
                    return False
        return True

    def for_grpc(
        self, replica: SourceReplica, run: BatchRun, bytes_max: int, stop_offset: int
    ) -> BatchRun:
        """Return the run as columnar batches, starting with the batch that contains the requested
        offset. The result has at most ``bytes_max`` bytes, but at least one batch. Raises
        StorageError and ServiceError."""
        taken: list[ConvertedBatch] = []
        for part in self._columnar(replica.log, run):
            bytes_max -= len(part.data)
            if bytes_max >= 0 or not taken:
                taken.append(part)
            if bytes_max <= 0 or part.next_offset >= stop_offset:
                break
        data = b"".join([part.data for part in taken])
        first = taken[0].base_offset
        end = taken[-1].next_offset
        stored = run.stored_bytes or len(run.data)
        stored = stored * (end - first) // max(1, run.next_offset - run.first_offset)
        return BatchRun(data, first, end, stored_bytes=max(1, stored), is_retyped=run.is_retyped)

    def clear(self) -> None:
        """Empty the cache."""
        with self._lock:
            self._kept.clear()
            self.size_bytes = 0

    def _columnar(self, log: Log, run: BatchRun) -> Iterator[ConvertedBatch]:
        for frame, header in _batches(log, run):
            if header.is_kafka:
                parts = self._converted(log, run, frame, (log.key, header, False))
                first = bisect_right(parts, run.read_offset, key=attrgetter("next_offset"))
                yield from parts[first:]
            else:
                yield ConvertedBatch(
                    header.base_offset, header.next_offset, run.data[frame.start : frame.end]
                )

    def _converted(self, log: Log, run: BatchRun, frame: Frame, key: _Key) -> list[ConvertedBatch]:
        with self._lock:
            if key in self._kept:
                self._kept.move_to_end(key)
                return self._kept[key]
            turn = self._under_way.setdefault(key, Lock())
        try:
            with turn:
                return self._kept.get(key) or self._keep(key, _convert(log, run, frame, key))
        finally:
            self._under_way.pop(key, None)

    def _keep(self, key: _Key, parts: list[ConvertedBatch]) -> list[ConvertedBatch]:
        with self._lock:
            if self._kept.setdefault(key, parts) is parts:
                self.size_bytes += _memory(parts)
            # Keep the newest entry however large it is, because its consumer returns for each of
            # its parts.
            while self.size_bytes > self._bytes_max and len(self._kept) > 1:
                self.size_bytes -= _memory(self._kept.popitem(last=False)[1])
        return parts


def _memory(parts: list[ConvertedBatch]) -> int:
    return _ENTRY_BYTES + sum(_PART_BYTES + len(part.data) for part in parts)


def _batches(log: Log, run: BatchRun) -> Iterator[tuple[Frame, BatchHeader]]:
    try:
        for frame in iterate_frames(run.data):
            yield frame, parse_header(run.data, frame.batch_start, frame.end)
    except CorruptBatchError:
        raise_corruption(log, run)


def _gap_marker(log: Log, run: BatchRun, frame: Frame, header: BatchHeader) -> bytes:
    try:
        verify_batch(run.data[frame.batch_start : frame.end], header)
    except CorruptBatchError:
        raise_corruption(log, run)
    return kafka_gap_marker(header)


def _convert(log: Log, run: BatchRun, frame: Frame, key: _Key) -> list[ConvertedBatch]:
    _, header, dated = key
    batch = run.data[frame.batch_start : frame.end]
    try:
        # Otherwise corrupt data would be sent with a new, valid checksum.
        verify_batch(batch, header)
        if header.is_kafka:
            return to_columnar(batch, header)
        return to_kafka(batch, header, log_append_time=dated)
    except CorruptBatchError:
        raise_corruption(log, run)
    except ValueError as error:
        raise ServiceError(
            Reason.CORRUPT_BATCH,
            f"the batch at offset {header.base_offset} cannot be read: {error}",
        ) from None
