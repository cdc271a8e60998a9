"""Deletes the oldest records of a log, for retention and for DeleteRecords.

``model/retention.py`` decides which segments are due. The new log start offset is always durable
before a record is deleted.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import TypeVar

import structlog

from millstream_server.storage.log.append_times import AppendTimes
from millstream_server.storage.log.log_cleaner import LogCleaner
from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.log.log_writer import LogWriter
from millstream_server.storage.log.segment_trim import SegmentTrim, batch_at
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import OffsetOutOfRangeError, StorageError
from millstream_server.storage.model.retention import (
    Expired,
    SegmentFacts,
    excess_bytes_max,
    last_append_ms,
    start_after_retention,
)
from millstream_server.storage.model.snapshot import Snapshot
from millstream_server.storage.segment.scan import CorruptSegmentError
from millstream_server.storage.segment.segment import Segment

_log = structlog.get_logger()
# The maximum number of segments that one call of ``retain`` checks. Appends wait while the files of
# these segments are renamed.
_RETAINED_AT_ONCE = 64

T = TypeVar("T")


class LogRetention:
    """Advances the log start offset of one log. The methods run on the writer thread."""

    def __init__(
        self, files: LogFiles, writer: LogWriter, cleaner: LogCleaner, times: AppendTimes
    ) -> None:
        self._files = files
        self._writer = writer
        self._cleaner = cleaner
        self._times = times
        # The trim of the oldest segment, while one is in progress.
        self.trim: SegmentTrim | None = None

    def retain(self, now_ms: int, end_offset: int) -> int:
        """Delete the segments that are due, or else trim the oldest segment if that is due. Returns
        the number of bytes removed."""
        files = self._files
        files.check()
        self._roll_if_due(now_ms)
        before = files.segments.size_bytes
        rolled = files.segments.all[:-1]
        start = start_after_retention(
            (
                self._facts(rolled, number, now_ms)
                for number in range(len(rolled))[:_RETAINED_AT_ONCE]
            ),
            before,
            files.config,
            start_offset=files.start_offset,
            end_offset=end_offset,
            now_ms=now_ms,
        )
        if start > files.start_offset or (rolled and rolled[0].tail.next_offset <= start):
            self._advance_start(start)
        else:
            self._trim_oldest(end_offset)
        return before - files.segments.size_bytes

    def expired(self, config: LogConfig, now_ms: int) -> Expired:
        """Estimate what retention would delete with this configuration."""
        files = self._files
        files.check()
        segments, log_bytes = files.segments.all, files.segments.size_bytes
        start = start_after_retention(
            self._all_facts(segments, now_ms),
            log_bytes,
            config,
            start_offset=files.start_offset,
            end_offset=segments[-1].tail.next_offset,
            now_ms=now_ms,
        )
        kept = [segment for segment in segments if segment.tail.next_offset > start]
        kept_bytes, limit = sum(segment.size for segment in kept), config.retention_bytes
        if limit is not None and excess_bytes_max(limit) < kept_bytes - limit < kept[0].size:
            # The oldest segment would be trimmed.
            start += (kept[0].tail.next_offset - start) * (kept_bytes - limit) // kept[0].size
            kept_bytes = limit
        return Expired(start - files.start_offset, max(0, log_bytes - kept_bytes))

    def delete_before(self, offset: int) -> int:
        """Delete the records below ``offset``, and return the new log start offset."""
        files = self._files
        files.check()
        if offset > files.written_end_offset:
            raise OffsetOutOfRangeError(offset, files.start_offset, files.written_end_offset)
        if offset > files.start_offset:
            self._advance_start(offset)
            if offset == files.written_end_offset:  # The active segment can be deleted too.
                files.directory.retention_due.add(files.key)
        return files.start_offset

    # -- whole segments --------------------------------------------------------------------------
    def _roll_if_due(self, now_ms: int) -> None:
        files = self._files
        with files.lock:
            if not self._is_roll_due(now_ms):
                return
            try:
                files.segments.roll()
            except OSError as error:
                raise files.error_for("rolling a segment", error) from error
        self._writer.flush()

    def _is_roll_due(self, now_ms: int) -> bool:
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
            active.append_timestamp_ms, active.max_timestamp_ms, config, now_ms
        )
        expired = config.retention_ms is not None and appended_ms < now_ms - config.retention_ms
        return expired or now_ms - self._times.first_ms(active, config, now_ms) >= config.segment_ms

    def _all_facts(self, segments: Sequence[Segment], now_ms: int) -> Iterator[SegmentFacts]:
        """Include the active segment, because retention rolls it when it is due."""
        *rolled, active = segments
        for number in range(len(rolled)):
            yield self._facts(rolled, number, now_ms)
        if active.size:
            times = active.max_timestamp_ms, active.append_timestamp_ms
            yield SegmentFacts(active.tail.next_offset, active.size, *times)

    def _facts(self, rolled: Sequence[Segment], number: int, now_ms: int) -> SegmentFacts:
        segment = rolled[number]
        appended_ms = self._read(
            segment, partial(self._times.last_ms, rolled, number, self._files.config, now_ms)
        )
        return SegmentFacts(
            segment.tail.next_offset, segment.size, segment.max_timestamp_ms, appended_ms
        )

    def _read(self, segment: Segment, action: Callable[[], T]) -> T:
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
        self._snapshot_producers(offset)
        files.save_start_offset(offset)
        with files.lock:
            try:
                trash = files.segments.remove_below(offset)
            except OSError as error:
                raise files.fail_directory("renaming a deleted segment", error) from error
            files.written_producers.forget_below(offset, files.config.producer_expiry_ms)
            # Compaction still reads the deleted records at the start of the first segment.
            first_offset = files.segments.all[0].base_offset
            if files.aborted.has_marker_below(first_offset):
                files.aborted = files.aborted.part(first_offset)
        files.directory.trash.take(trash)
        history = files.epochs.copy()
        if history.truncate_start(offset):
            files.save_epochs(history)

    def _snapshot_producers(self, offset: int) -> None:
        """Save the producer state as of an offset before the records below it are deleted, because
        the log may later be truncated to there. Raises DiskFullError and DirectoryOfflineError."""
        files = self._files
        try:
            offset = files.segments.boundary_below(offset)
        except OSError as error:
            raise files.error_for("reading a segment", error) from error
        with files.lock:
            snapshot = Snapshot(files.written_producers, files.aborted).before(offset)
        if not snapshot.is_empty:
            try:
                files.snapshots.write(offset, snapshot, first=offset)
            except OSError as error:
                raise files.error_for("writing a producer snapshot", error) from error

    # -- trimming the oldest segment -------------------------------------------------------------
    def _trim_oldest(self, end_offset: int) -> None:
        """Run the next step of trimming the oldest segment, if a trim is due. The new log start
        offset is durable before the new segment gets its name, so recovery deletes the old one."""
        files = self._files
        oldest, trim = files.segments.all[0], self.trim
        self.trim = None
        if trim is not None:
            done = trim.replacement
            is_current = done.replaced == (oldest,) and done.generation == files.generation
            if not is_current or files.config.retention_bytes != trim.retention_bytes:
                trim.discard()
                trim = None
        trim = trim or self._read(oldest, partial(self._plan_trim, end_offset))
        if trim is None:
            return
        done = trim.replacement
        try:
            if not self._read(oldest, partial(trim.step, files.config.index_interval_bytes)):
                self.trim = trim
                return
            self._advance_start(max(files.start_offset, done.segment.base_offset))
        except StorageError:
            trim.discard()
            raise
        self._cleaner.replace_segments(done)

    def _plan_trim(self, end_offset: int) -> SegmentTrim | None:
        """Return the trim that is due for the oldest segment, or None.

        If the disk is too full to copy any batch, this may delete the whole segment instead. Raises
        CorruptSegmentError, OSError and StorageError.
        """
        files, directory = self._files, self._files.directory
        oldest, limit = files.segments.all[0], files.config.retention_bytes
        if limit is None or oldest is files.segments.active:
            return None
        excess = files.segments.size_bytes - limit
        if not excess_bytes_max(limit) < excess < oldest.size:
            return None
        first = batch_at(oldest, excess)
        if not first.position or first.header.base_offset > end_offset:
            return None
        # Leave half of the free space for checkpoints and appends.
        space = directory.files.disk_usage(files.path)[1] // 2
        if oldest.size - first.position <= space:
            return SegmentTrim(directory.files, files.path, oldest, first, files.generation, limit)
        if directory.trash.has_due:
            directory.retention_due.add(files.key)
            return None
        # The disk is full. Delete records within the limit only if most of the segment is due.
        dropped = batch_at(oldest, oldest.size - space - 1)
        if 2 * first.position < oldest.size or dropped.header.next_offset > end_offset:
            _log.warning(
                "disk is too full to shorten a segment to retention.bytes: free some disk space, "
                "or lower retention.bytes further",
                path=files.path,
                free_bytes_needed=2 * (oldest.size - first.position),
            )
            return None
        _log.warning(
            "disk is too full to keep retention.bytes of a log: keeping fewer records",
            path=files.path,
            start_offset=dropped.header.next_offset,
        )
        if dropped.end == oldest.size:
            self._advance_start(oldest.tail.next_offset)
            return None
        first = batch_at(oldest, dropped.end)
        return SegmentTrim(directory.files, files.path, oldest, first, files.generation, limit)
