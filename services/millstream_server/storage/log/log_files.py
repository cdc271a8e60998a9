"""The on-disk state of one log, which the classes that write, read and shorten it share.

Crash safety depends on the order of the file system steps in this package.
``test_step_order.py`` checks that order.
"""

from collections.abc import Callable
from random import Random
from threading import Lock

from msgspec import Struct

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.checkpoints.compaction_checkpoint import (
    NOT_COMPACTED,
    CompactionCheckpoint,
)
from millstream_server.storage.checkpoints.epoch_checkpoint import EpochCheckpoint
from millstream_server.storage.checkpoints.eviction_checkpoint import write_evicted
from millstream_server.storage.checkpoints.folder_checkpoints import TIERED_FORMAT
from millstream_server.storage.checkpoints.offset_checkpoint import (
    CheckpointedOffsets,
    OffsetCheckpoint,
)
from millstream_server.storage.checkpoints.producer_snapshot import ProducerSnapshots
from millstream_server.storage.log.filled_spans import FilledSpans
from millstream_server.storage.log.new_folders import NewFolders
from millstream_server.storage.log.recent import RecentBatches
from millstream_server.storage.log.segments import SegmentList
from millstream_server.storage.log.trash import Trash
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.epochs import EpochHistory
from millstream_server.storage.model.errors import (
    DirectoryOfflineError,
    LogDamagedError,
    LogGoneError,
    StaleEpochError,
    StorageError,
)
from millstream_server.storage.model.evicted import EvictedPart, EvictedTimes
from millstream_server.storage.model.health import DirectoryHealth
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.producers import ProducerTable
from millstream_server.storage.model.snapshot import ProducerSnapshot
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.segment import Segment


class DirectoryParts(Struct, frozen=True):
    """The objects that all logs of one directory share."""

    files: OpenFiles
    health: DirectoryHealth
    offsets: OffsetCheckpoint
    epochs: EpochCheckpoint
    new_folders: NewFolders
    trash: Trash
    recent: RecentBatches
    filled: FilledSpans
    # The logs that retention should check soon.
    retention_due: set[LogKey]
    recovery_point_bytes: int
    # Called with a format version before a log stores data in that format. Raises StorageError.
    require_format: Callable[[int], None]
    # Generates the ids of sealed segments.
    random: Random
    # Returns the time, with the jumps of the cluster's clock.
    timeline: Callable[[], Timeline]


class LogState(Struct, frozen=True):
    """The state of a log as recovery found it on disk."""

    segments: SegmentList
    start_offset: int
    end_offset: int
    recovery_point: int
    epochs: EpochHistory
    snapshot: ProducerSnapshot
    corruption: LogDamagedError | None = None
    compacted: CompactionCheckpoint = NOT_COMPACTED
    evicted_end: int = 0
    evicted_newest_ms: int | None = None
    evicted_times: EvictedTimes | None = None


