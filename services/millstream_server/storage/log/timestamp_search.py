"""Looks up the records of a log by timestamp, as ListOffsets does."""

from contextlib import suppress
from typing import NamedTuple

from millstream.record import (
    BatchHeader,
    CorruptRecordsError,
    DecompressionError,
    UnsupportedCodecError,
    verify_batch,
)
from millstream_server.storage.batches.payloads import times_of, uncompressed
from millstream_server.storage.batches.timestamp_types import has_append_time, newest_record_ms
from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.log.log_reader import SegmentReplacedError, raise_read_failure
from millstream_server.storage.log.sealed_reads import read_sealed
from millstream_server.storage.model.errors import OffsetOutOfRangeError
from millstream_server.storage.segment.scan import (
    CorruptSegmentError,
    PlacedBatch,
    scan_buffer,
    walk_headers,
)
from millstream_server.storage.segment.sealed_segment import SealedSegment
from millstream_server.storage.segment.segment import Segment

_AFTER_ALL_MS = 1 << 63
# For each timestamp, an offset below which no record matches. A lookup that is retried after an
# UnfilledError continues there, so the rebuilt batches need not fit into memory together.
SearchProgress = dict[int, int]


class FoundOffset(NamedTuple):
    """The offset and timestamp of the first record at or after a given time."""

    offset: int
    timestamp_ms: int


