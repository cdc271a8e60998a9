"""The files of one partition's log: writing, syncing, reading, removing and cutting them.

What survives a crash depends on the order of the steps in each method here;
``test_step_order.py`` tests that order.
"""

import errno
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from threading import Lock
from typing import NamedTuple, NoReturn, TypeVar

import structlog

from millstream.record import (
    CorruptRecordsError,
    DecompressionError,
    UnsupportedCodecError,
    verify_batch,
)
from millstream_server.runtime.system.interfaces import File
from millstream_server.storage.batches.payloads import times_of, uncompressed
from millstream_server.storage.batches.timestamp_types import has_append_time
from millstream_server.storage.checkpoints.compaction_checkpoint import (
    NOT_COMPACTED,
    CompactionCheckpoint,
    remove_compacted,
    write_compacted,
)
from millstream_server.storage.checkpoints.epoch_checkpoint import EpochCheckpoint
from millstream_server.storage.checkpoints.folder_checkpoints import COMPACTED_FORMAT, KAFKA_FORMAT
from millstream_server.storage.checkpoints.offset_checkpoint import (
    CheckpointedOffsets,
    OffsetCheckpoint,
)
from millstream_server.storage.checkpoints.producer_snapshot import ProducerSnapshots
from millstream_server.storage.compaction.compaction import (
    Compaction,
    CompactionPlan,
    Replacement,
    plan_compaction,
)
from millstream_server.storage.log.append_times import AppendTimes
from millstream_server.storage.log.new_folders import NewFolders
from millstream_server.storage.log.segment_trim import SegmentTrim, batch_at
from millstream_server.storage.log.segments import SegmentList
from millstream_server.storage.log.trash import Trash
from millstream_server.storage.model.appends import StagedAppend, StagedBatch
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.epochs import EpochHistory
from millstream_server.storage.model.errors import (
    DirectoryOfflineError,
    DiskFullError,
    DiskRefusedError,
    LogChangedError,
    LogDamagedError,
    LogGoneError,
    OffsetOutOfRangeError,
    StaleEpochError,
    StorageError,
)
from millstream_server.storage.model.health import DirectoryHealth
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.producers import ProducerTable
from millstream_server.storage.model.retention import (
    SegmentFacts,
    excess_bytes_max,
    last_append_ms,
    start_after_retention,
)
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import CorruptSegmentError, PlacedBatch, walk_headers
from millstream_server.storage.segment.segment import Segment

_log = structlog.get_logger()
# Segments that one call of ``retain`` checks: appends wait while their files are renamed.
_RETAINED_AT_ONCE = 64

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class DirectoryParts:
    """What the logs of one directory share."""

    files: OpenFiles
    health: DirectoryHealth
    offsets: OffsetCheckpoint
    epochs: EpochCheckpoint
    new_folders: NewFolders
    trash: Trash
    # See ``LogDirectory``.
    retention_due: set[LogKey]
    recovery_point_bytes: int
    # Called with a format version before a log gets something of it. Raises StorageError.
    require_format: Callable[[int], None]


@dataclass(frozen=True, slots=True)
class LogState:
    """What recovery found on the disk."""

    segments: SegmentList
    start_offset: int
    end_offset: int
    recovery_point: int
    epochs: EpochHistory
    producers: ProducerTable
    corruption: LogDamagedError | None = None
    compacted: CompactionCheckpoint = NOT_COMPACTED


class FoundOffset(NamedTuple):
    """The first record at or after a time."""

    offset: int
    timestamp_ms: int