class LogFiles:
    """One log's segments, offsets, checkpoint entries and failure state.

    ``LogWriter`` advances the end offsets and the recovery point, and ``LogRetention`` advances the
    log start offset. ``LogTruncation`` resets these offsets and increments the generation. All
    three run on the writer thread, one at a time, except that the event loop also appends in
    page-cache mode. Any thread may read the offsets and the segment list.

    recovery_point ≤ synced_end_offset ≤ written_end_offset.
    """

    def __init__(
        self, key: LogKey, path: str, config: LogConfig, state: LogState, parts: DirectoryParts
    ) -> None:
        self.key = key
        self.path = path
        self.config = config
        self.directory = parts
        self.segments = state.segments
        # The log start offset: the partition's first readable offset. Clients see it, retention
        # advances it, and followers replicate it. Leader epochs are kept from here.
        self.start_offset = state.start_offset
        # The retained records below this offset are only in the archive.
        self.evicted_end = state.evicted_end
        # An upper bound for their timestamps, or None if it is unknown.
        self.evicted_newest_ms = state.evicted_newest_ms
        self.evicted_times = state.evicted_times
        # The end offset of the records in the segment files. Followers can read up to here.
        self.written_end_offset = state.end_offset
        # The end offset of the records that are known to be synced to disk.
        self.synced_end_offset = state.end_offset
        # The checkpointed synced end offset. After a crash, recovery scans the log from here.
        self.recovery_point = state.recovery_point
        self.epochs = state.epochs
        # The producer state as of ``written_end_offset``. Use it only while holding ``lock``.
        self.written_producers = state.snapshot.producers
        # The aborted transactions as of ``written_end_offset``. Any thread may read them.
        self.aborted = state.snapshot.aborted
        self.snapshots = ProducerSnapshots(parts.files, path)
        # Every truncation increments this.
        self.generation = 0
        # The generation that the last removal of a tail has ended, and the offset that it left as
        # the log end offset. A restart of the log does not count.
        self.last_tail_truncation = (-1, 0)
        # True while a truncation is changing the files.
        self.is_truncating = False
        # True while the folder is being renamed. Errors during that time are not disk failures.
        self.is_moving = False
        # Held while records are written or the segment list changes, because in page-cache mode the
        # event loop appends while the writer thread works.
        self.lock = Lock()
        # The format version that the directory needs for the staged batches, or 0 if any will do.
        self.staged_format = 0
        # The error that took the log or its directory offline, or None.
        self.failure: StorageError | None = state.corruption
        self._gone = LogGoneError(f"the log of partition {key.partition} was deleted or closed")
        parts.health.watch(self)

    @property
    def local_start_offset(self) -> int:
        """The first readable offset in the segments on this disk (KIP-405's local log start
        offset). Use it to read, measure or truncate these files."""
        return max(self.start_offset, self.evicted_end, self.segments.all[0].base_offset)

    @property
    def has_evicted(self) -> bool:
        """True if the first records of the log are only in the archive."""
        return self.start_offset < self.evicted_end

    def has_kept(self, end_offset: int, generation: int) -> bool:
        """Return True if the records below an offset have certainly not been truncated since a
        generation. Only the last truncation is remembered."""
        if self.generation == generation:
            return True
        ended_generation, kept_offset = self.last_tail_truncation
        return generation == ended_generation == self.generation - 1 and end_offset <= kept_offset

    def written_state(self) -> tuple[int, ProducerTable]:
        """Return the written end offset and a copy of the producer state as of that offset."""
        with self.lock:
            return self.written_end_offset, self.written_producers.copy()

    def written_snapshot(self) -> tuple[int, ProducerSnapshot]:
        """Like ``written_state``, but include the aborted transactions."""
        with self.lock:
            snapshot = ProducerSnapshot(self.written_producers.copy(), self.aborted.part())
            return self.written_end_offset, snapshot

    # -- failures --------------------------------------------------------------------------------
    def check(self) -> None:
        """Raise the log's failure if it is offline."""
        if self.failure is not None:
            raise self.failure

    def check_not_gone(self) -> None:
        """Raise LogGoneError if the log was closed or its folder is being renamed."""
        if self.is_moving or self.failure is self._gone:
            raise self._gone

    def fail(self, error: StorageError) -> None:
        """Take the log offline. If it is already offline, the first error is kept."""
        self.failure = self.failure or error

    def fail_as_corrupt(
        self, segment: Segment, offset: int, text: str, path: str = ""
    ) -> LogDamagedError:
        """Take the log offline because synced data is corrupt, and return the error to raise. No
        file is changed (invariant 34). ``path`` defaults to the segment's file of batches."""
        path = path or segment.store.path
        error = LogDamagedError(f"{path} is corrupt: {text}", offset=offset, path=path)
        self.fail(error)
        return error

    def fail_directory(self, action: str, error: OSError) -> DirectoryOfflineError:
        """Take the directory offline after a step that may be half done, and return the error to
        raise. Raises LogGoneError instead if the log was closed or moved during the step."""
        self.check_not_gone()
        return self.directory.health.fail(action, error)

    def error_for(self, action: str, error: OSError) -> StorageError:
        """Return the error for a failed step that changed nothing. Raises DirectoryOfflineError for
        an I/O error, and LogGoneError if the log was closed or moved during the step."""
        self.check_not_gone()
        failure = self.directory.health.error_for(action, error)
        if isinstance(failure, DirectoryOfflineError):
            raise failure
        return failure

    def roll(self) -> None:
        """Roll the active segment. The caller holds the lock. Raises StorageError."""
        if self.segments.is_new:
            # A new log has no checkpoint. If a power failure kept only the name of its second
            # segment, recovery would take the first segment's records for deleted records.
            self._sync_names()
        try:
            self.segments.roll()
        except OSError as error:
            raise self.error_for("rolling a segment", error) from error

    def roll_if(self, is_due: Callable[[], bool]) -> bool:
        """Take the lock, and roll if that is due. Returns True if it has rolled. ``is_due`` may
        first be called without the lock. Raises StorageError."""
        if self.segments.is_new and is_due():
            self._sync_names()  # An append on the event loop would wait for a sync under the lock.
        with self.lock:
            if has_rolled := is_due():
                self.roll()
        return has_rolled

    def _sync_names(self) -> None:
        try:
            self.segments.sync_names()
            self.directory.new_folders.sync()
        except OSError as error:
            raise self.fail_directory("syncing a log's folder", error) from error

    def retire(self) -> None:
        """Close the files. Every later operation fails with LogGoneError."""
        self.failure = self._gone
        for segment in self.segments.all:
            segment.store.retire()

    # -- checkpoints -----------------------------------------------------------------------------
    def epochs_with(self, epoch: int) -> EpochHistory:
        """Return a copy of the epoch history with a new epoch at the written end offset, for
        ``LogDirectory.begin_epochs``. Raises StaleEpochError if a later epoch is known."""
        history = self.epochs.copy()
        try:
            history.assign(epoch, self.written_end_offset)
        except ValueError as error:
            raise StaleEpochError(str(error)) from None
        return history

    def save_epochs(self, history: EpochHistory) -> None:
        """Replace the epoch history durably. Raises DiskFullError or DirectoryOfflineError, in
        which case the history is unchanged."""
        try:
            self.directory.epochs.save({self.key.folder_name: history})
        except OSError as error:
            raise self.directory.health.error_for("writing the epoch history", error) from error
        self.epochs = history

    def update_checkpoint(self) -> None:
        """Put the recovery point and the start offsets into the directory's offset checkpoint,
        which is saved later."""
        offsets = CheckpointedOffsets(self.recovery_point, self.start_offset, self.evicted_end)
        self.directory.offsets.put(self.key.folder_name, offsets)

    def save_start_offset(self, offset: int) -> None:
        """Raise the log start offset durably. Raises DiskFullError and DirectoryOfflineError."""
        self.save_starts(offset, self.evicted_end)
        # Publish the offset only once it is durable, because followers replicate and persist it.
        self.start_offset = offset

    def save_evicted(self, part: EvictedPart) -> None:
        """Raise the local log start offset durably. The leader epochs and the producer snapshot for
        that offset must be durable already. Raises DiskFullError and DirectoryOfflineError."""
        self.directory.require_format(TIERED_FORMAT)
        try:
            write_evicted(self.directory.files, self.path, part)
        except OSError as error:
            raise self.error_for("writing the eviction checkpoint", error) from error
        self.save_starts(part.start_offset, part.end_offset)
        # These must cover every offset that readers see next.
        self.evicted_newest_ms = part.newest_ms
        self.evicted_times = part.times
        self.evicted_end, self.start_offset = part.end_offset, part.start_offset

    def save_starts(self, start_offset: int, evicted_end: int) -> None:
        """Save both start offsets without publishing them. Raises StorageError."""
        # Make the files durable first. After a crash, a log with a start offset but without a
        # segment file would look complete.
        self._sync_names()
        offsets = CheckpointedOffsets(self.recovery_point, start_offset, evicted_end)
        self.directory.offsets.put(self.key.folder_name, offsets)
        try:
            self.directory.offsets.save()
        except OSError as error:
            self.update_checkpoint()
            raise self.error_for("writing the log start offset", error) from error