class NewestSearch:
    """Chooses the lookups that find the largest timestamp in a range. The record with the upper
    bound may be deleted or uncommitted. In that case, they go downwards in growing steps, and then
    bisect. No I/O."""

    def __init__(self, low_ms: int, high_ms: int) -> None:
        self._low_ms, self._high_ms, self._step_ms = low_ms, high_ms, 0
        self.newest: FoundOffset | None = None

    def next_ms(self) -> int | None:
        """Return the timestamp to look up next, or None if ``newest`` is final."""
        if self._low_ms > self._high_ms:
            return None
        return max(self._high_ms - self._step_ms, (self._low_ms + self._high_ms) // 2)

    def note(self, tried_ms: int, found: FoundOffset | None) -> None:
        """Record the result of a lookup."""
        if found is None:
            self._high_ms, self._step_ms = tried_ms - 1, 4 * self._step_ms + 1
        else:
            self.newest, self._low_ms = found, max(tried_ms, found.timestamp_ms) + 1


class TimestampSearch:
    """One lookup by timestamp. Any thread except the event loop may run it."""

    def __init__(self, files: LogFiles, progress: SearchProgress | None) -> None:
        self._files = files
        self._by_append = files.config.log_append_time
        self._searched = {} if progress is None else progress

    def find_offset(self, timestamp_ms: int, end_offset: int) -> FoundOffset | None:
        """Return the first record below ``end_offset`` with this timestamp or a later one."""
        self._files.check()
        end_offset = min(end_offset, self._files.written_end_offset)
        while True:
            with suppress(SegmentReplacedError):
                return self._find_offset(timestamp_ms, end_offset)

    def find_newest(self, end_offset: int) -> FoundOffset | None:
        """Return the first record below ``end_offset`` that has the largest timestamp."""
        # This search finds nothing, but loads the largest timestamps of all rolled segments.
        self.find_offset(_AFTER_ALL_MS, end_offset)
        search = NewestSearch(0, max(map(self._newest_timestamp_ms, self._files.segments.all)))
        while (tried_ms := search.next_ms()) is not None:
            search.note(tried_ms, self.find_offset(tried_ms, end_offset))
        return search.newest

    def _find_offset(self, timestamp_ms: int, end_offset: int) -> FoundOffset | None:
        files = self._files
        segments = files.segments.all
        for segment in segments:
            generation = files.generation
            try:
                found = self._find_in(segment, segment is segments[-1], timestamp_ms, end_offset)
            except (CorruptSegmentError, OSError) as error:
                try:
                    raise_read_failure(files, segment, segment.base_offset, generation, error)
                except OffsetOutOfRangeError:  # Retention has just deleted the segment.
                    continue
            if found is not None:
                return found
        return None

    def _timestamp_types(self) -> tuple[bool, ...]:
        """Return the values of ``by_append_time`` that the batches of this log can have."""
        config = self._files.config
        return (False, True) if config.was_retyped else (config.log_append_time,)

    def _newest_timestamp_ms(self, segment: Segment) -> int:
        """Return an upper bound for the timestamps of a segment whose timestamps are loaded."""
        return max(
            segment.newest_ms(by_append_time=by_append) for by_append in self._timestamp_types()
        )

    def _find_in(
        self, segment: Segment, is_active: bool, timestamp_ms: int, end_offset: int
    ) -> FoundOffset | None:
        if not is_active:
            segment.load_times(segment.tail.next_offset)
        positions = [
            segment.position_before_time(timestamp_ms, by_append_time=by_append)
            for by_append in self._timestamp_types()
            if segment.newest_ms(by_append_time=by_append) >= timestamp_ms
        ]
        if not positions:
            return None
        start = max(self._files.start_offset, self._searched.get(timestamp_ms, 0))
        if start >= segment.tail.next_offset:
            return None
        first = segment.position_of(start) if start > segment.base_offset else 0
        with segment.store.reading() as file:
            for placed in walk_headers(file, max(first, min(positions)), segment.size):
                header = placed.header
                if header.base_offset >= end_offset:
                    return None
                if not _may_contain(header, timestamp_ms, self._by_append):
                    continue
                if isinstance(segment, SealedSegment):
                    self._searched[timestamp_ms] = start = max(start, header.base_offset)
                    end = min(header.next_offset, end_offset)
                    found = self._find_sealed(segment, timestamp_ms, start, end)
                elif header.next_offset <= end_offset:
                    batch = file.read(placed.end - header.size, header.size)
                    found = _find_in_batch(batch, placed, timestamp_ms, start, self._by_append)
                else:
                    return None
                if found is not None:
                    return found
        return None

    def _find_sealed(
        self, segment: SealedSegment, timestamp_ms: int, offset: int, end_offset: int
    ) -> FoundOffset | None:
        """Search the batches that one batch of an outline stands for."""
        while offset < end_offset and (
            frame := read_sealed(self._files, segment, offset, 1, end_offset)
        ):
            if found := find_in_frames(frame, timestamp_ms, offset, self._by_append):
                return found
            offset = next(scan_buffer(frame, 0, verify_below=0)).header.next_offset
        return None


def find_in_frames(
    frames: bytes, timestamp_ms: int, start_offset: int, log_append_time: bool
) -> FoundOffset | None:
    """Return the first record from ``start_offset`` on with this timestamp or a later one.
    ``log_append_time`` is the topic's original timestamp type. Raises CorruptSegmentError."""
    for placed in scan_buffer(frames, 0, verify_below=0):
        header = placed.header
        if header.next_offset > start_offset and _may_contain(
            header, timestamp_ms, log_append_time
        ):
            batch = frames[placed.end - header.size : placed.end]
            if found := _find_in_batch(batch, placed, timestamp_ms, start_offset, log_append_time):
                return found
    return None


def _may_contain(header: BatchHeader, timestamp_ms: int, log_append_time: bool) -> bool:
    newest_ms = newest_record_ms(header, log_append_time)
    return newest_ms is not None and newest_ms >= timestamp_ms


def _find_in_batch(
    batch: bytes, placed: PlacedBatch, timestamp_ms: int, start_offset: int, log_append_time: bool
) -> FoundOffset | None:
    """Return the batch's first record with this timestamp or a later one. Raises
    CorruptSegmentError."""
    header = placed.header
    if has_append_time(header, log_append_time):
        return FoundOffset(max(start_offset, header.base_offset), header.append_timestamp_ms)
    try:
        verify_batch(batch, header)
        deltas, offsets = times_of(uncompressed(batch, header), header)
    except UnsupportedCodecError:
        return FoundOffset(max(start_offset, header.base_offset), header.base_timestamp_ms)
    except (ValueError, CorruptRecordsError, DecompressionError) as error:
        raise CorruptSegmentError(placed.position, str(error)) from None
    for index in range(header.record_count):
        timestamp = header.base_timestamp_ms + (deltas[index] if deltas else 0)
        offset = header.base_offset + (offsets[index] if offsets else index)
        if timestamp >= timestamp_ms and offset >= start_offset:
            return FoundOffset(offset, timestamp)
    return None