class LogFiles:
    """What one log has written, in its own folder and in the checkpoints of the directory.

    Methods that change files run on the directory's thread, one at a time; ``write`` also runs on
    the event loop in page-cache mode. Reads and properties are safe on any thread.

    recovery_point ≤ synced_end_offset ≤ written_end_offset.
    """

    def __init__(
        self, key: LogKey, path: str, config: LogConfig, state: LogState, parts: DirectoryParts
    ) -> None:
        self.key = key
        self.path = path
        self.config = config
        self.segments = state.segments
        # First offset that can be read.
        self.start_offset = state.start_offset
        # End of what is in the files, and so of what replicas can read.
        self.written_end_offset = state.end_offset
        # End of what is known to be on the disk.
        self.synced_end_offset = state.end_offset
        # Synced end offset that is itself durable; after a crash, recovery scans from here.
        self.recovery_point = state.recovery_point
        self.epochs = state.epochs
        # How far the log is compacted.
        self.compacted = state.compacted
        # Incremented by every truncation.
        self.generation = 0
        # True while the folder is being renamed: errors in that time are not the disk's fault.
        self.is_moving = False
        # Bytes written since the recovery point.
        self.unflushed_bytes = 0
        # The shortening of the oldest segment that is in progress.
        self.trim: SegmentTrim | None = None
        self._times = AppendTimes(path, lambda: range(self.start_offset, self.written_end_offset))
        self._parts = parts
        # True once the directory is known to have the format for Kafka's batches.
        self._takes_kafka = False
        # As of written_end_offset; changes under the lock.
        self._producers = state.producers
        self._snapshots = ProducerSnapshots(parts.files, path)
        self._own_failure: StorageError | None = state.corruption
        self._gone = LogGoneError(f"the log of partition {key.partition} was deleted or closed")
        # True while a truncation changes the files.
        self._being_cut = False
        # Held while files are written or segments change: in page-cache mode the event loop appends
        # while the directory's thread works.
        self._lock = Lock()

    # -- facts -----------------------------------------------------------------------------------
    @property
    def failure(self) -> StorageError | None:
        """Why the log can no longer be appended to or read; None while it can."""
        return self._own_failure or self._parts.health.failure

    def check(self) -> None:
        """Raises the log's failure."""
        if self.failure is not None:
            raise self.failure

    def _check_gone(self) -> None:
        if self.is_moving or self._own_failure is self._gone:
            raise self._gone

    def fail(self, error: StorageError) -> None:
        """Take this log offline. The first reason is kept."""
        self._own_failure = self._own_failure or error

    def retire(self) -> None:
        """Close the files. Everything fails with LogGoneError from now on."""
        self._own_failure = self._gone
        for segment in self.segments.all:
            segment.store.retire()

    def written_state(self) -> tuple[int, ProducerTable]:
        """The written end offset and a copy of the producers there, consistent with each other."""
        with self._lock:
            return self.written_end_offset, self._producers.copy()

    def _refused(self, action: str, error: OSError) -> StorageError:
        """The error for a failed step that changed nothing. Raises DirectoryOfflineError for an I/O
        error, and LogGoneError if the files were closed or moved during the step."""
        self._check_gone()
        refusal = self._parts.health.error_for(action, error)
        if isinstance(refusal, DirectoryOfflineError):
            raise refusal
        return refusal

    def _damaged(self, segment: Segment, offset: int, text: str) -> LogDamagedError:
        """Take the log offline because synced data is damaged. Changes no file (invariant 34)."""
        path = segment.store.path
        error = LogDamagedError(f"{path} is damaged {text}", offset=offset, path=path)
        self.fail(error)
        return error

    # -- writing ---------------------------------------------------------------------------------
    def write(self, appends: Sequence[StagedAppend]) -> tuple[int, StorageError | None]:
        """Write appends in order, and roll segments when due. Returns how many were written, and
        the error that stopped the rest. Raises DirectoryOfflineError: then any of them may or may
        not have been written."""
        if not self._takes_kafka and (refusal := self._prepare_for_kafka(appends)):
            return 0, refusal
        with self._lock:
            config = self.config
            done = 0
            while done < len(appends):
                self.check()
                if self.segments.must_roll(appends[done], 0, config):
                    try:
                        self.segments.roll()
                    except OSError as error:
                        return done, self._refused("making a segment", error)
                    if config.retention_bytes is not None:
                        self._parts.retention_due.add(self.key)
                run = self._run_for_open_segment(appends[done:])
                try:
                    room = config.segment_bytes - self.segments.active.size
                    self.segments.active.store.reserve(min(room, config.preallocate_bytes))
                    self._append_run(run)
                    written: int = len(run)
                    failure: OSError | None = None
                except OSError as error:
                    # Some of them may fit on the disk; keep those.
                    self._cut_torn_tail(error)
                    written, failure = self._append_one_by_one(run)
                for append in run[:written]:
                    self._note_written(append)
                done += written
                if failure is not None:
                    return done, self._refused("appending", failure)
                self._parts.health.check()
            return done, None

    def _prepare_for_kafka(self, appends: Sequence[StagedAppend]) -> StorageError | None:
        """Raise the directory's format before the first Kafka batch is written: an older version
        would take that for damage, or cut it off. Raises DirectoryOfflineError."""
        if any(batch.is_kafka for append in appends for batch in append.batches):
            self.check()
            try:
                self._parts.require_format(KAFKA_FORMAT)
            except (DiskFullError, DiskRefusedError) as refusal:
                return refusal
            self._takes_kafka = True
        return None

    def _run_for_open_segment(self, appends: Sequence[StagedAppend]) -> list[StagedAppend]:
        run = [appends[0]]
        size = appends[0].size_bytes
        for append in appends[1:]:
            if self.segments.must_roll(append, size, self.config):
                break
            run.append(append)
            size += append.size_bytes
        return run

    def _append_run(self, run: Sequence[StagedAppend]) -> None:
        batches: list[StagedBatch] = []
        for append in run:
            batches.extend(append.batches)
        self.segments.active.append(batches, self.config.index_interval_bytes)

    def _append_one_by_one(self, run: Sequence[StagedAppend]) -> tuple[int, OSError | None]:
        for written, append in enumerate(run):
            try:
                self._append_run([append])
            except OSError as error:
                self._cut_torn_tail(error)
                return written, error
        return len(run), None

    def _cut_torn_tail(self, error: OSError) -> None:
        """Remove the bytes that a failed write left: part of a batch must never be readable
        (invariant 33). Raises DirectoryOfflineError after an I/O error, or if the tail cannot be
        cut."""
        self._refused("appending", error)
        try:
            self.segments.active.store.truncate_torn_tail()
        except OSError as cut_error:
            raise self._parts.health.fail("cutting a torn tail", cut_error) from cut_error

    def _note_written(self, append: StagedAppend) -> None:
        for batch in append.batches:
            if batch.producer is not None:
                self._producers.put(*batch.producer)
        self.unflushed_bytes += append.size_bytes
        self.written_end_offset = append.end_offset

    # -- leader epochs ---------------------------------------------------------------------------
    def epochs_with(self, epoch: int) -> EpochHistory:
        """A copy of the history with a new epoch that starts at the written end, for
        ``LogDirectory.begin_epochs``. Raises StaleEpochError if a newer epoch is known."""
        history = self.epochs.copy()
        try:
            history.assign(epoch, self.written_end_offset)
        except ValueError as error:
            raise StaleEpochError(str(error)) from None
        return history

    def _save_epochs(self, history: EpochHistory) -> None:
        """Raises DiskFullError, DirectoryOfflineError: then the history is unchanged."""
        try:
            self._parts.epochs.save({self.key.folder_name: history})
        except OSError as error:
            raise self._parts.health.error_for("writing the epoch history", error) from error
        self.epochs = history

    # -- syncing ---------------------------------------------------------------------------------
    def sync(self) -> None:
        """Sync everything written so far, and advance the recovery point if that is due. Raises
        DirectoryOfflineError."""
        due = self.unflushed_bytes >= self._parts.recovery_point_bytes
        self._sync(move_recovery_point=due)

    def flush(self, *, save: bool = True) -> None:
        """Sync everything written so far and advance the recovery point. Without ``save``, the
        caller saves the recovery points of several logs together. Raises DirectoryOfflineError."""
        self.check()
        self._sync(move_recovery_point=True)
        if save:
            self._save_points()

    def _sync(self, *, move_recovery_point: bool) -> None:
        """A failed sync is fatal, whatever its cause: the kernel marks the pages clean, so a second
        sync would succeed without writing them (invariant 32)."""
        health = self._parts.health
        health.check()
        generation = self.generation
        rolled = (
            len(self.segments.all) > 1 and self.segments.active.base_offset > self.recovery_point
        )
        wanted = move_recovery_point or rolled
        if wanted:
            target, producers = self.written_state()
        else:
            target, producers = self.written_end_offset, ProducerTable()
        try:
            self.segments.sync()
            self._parts.new_folders.sync()
        except OSError as error:
            if error.errno in (errno.EBADF, errno.ENOENT):
                self._check_gone()
            raise health.fail("syncing a log", error) from error
        self._check_gone()  # from here on, the log's path may belong to another log
        if generation != self.generation and target > self.written_end_offset:
            return
        self.synced_end_offset = max(self.synced_end_offset, target)
        if wanted and target > self.recovery_point:
            try:
                self.segments.flush_indexes()
                self._snapshots.write(target, producers, first=self.start_offset)
                self.unflushed_bytes = 0
                self.recovery_point = target
                self.update_checkpoint()
            except OSError as error:
                # No space for a snapshot: the recovery point stays, and the next sync tries again.
                self._refused("writing a producer snapshot", error)

    def update_checkpoint(self, start_offset: int | None = None) -> None:
        """Put the recovery point and start offset into the directory's checkpoint, which is saved
        later."""
        start = self.start_offset if start_offset is None else start_offset
        self._parts.offsets.put(
            self.key.folder_name, CheckpointedOffsets(self.recovery_point, start)
        )

    def _save_points(self) -> None:
        """Make the recovery point and start offset durable. On a full disk the old, lower ones stay
        in the file. Raises DirectoryOfflineError."""
        try:
            self._parts.offsets.save()
        except OSError as error:
            self._refused("writing recovery points", error)

    def release_reserve(self) -> None:
        """Free the disk space that is reserved for appends. Raises OSError."""
        self.segments.active.store.release_reserve()

    # -- reading ---------------------------------------------------------------------------------
    def reads_from_memory(self, offset: int) -> bool:
        """See ``Log.reads_from_memory``."""
        return offset >= self.recovery_point and self.segments.active.knows_position(offset)

    def read(self, offset: int, bytes_max: int, end_offset: int, *, verified: bool) -> bytes:
        """See ``Log.read``."""
        self.check()
        written = self.written_end_offset
        if offset < self.start_offset or offset > written:
            raise OffsetOutOfRangeError(offset, self.start_offset, min(end_offset, written))
        end_offset = min(end_offset, written)
        if offset >= end_offset:
            return b""
        while True:
            with suppress(_SegmentReplacedError):
                return self._read(offset, bytes_max, end_offset, verified=verified)

    def _read(self, offset: int, bytes_max: int, end_offset: int, *, verified: bool) -> bytes:
        segment = self.segments.holding(offset)
        if segment.base_offset > offset:  # retention removed the segment since the check above
            raise OffsetOutOfRangeError(offset, self.start_offset, end_offset)
        # A closed segment may no longer be in the page cache, even above the recovery point, which
        # advances only with the next sync.
        closed = segment is not self.segments.active
        verified_end = end_offset if verified or closed else self.recovery_point
        return self._guarded(
            segment,
            offset,
            lambda: segment.read(offset, bytes_max, end_offset, verified_end),
        )

    def _guarded(self, segment: Segment, offset: int, action: Callable[[], T]) -> T:
        """Run a read. If it fails, find out why."""
        generation = self.generation
        try:
            return action()
        except (CorruptSegmentError, OSError) as error:
            self._explain(segment, offset, generation, error)

    def _explain(
        self, segment: Segment, offset: int, generation: int, error: CorruptSegmentError | OSError
    ) -> NoReturn:
        """Raise the reason for an error of a read: the segment was removed, replaced or truncated
        since ``generation``, it is damaged, or the disk failed."""
        if isinstance(error, FileNotFoundError):
            self._check_gone()
        elif isinstance(error, OSError):
            if error.errno == errno.EBADF and self.failure is not None:
                raise self.failure from None
            raise self._parts.health.error_for("reading", error) from error
        self.check()
        if self._being_cut or generation != self.generation:
            raise LogChangedError("the log was truncated during the read") from None
        segments = self.segments.all
        if segment not in segments and segment.tail.next_offset > segments[0].base_offset:
            raise _SegmentReplacedError from None
        missing = isinstance(error, FileNotFoundError)
        # Files are deleted step by step.
        gone = segment.base_offset if missing else segment.tail.next_offset - 1
        if gone < self.start_offset:
            end = self.written_end_offset
            raise OffsetOutOfRangeError(offset, self.start_offset, end) from None
        text = f"{segment.store.path} is missing" if missing else str(error)
        raise self._damaged(segment, offset, text) from error

    def find_offset(self, timestamp_ms: int, end_offset: int) -> FoundOffset | None:
        """See ``Log.find_offset``."""
        self.check()
        end_offset = min(end_offset, self.written_end_offset)
        while True:
            with suppress(_SegmentReplacedError):
                return self._find_offset(timestamp_ms, end_offset)

    def _find_offset(self, timestamp_ms: int, end_offset: int) -> FoundOffset | None:
        segments = self.segments.all
        for number, segment in enumerate(segments):
            is_open = number + 1 == len(segments)
            try:
                found = self._guarded(
                    segment,
                    segment.base_offset,
                    lambda segment=segment, is_open=is_open: (  # type: ignore[misc]
                        self._find_in(segment, is_open, timestamp_ms, end_offset)
                    ),
                )
            except OffsetOutOfRangeError:  # retention has just removed the segment
                continue
            if found is not None:
                return found
        return None

    def _timestamp_types(self) -> tuple[bool, ...]:
        """The values of ``by_append_time`` that batches of this log can have."""
        return (False, True) if self.config.was_retyped else (self.config.log_append_time,)

    def newest_timestamp_ms(self, segment: Segment) -> int:
        """An upper bound for the timestamps of a segment whose times are loaded."""
        return max(segment.newest_ms(by_append_time=one) for one in self._timestamp_types())

    def _find_in(
        self, segment: Segment, is_open: bool, timestamp_ms: int, end_offset: int
    ) -> FoundOffset | None:
        if not is_open:
            segment.load_times(segment.tail.next_offset)
        positions = [
            segment.position_before_time(timestamp_ms, by_append_time=one)
            for one in self._timestamp_types()
            if segment.newest_ms(by_append_time=one) >= timestamp_ms
        ]
        if not positions:
            return None
        start = self.start_offset
        with segment.store.reading() as file:
            for placed in walk_headers(file, min(positions), segment.size):
                header = placed.header
                if header.next_offset > end_offset:
                    return None
                if header.next_offset <= start:
                    continue
                by_append = has_append_time(header, self.config.log_append_time)
                time = header.append_timestamp_ms if by_append else header.max_timestamp_ms
                if time < timestamp_ms or header.is_control or not header.record_count:
                    continue
                if by_append:
                    return FoundOffset(max(start, header.base_offset), time)
                found = _find_in_batch(file, placed, timestamp_ms, start)
                if found is not None:
                    return found
        return None

    # -- removing the oldest records ---------------------------------------------------------------
    def retain(self, now_ms: int, end_offset: int) -> int:
        """See ``Log.retain``."""
        self.check()
        self._roll_if_due(now_ms)
        before = self.segments.size_bytes
        closed = self.segments.all[:-1]
        start = start_after_retention(
            (
                self._facts(closed, number, now_ms)
                for number in range(len(closed))[:_RETAINED_AT_ONCE]
            ),
            before,
            self.config,
            start_offset=self.start_offset,
            end_offset=end_offset,
            now_ms=now_ms,
        )
        if start > self.start_offset or (closed and closed[0].tail.next_offset <= start):
            self._move_start(start)
        else:
            self._trim_oldest(end_offset)
        return before - self.segments.size_bytes

    def _roll_if_due(self, now_ms: int) -> None:
        with self._lock:
            if not self._is_roll_due(now_ms):
                return
            try:
                self.segments.roll()
            except OSError as error:
                raise self._refused("making a segment", error) from error
        self._sync(move_recovery_point=True)
        self._save_points()

    def _is_roll_due(self, now_ms: int) -> bool:
        """True if the active segment is too old or too large, or if all its records are deleted.
        Appends roll it too, but a log that is idle, or whose disk is full, gets none."""
        active, config = self.segments.active, self.config
        if active.size == 0 or active.first_append_ms is None:
            return False
        if active.tail.next_offset <= self.start_offset:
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

    def _facts(self, closed: Sequence[Segment], number: int, now_ms: int) -> SegmentFacts:
        segment = closed[number]
        appended_ms = self._read_for_retention(
            segment, partial(self._times.last_ms, closed, number, self.config, now_ms)
        )
        return SegmentFacts(
            segment.tail.next_offset, segment.size, segment.max_timestamp_ms, appended_ms
        )

    def _read_for_retention(self, segment: Segment, action: Callable[[], T]) -> T:
        try:
            return action()
        except (CorruptSegmentError, FileNotFoundError) as error:
            self._check_gone()
            raise self._damaged(segment, segment.base_offset, str(error)) from error
        except OSError as error:
            raise self._refused("applying retention to a segment", error) from error

    def _trim_oldest(self, end_offset: int) -> None:
        """Take the next step in shortening the oldest segment, if that is due. The new start is
        durable before the new segment has its name, so recovery removes the old one."""
        oldest, trim = self.segments.all[0], self.trim
        self.trim = None
        if trim is not None:
            done = trim.replacement
            is_current = done.replaced == (oldest,) and done.generation == self.generation
            if not is_current or self.config.retention_bytes != trim.retention_bytes:
                trim.discard()
                trim = None
        trim = trim or self._read_for_retention(oldest, partial(self._plan_trim, end_offset))
        if trim is None:
            return
        done = trim.replacement
        try:
            step = partial(trim.step, self.config.index_interval_bytes)
            if not self._read_for_retention(oldest, step):
                self.trim = trim
                return
            self._move_start(max(self.start_offset, done.segment.base_offset))
        except StorageError:
            trim.discard()
            raise
        self.replace_segments(done)

    def _plan_trim(self, end_offset: int) -> SegmentTrim | None:
        """The trim that is due for the oldest segment; None if there is none. If the disk is too
        full to copy any batch, this may remove the whole segment instead. Raises CorruptSegmentError,
        OSError, StorageError."""
        oldest, limit = self.segments.all[0], self.config.retention_bytes
        if limit is None or oldest is self.segments.active:
            return None
        excess = self.segments.size_bytes - limit
        if not excess_bytes_max(limit) < excess < oldest.size:
            return None
        first = batch_at(oldest, excess)
        if not first.position or first.header.base_offset > end_offset:
            return None
        files = self._parts.files
        space = files.disk_usage(self.path)[1] // 2  # the other half is for checkpoints and appends
        if oldest.size - first.position <= space:
            return SegmentTrim(files, self.path, oldest, first, self.generation, limit)
        if self._parts.trash.has_due:
            self._parts.retention_due.add(self.key)
            return None
        # The disk is full. Delete records within the limit only if most of the segment is due.
        dropped = batch_at(oldest, oldest.size - space - 1)
        if 2 * first.position < oldest.size or dropped.header.next_offset > end_offset:
            _log.warning(
                "disk is too full to shorten a segment to retention.bytes: free some disk space, "
                "or lower retention.bytes further",
                path=self.path,
                free_bytes_needed=2 * (oldest.size - first.position),
            )
            return None
        _log.warning(
            "disk is too full to keep retention.bytes of a log: keeping fewer records",
            path=self.path,
            start_offset=dropped.header.next_offset,
        )
        if dropped.end == oldest.size:
            self._move_start(oldest.tail.next_offset)
            return None
        first = batch_at(oldest, dropped.end)
        return SegmentTrim(files, self.path, oldest, first, self.generation, limit)

    def delete_before(self, offset: int) -> int:
        """See ``Log.delete_before``."""
        self.check()
        if offset > self.written_end_offset:
            raise OffsetOutOfRangeError(offset, self.start_offset, self.written_end_offset)
        if offset > self.start_offset:
            self._move_start(offset)
            if offset == self.written_end_offset:  # the active segment can be removed too
                self._parts.retention_due.add(self.key)
        return self.start_offset

    def _move_start(self, offset: int) -> None:
        """Advance the start offset. It is durable before any record is removed. Raises
        DiskFullError, DirectoryOfflineError."""
        self._keep_producers(offset)
        self._save_start(offset)
        with self._lock:
            try:
                trash = self.segments.remove_below(offset)
            except OSError as error:
                self._check_gone()
                raise self._parts.health.fail("setting a segment aside", error) from error
            self._producers.forget_below(offset, self.config.producer_expiry_ms)
        self._parts.trash.take(trash)
        history = self.epochs.copy()
        if history.truncate_start(offset):
            self._save_epochs(history)

    def _keep_producers(self, offset: int) -> None:
        """Save what producers had sent last before an offset, whose records are about to go: a cut
        may come back to there. Raises DiskFullError, DirectoryOfflineError."""
        try:
            offset = self.segments.boundary_below(offset)
        except OSError as error:
            raise self._refused("reading a segment", error) from error
        with self._lock:
            producers = self._producers.before(offset)
        if len(producers):
            try:
                self._snapshots.write(offset, producers, first=offset)
            except OSError as error:
                raise self._refused("writing a producer snapshot", error) from error

    def _save_start(self, offset: int) -> None:
        # The files first: after a crash, a log with a start offset but no file would look complete.
        try:
            self.segments.sync_names()
            self._parts.new_folders.sync()
        except OSError as error:
            self._check_gone()
            raise self._parts.health.fail("syncing a log's folder", error) from error
        self.update_checkpoint(start_offset=offset)
        try:
            self._parts.offsets.save()
        except OSError as error:
            self.update_checkpoint()
            raise self._refused("writing the log's start", error) from error
        # Only now that it is durable here: followers copy this value and make it durable.
        self.start_offset = offset

    # -- compaction --------------------------------------------------------------------------------
    def plan_compaction(
        self, now_ms: int, end_offset: int, *, all_in_sync: bool
    ) -> CompactionPlan | None:
        """See ``Log.plan_compaction``."""
        config, generation = self.config, self.generation
        closed, segments, is_overdue = self.segments.all[:-1], [], False
        for number, segment in enumerate(closed):
            if segment.tail.next_offset > min(end_offset, self.recovery_point):
                break
            try:
                if config.compaction_lag_ms:
                    appended_ms = last_append_ms(
                        self._times.last_ms(closed, number, config, now_ms),
                        segment.max_timestamp_ms,
                        config,
                        now_ms,
                    )
                    if appended_ms > now_ms - config.compaction_lag_ms:
                        break
                is_overdue = is_overdue or self._is_overdue(segment, now_ms)
            except (CorruptSegmentError, OSError) as error:
                try:
                    self._explain(segment, segment.base_offset, generation, error)
                except (OffsetOutOfRangeError, _SegmentReplacedError):
                    return None  # removed meanwhile: another time
            segments.append(segment)
        return plan_compaction(
            segments,
            self.compacted,
            config,
            now_ms=now_ms,
            all_in_sync=all_in_sync,
            generation=generation,
            is_overdue=is_overdue,
        )

    def _is_overdue(self, segment: Segment, now_ms: int) -> bool:
        """True if a record of a closed segment has been uncompacted for max.compaction.lag.ms.
        Raises CorruptSegmentError, OSError."""
        lag_ms = self.config.compaction_lag_ms_max
        if (
            lag_ms is None
            or not segment.size
            or segment.tail.next_offset <= self.compacted.end_offset
        ):
            return False
        return self._times.first_ms(segment, self.config, now_ms) <= now_ms - lag_ms

    def compaction(self, plan: CompactionPlan, now_ms: int, keys_max: int) -> Compaction:
        """The compaction of a plan. Nothing is done yet."""
        return Compaction(
            plan,
            self.config,
            self._parts.files,
            self.path,
            now_ms=now_ms,
            keys_max=keys_max,
            start_offset=lambda: self.start_offset,
        )

    def compact_some(self, compaction: Compaction) -> Replacement | None:
        """See ``Log.compact_some``."""
        self.check()
        try:
            return compaction.step()
        except (CorruptSegmentError, OSError) as error:
            segment = compaction.segment
            try:
                self._explain(segment, segment.base_offset, compaction.generation, error)
            except (OffsetOutOfRangeError, _SegmentReplacedError):
                raise LogChangedError("records were deleted during the compaction") from None

    def replace_segments(self, done: Replacement) -> bool:
        """See ``Log.replace_segments``."""
        self.check()
        files, place = self._parts.files, done.segment.store.path
        try:
            if done.segment.name.is_compacted:
                self._parts.require_format(COMPACTED_FORMAT)
            self._parts.offsets.save()  # recovery must not begin within a joined batch
            if done.generation == self.generation:
                self._parts.trash.take(self.segments.replace(done, self._lock))
                return True
        except ValueError:
            pass
        except OSError as error:
            self._check_gone()
            if files.exists(place):  # it counts, although it may be gone after a loss of power
                raise self._parts.health.fail("naming a compacted segment", error) from error
            raise self._refused("putting a compacted segment in place", error) from error
        finally:
            with suppress(OSError):  # the next start removes it
                if files.exists(done.temporary_path):
                    files.remove(done.temporary_path)
        return False

    def note_compacted(self, compaction: Compaction) -> None:
        """See ``Log.note_compacted``."""
        self.check()
        if compaction.generation != self.generation:
            raise LogChangedError("the log was cut during the compaction")
        mark = compaction.mark
        try:
            write_compacted(self._parts.files, self.path, mark)
        except OSError as error:
            self._check_gone()
            raise self._refused("noting a compaction", error) from error
        self.compacted = mark
        with self._lock:
            self._producers.forget_below(mark.end_offset, self.config.producer_expiry_ms)

    def _forget_compacted(self, offset: int) -> None:
        """Other records may follow at an offset, so they do not count as compacted. Raises
        OSError."""
        if offset < self.compacted.end_offset:
            remove_compacted(self._parts.files, self.path)
            self.compacted = NOT_COMPACTED

    # -- removing the newest records ---------------------------------------------------------------
    def truncate_to(self, offset: int) -> int:
        """See ``Log.truncate_to``."""
        if offset < self.written_end_offset:
            self._truncate(offset)
        try:
            self._parts.offsets.save()  # if no record is left, the start has changed too
        except OSError as error:
            raise self._refused("writing the log's start", error) from error
        end = self.written_end_offset
        history = self.epochs.copy()
        if history.truncate_end(end):  # also if no record was removed (KAFKA-10706)
            self._save_epochs(history)
        return end

    def _truncate(self, offset: int) -> None:
        self._lower_recovery_point(offset)
        try:
            with self._cutting():
                if offset >= self.start_offset:
                    self.segments.truncate(offset, self.config.index_interval_bytes)
                if min(offset, self.segments.active.tail.next_offset) < self.start_offset:
                    # No record is left that the leader has too: start again there (KAFKA-9491).
                    self.start_offset = min(offset, self.start_offset)
                    self.segments.restart(self.start_offset)
                end = self.segments.active.tail.next_offset
                self._reset_end(end, self._replay_producers(end))
        except CorruptSegmentError as error:
            raise self._damaged(self.segments.active, offset, str(error)) from error
        except OSError as error:
            self._check_gone()
            # The cut may be half done; only recovery at the next start can tell.
            raise self._parts.health.fail("truncating a log", error) from error
        self.update_checkpoint()

    def restart(self, offset: int, producers: ProducerTable) -> int:
        """See ``Log.restart``.

        The new start is saved first, then the records are removed, then the epochs. So recovery can
        continue after a crash at any step, and the log never ends below its old end. While the old
        epochs exist, a leader that has deleted them requests the restart again.
        """
        if offset < self.written_end_offset != self.start_offset:
            raise OffsetOutOfRangeError(offset, self.start_offset, self.written_end_offset)
        self._lower_recovery_point(min(offset, self.start_offset))
        if offset > self.start_offset:
            self._save_start(offset)
        try:
            self._snapshots.drop_above(-1)
            with self._cutting():
                self.segments.remove_all()
                self.start_offset = self.recovery_point = offset
                self.update_checkpoint()
                self._parts.offsets.save()
                self.segments.restart(offset)
                self._reset_end(offset, producers)
                self.synced_end_offset = offset
                self.epochs = EpochHistory()  # even if the disk is too full to save it
            if len(producers):
                self._snapshots.write(offset, producers)
            self._save_epochs(self.epochs)
        except OSError as error:
            self._check_gone()
            # The restart may be half done; only recovery at the next start can tell.
            raise self._parts.health.fail("restarting a log", error) from error
        return offset

    @contextmanager
    def _cutting(self) -> Iterator[None]:
        """Files change inside this context: readers must not report what they find as damage."""
        with self._lock:
            self._being_cut = True
            try:
                yield
            finally:
                self._being_cut = False

    def _lower_recovery_point(self, offset: int) -> None:
        """Lower the recovery point durably before records are removed (invariant 15). On a full
        disk no log file is changed, and the caller can try again."""
        try:
            if offset < self.recovery_point:  # recovery must start at a batch boundary
                self.recovery_point = self.segments.boundary_below(offset)
            self.update_checkpoint()
            self._parts.offsets.save()
            self._snapshots.drop_above(offset)
            self._forget_compacted(offset)
        except OSError as error:
            raise self._refused("lowering the recovery point", error) from error

    def _reset_end(self, end_offset: int, producers: ProducerTable) -> None:
        self.generation += 1
        self._times.forget()
        self.written_end_offset = end_offset
        self.synced_end_offset = min(self.synced_end_offset, end_offset)
        self._producers = producers

    def _replay_producers(self, end_offset: int) -> ProducerTable:
        """The producers as of an offset, from the newest snapshot and the batch headers after it.
        Includes records below the start offset that are still in the files (invariant 21). Raises
        CorruptSegmentError, OSError."""
        found = self._snapshots.newest(end_offset)
        first = self.segments.all[0].base_offset
        start, table = found if found is not None else (first, ProducerTable())
        for segment in self.segments.all:
            if segment.tail.next_offset <= start:
                continue
            position = segment.position_of(max(start, segment.base_offset)) if segment.size else 0
            with segment.store.reading() as file:
                for placed in walk_headers(file, position, segment.size):
                    if start <= placed.header.base_offset < end_offset:
                        table.apply(placed.header)
        return table


class _SegmentReplacedError(Exception):
    """Compaction replaced a segment during a read: read again."""


def _find_in_batch(
    file: File, placed: PlacedBatch, timestamp_ms: int, start_offset: int
) -> FoundOffset | None:
    """The first record of the batch with this timestamp or a later one. Raises CorruptSegmentError."""
    header = placed.header
    batch = file.read(placed.end - header.size, header.size)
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
