"""Deletes the oldest records of a log, for retention and for DeleteRecords.

``model/retention.py`` decides which segments are due. The new log start offset is always durable
before a record is deleted. ``segment_trim.py`` then removes the deleted records that share a
segment with retained ones. Sizes are bytes on disk.

An *eviction* removes archived segments from the disk, and raises only the local log start offset.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import takewhile

from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.log.append_times import AppendTimes
from millstream_server.storage.log.chunks import ChunkFinder
from millstream_server.storage.log.log_cleaner import LogCleaner
from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.log.log_writer import LogWriter
from millstream_server.storage.log.segment_trim import SegmentTrimmer
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import (
    DiskFullError,
    NewerFormatError,
    OffsetOutOfRangeError,
)
from millstream_server.storage.model.evicted import EvictedPart, EvictedTimes
from millstream_server.storage.model.periods import Periods, up_to
from millstream_server.storage.model.retention import (
    ExpiredPart,
    LogPart,
    SegmentFacts,
    excess_bytes_max,
    last_append_ms,
    size_once_sealed,
    start_after_retention,
)
from millstream_server.storage.model.snapshot import ProducerSnapshot
from millstream_server.storage.segment.batch_spans import BatchSpans
from millstream_server.storage.segment.scan import CorruptSegmentError
from millstream_server.storage.segment.sealed_segment import SealedSegment
from millstream_server.storage.segment.segment import Segment

# The maximum number of segments that one call of ``retain`` checks. Appends wait while the files of
# these segments are renamed.
_RETAINED_AT_ONCE = 64


class LogRetention:
    """Advances the start offsets of one log. The methods run on the writer thread."""

    def __init__(
        self, files: LogFiles, writer: LogWriter, cleaner: LogCleaner, times: AppendTimes
    ) -> None:
        self._files = files
        self._writer = writer
        self._times = times
        self.trimmer = SegmentTrimmer(files, writer, cleaner)

    @property
    def has_deleted_offsets(self) -> bool:
        """True if the oldest segment begins below the log start offset. Any thread may read it."""
        return self._files.segments.all[0].base_offset < self._files.start_offset

    def retain(
        self,
        now: Timeline,
        end_offset: int,
        *,
        expiry_end: int | None,
        by_size: bool,
        lasting_bytes: int | None,
    ) -> int:
        """Delete the records that are due, and run a step of trimming the oldest segment. Returns
        the number of bytes removed."""
        files = self._files
        files.check()
        config = files.config if by_size else replace(files.config, retention_bytes=None)
        if files.has_evicted:  # A local segment's age says nothing certain about older records.
            config = replace(config, retention_ms=None)
        try:
            self._roll_if_due(now)
            before = files.segments.size_bytes
            rolled = files.segments.all[:-1]
            numbers = range(len(rolled))[:_RETAINED_AT_ONCE]
            facts = (self._facts(rolled, number, now) for number in numbers)
            start = self._due_start(
                rolled, facts, config, end_offset, now, lasting_bytes, expiry_end
            )
            if start > files.start_offset or (rolled and rolled[0].tail.next_offset <= start):
                self._advance_start(start)
            self._read(files.segments.all[0], partial(self.trimmer.step, now.wall_ms))
        except DiskFullError:
            if self.has_deleted_offsets:
                files.directory.retention_due.add(files.key)
            raise
        if not self.trimmer.is_copying and self._read(files.segments.all[0], self.trimmer.is_due):
            files.directory.retention_due.add(files.key)
        return max(0, before - files.segments.size_bytes)

    def expired(self, config: LogConfig, now: Timeline) -> ExpiredPart:
        """Estimate what retention would delete with this configuration."""
        files = self._files
        files.check()
        segments = files.segments.all
        facts, end_offset = self._all_facts(segments, now), segments[-1].tail.next_offset
        start = self._due_start(segments, facts, config, end_offset, now)
        size_bytes = self._bytes_below(start) - self._bytes_below(files.start_offset)
        return ExpiredPart(start - files.start_offset, size_bytes)

    def delete_before(self, offset: int) -> int:
        """Delete the records below ``offset``, and return the new log start offset."""
        files = self._files
        files.check()
        if offset > files.written_end_offset:
            raise OffsetOutOfRangeError(offset, files.start_offset, files.written_end_offset)
        if offset > files.start_offset:
            files.directory.retention_due.add(files.key)
            self._advance_start(offset)
        return files.start_offset

    # -- eviction --------------------------------------------------------------------------------
    def may_exceed_locally(self, now: Timeline) -> bool:
        """Return False if no segment exceeds the local retention. Any thread may call this."""
        config, segments = self._files.config, self._files.segments
        oldest, limit_ms, limit_bytes = (
            segments.all[0],
            config.local_retention_ms,
            config.local_retention_bytes,
        )
        if limit_ms is not None and not 0 <= now.age_ms(oldest.append_timestamp_ms) <= limit_ms:
            return True
        return limit_bytes is not None and segments.size_bytes - oldest.disk_bytes >= limit_bytes

    def local_retention_end(
        self, now: Timeline, archived_end: int, lasting_bytes: int | None
    ) -> int:
        """Return the end of the segments below ``archived_end`` that exceed the local retention.
        More segments may be due after their eviction. Raises StorageError."""
        files, config = self._files, self._files.config
        files.check()
        rolled, log_bytes = files.segments.all[:-1], self.counted_bytes(lasting_bytes)
        numbers = range(len(rolled))[:_RETAINED_AT_ONCE]
        facts = (self._facts(rolled, number, now) for number in numbers)
        return start_after_retention(
            self._as_counted(rolled, facts, log_bytes),
            log_bytes,
            replace(
                config,
                retention_ms=config.local_retention_ms,
                retention_bytes=config.local_retention_bytes,
            ),
            start_offset=0,
            end_offset=archived_end,
            now_ms=now.wall_ms,
        )

    def segments_below(self, offset: int) -> list[Segment]:
        """Return the rolled segments that end at or below an offset. Any thread may call this."""
        rolled = self._files.segments.all[:-1]
        return list(takewhile(lambda segment: segment.tail.next_offset <= offset, rolled))

    def evictable_parts(self, archived_end: int, now: Timeline) -> list[LogPart]:
        """Describe the oldest segments below ``archived_end``. Raises StorageError."""
        self._files.check()
        segments = self.segments_below(archived_end)[:_RETAINED_AT_ONCE]
        found = (self._facts(segments, number, now) for number in range(len(segments)))
        return [
            LogPart(facts.end_offset, facts.size_bytes, facts.append_timestamp_ms)
            for facts in found
        ]

    def evict_before(self, offset: int) -> int:
        """Evict the rolled segments that end at or below an offset, up to which the log must be
        archived. Returns the number of bytes removed. Raises StorageError."""
        files = self._files
        files.check()
        segments = self.segments_below(offset)
        if not segments or (end := segments[-1].tail.next_offset) <= files.start_offset:
            return 0
        if files.recovery_point < end:
            self._writer.flush()
        part = EvictedPart.of(files.epochs, files.start_offset, end, self._newest_ms(segments))
        if part.newest_ms is not None:
            part = replace(part, times=self._times_of(segments))
        size_bytes = sum(segment.disk_bytes for segment in segments)
        self._remove_below(end, partial(self._save_evicted, part))
        return size_bytes

    def _newest_ms(self, segments: Sequence[Segment]) -> int | None:
        """Return an upper bound for the timestamps up to the end of the oldest segments."""
        files = self._files
        for segment in segments:
            self._read(segment, partial(segment.load_times, segment.tail.next_offset))
        newest_ms = ChunkFinder(files).newest_ms(segments)
        earlier_ms = files.evicted_newest_ms if files.has_evicted else newest_ms
        return None if newest_ms is None or earlier_ms is None else max(newest_ms, earlier_ms)

    def _times_of(self, segments: Sequence[Segment]) -> EvictedTimes | None:
        """Return the times up to the end of the oldest segments, after ``_newest_ms``."""
        files = self._files
        parts = list(map(_segment_times, segments))
        if files.has_evicted:
            if files.evicted_times is None:
                return None
            parts.append(files.evicted_times)
        return EvictedTimes.of(parts)

    def _save_evicted(self, part: EvictedPart) -> None:
        self._snapshot_producers(part.end_offset)
        self._files.save_evicted(part)

    # -- sizes -----------------------------------------------------------------------------------
    def counted_bytes(self, lasting_bytes: int | None) -> int:
        """Return the size that counts towards limits. Unsealed bytes beyond ``lasting_bytes`` count
        at their expected sealed size, or in full if it is None. Any thread may call this."""
        if lasting_bytes is None:
            return self._files.segments.size_bytes
        plain_bytes = record_bytes = sealed_bytes = 0
        for segment in self._files.segments.all:
            if segment.name.is_sealed:
                record_bytes += segment.record_bytes
                sealed_bytes += segment.disk_bytes
            else:
                plain_bytes += segment.disk_bytes
        shrinking_bytes = max(0, plain_bytes - lasting_bytes)
        return size_once_sealed(
            plain_bytes + sealed_bytes, shrinking_bytes, (record_bytes, sealed_bytes)
        )

    def bytes_from(self, offset: int, lasting_bytes: int | None) -> int:
        """Estimate the part of ``counted_bytes`` from an offset on. Any thread may call this."""
        sealed_bytes = plain_bytes = sealed_above = plain_above = 0
        for segment in self._files.segments.all:
            base, end, size = segment.base_offset, segment.tail.next_offset, segment.disk_bytes
            above = size * max(0, end - max(base, offset)) // max(1, end - base)
            if segment.name.is_sealed:
                sealed_bytes, sealed_above = sealed_bytes + size, sealed_above + above
            else:
                plain_bytes, plain_above = plain_bytes + size, plain_above + above
        counted_plain = max(0, self.counted_bytes(lasting_bytes) - sealed_bytes)
        return sealed_above + plain_above * counted_plain // max(1, plain_bytes)

    def retained_bytes(self, lasting_bytes: int | None = None) -> int:
        """Return ``counted_bytes`` without the deleted batches. Raises StorageError."""
        files = self._files
        files.check()
        return max(0, self.counted_bytes(lasting_bytes) - self._bytes_below(files.start_offset))

    def oldest_parts(
        self, size_bytes: int, part_bytes: int, end_offset: int, now: Timeline
    ) -> list[LogPart]:
        """Divide at least the oldest ``size_bytes`` of the log into parts of about ``part_bytes``,
        which end at or below ``end_offset``. Raises StorageError."""
        files = self._files
        files.check()
        parts: list[LogPart] = []
        for segment in files.segments.all:
            start = max(files.start_offset, segment.base_offset)
            found = _parts_of(segment, start, min(end_offset, segment.tail.next_offset), part_bytes)
            while size_bytes > 0 and (part := self._read(segment, partial(next, found, None))):
                parts.append(part._replace(append_ms=now.corrected(part.append_ms)))
                size_bytes -= part.size_bytes
        return parts

    def _bytes_below(self, offset: int) -> int:
        segments = self._files.segments
        last = segments.holding(offset)
        size = sum(whole.disk_bytes for whole in segments.all if whole.tail.next_offset <= offset)
        if last.base_offset < offset < last.tail.next_offset:
            size += self._read(last, lambda: BatchSpans(last).of_offset(offset).start)
        return size

    def _due_start(
        self,
        segments: Sequence[Segment],
        facts: Iterator[SegmentFacts],
        config: LogConfig,
        end_offset: int,
        now: Timeline,
        lasting_bytes: int | None = None,
        expiry_end: int | None = None,
    ) -> int:
        """Return the log start offset after retention. It lies within a segment only if whole
        segments would leave the log far above retention.bytes, as after that limit was lowered."""
        files, limit = self._files, config.retention_bytes
        log_bytes = self.counted_bytes(lasting_bytes)
        if limit is not None and lasting_bytes is not None:
            facts = self._as_counted(segments, facts, log_bytes)
        start = start_after_retention(
            facts,
            log_bytes,
            config,
            start_offset=files.start_offset,
            end_offset=end_offset,
            now_ms=now.wall_ms,
            expiry_end=expiry_end,
        )
        deleted = list(takewhile(lambda segment: segment.tail.next_offset <= start, segments))
        if limit is None or len(deleted) == len(segments):
            return start
        oldest = segments[len(deleted)]
        excess = log_bytes - sum(segment.disk_bytes for segment in deleted) - limit
        if not excess_bytes_max(limit) < excess < oldest.disk_bytes:
            return start
        first = self._read(oldest, lambda: BatchSpans(oldest).of_byte(excess)).header.base_offset
        return max(start, first) if first <= end_offset else start

    def _as_counted(
        self, segments: Sequence[Segment], facts: Iterator[SegmentFacts], log_bytes: int
    ) -> Iterator[SegmentFacts]:
        """Scale the sizes of the unsealed segments, so that all sizes add up to ``log_bytes``."""
        sealed_bytes = sum(segment.disk_bytes for segment in segments if segment.name.is_sealed)
        share = (log_bytes - sealed_bytes) / max(1, self._files.segments.size_bytes - sealed_bytes)
        for segment, found in zip(segments, facts, strict=False):
            counted = found._replace(size_bytes=max(1, round(share * found.size_bytes)))
            yield found if segment.name.is_sealed else counted

    # -- whole segments --------------------------------------------------------------------------
    def _roll_if_due(self, now: Timeline) -> None:
        files = self._files
        active = files.segments.active
        needs_trim = active is files.segments.all[0] and self._read(active, self.trimmer.is_due)
        if files.roll_if(
            lambda: (needs_trim and active is files.segments.active) or self._is_roll_due(now)
        ):
            self._writer.flush()

    def _is_roll_due(self, now: Timeline) -> bool:
        """Return True if the active segment is too old or too large, or if all its records are
        deleted. Appends roll segments too, but an idle log or a full disk gets no appends."""
        active, config = self._files.segments.active, self._files.config
        if active.size == 0 or active.first_append_ms is None:
            return False
        if active.tail.next_offset <= self._files.start_offset:
            return True
        if config.retention_bytes is not None and active.size > max(
            config.segment_bytes, config.retention_bytes
        ):
            return True
        appended_ms = last_append_ms(
            now.corrected(active.append_timestamp_ms), active.max_timestamp_ms, config, now.wall_ms
        )
        expired = (
            config.retention_ms is not None and appended_ms < now.wall_ms - config.retention_ms
        )
        return (
            expired or now.wall_ms - self._times.first_ms(active, config, now) >= config.segment_ms
        )

    def _all_facts(self, segments: Sequence[Segment], now: Timeline) -> Iterator[SegmentFacts]:
        """Include the active segment, because retention rolls it when it is due."""
        *rolled, active = segments
        for number in range(len(rolled)):
            yield self._facts(rolled, number, now)
        if active.size:
            times = active.max_timestamp_ms, now.corrected(active.append_timestamp_ms)
            yield SegmentFacts(active.tail.next_offset, active.size, *times)

    def _facts(self, rolled: Sequence[Segment], number: int, now: Timeline) -> SegmentFacts:
        segment = rolled[number]
        appended_ms = self._read(
            segment, partial(self._times.last_ms, rolled, number, self._files.config, now)
        )
        return SegmentFacts(
            segment.tail.next_offset, segment.disk_bytes, segment.max_timestamp_ms, appended_ms
        )

    def _read[T](self, segment: Segment, action: Callable[[], T]) -> T:
        """Run an action that reads a segment, and convert its errors to storage errors."""
        files = self._files
        try:
            return action()
        except (CorruptSegmentError, FileNotFoundError) as error:
            files.check_not_gone()
            raise files.fail_as_corrupt(segment, segment.base_offset, str(error)) from error
        except OSError as error:
            raise files.error_for("applying retention to a segment", error) from error

    def _advance_start(self, offset: int) -> None:
        """Advance the log start offset durably, and then delete the segments below it. Raises
        DiskFullError and DirectoryOfflineError."""
        files = self._files
        self._remove_below(offset, partial(self._save_start, offset))
        history = files.epochs.copy()
        if history.truncate_start(offset):
            files.save_epochs(history)

    def _remove_below(self, offset: int, save: Callable[[], None]) -> None:
        """Remove the segments below an offset, after ``save`` has made that offset durable."""
        files = self._files
        try:
            save()
        except DiskFullError:
            self._release_space(offset)
            save()
        with files.lock:
            try:
                trash = files.segments.remove_below(offset)
            except OSError as error:
                raise files.fail_directory("renaming a deleted segment", error) from error
            files.written_producers.forget_below(
                offset, files.config.producer_expiry_ms, files.directory.timeline()
            )
            # Compaction still reads the deleted records at the start of the first segment.
            first_offset = files.segments.all[0].base_offset
            if files.aborted.has_marker_below(first_offset):
                files.aborted = files.aborted.part(first_offset)
        files.directory.trash.take(trash)

    def _save_start(self, offset: int) -> None:
        if offset > self._files.evicted_end:
            self._snapshot_producers(offset)
        self._files.save_start_offset(offset)

    def _release_space(self, offset: int) -> None:
        """Free the few blocks that the checkpoints need, after another program has taken the
        reserve. Preallocated space is dispensable, and indexes are only hints."""
        files = self._files
        with files.lock, suppress(OSError):
            files.segments.active.store.release_reserve()
            for segment in files.segments.all:
                if segment.base_offset < offset:
                    segment.offset_index.clear()
                    segment.time_index.clear()

    def _snapshot_producers(self, offset: int) -> None:
        """Save the producer state as of an offset before the records below it are deleted, because
        the log may later be truncated to there. Raises DiskFullError and DirectoryOfflineError."""
        files = self._files
        try:
            offset = files.segments.boundary_below(offset)
        except OSError as error:
            raise files.error_for("reading a segment", error) from error
        with files.lock:
            snapshot = ProducerSnapshot(files.written_producers, files.aborted).before(offset)
        if not snapshot.is_empty:
            try:
                files.snapshots.write(offset, snapshot, first=offset)
            except OSError as error:
                raise files.error_for("writing a producer snapshot", error) from error


def _parts_of(segment: Segment, offset: int, end_offset: int, part_bytes: int) -> Iterator[LogPart]:
    if offset >= end_offset:
        return
    spans = BatchSpans(segment)
    position, final = spans.of_offset(offset).start, spans.of_offset(end_offset - 1)
    while position < final.end:
        last = (
            final
            if final.end - position <= part_bytes
            else spans.of_byte(position + part_bytes - 1)
        )
        header = last.header
        yield LogPart(
            min(header.next_offset, end_offset), last.end - position, header.append_timestamp_ms
        )
        position = last.end


def _segment_times(segment: Segment) -> EvictedTimes:
    periods_ms: Periods = ()
    if isinstance(segment, SealedSegment):
        # The archive has a verified copy, so an unreadable file must not stop its eviction.
        with suppress(CorruptSegmentError, NewerFormatError, OSError):
            periods_ms = segment.load_rows().periods_ms
    newest_ms = max(segment.max_timestamp_ms, segment.append_timestamp_ms)
    return EvictedTimes(periods_ms or up_to(newest_ms), segment.append_timestamp_ms)
