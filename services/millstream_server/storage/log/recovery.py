"""Recovers a log after a clean or unclean shutdown (invariant 34).

After an unclean shutdown, recovery syncs the log's folder and the segments that extend beyond the
recovery point. It drops their cached pages, so that the scan reads what is really on disk. It then
verifies every batch after the recovery point. The first invalid batch, at offset E, is one of two
cases:

- **Corruption**: E is below the recovery point, or a later header with a correct ``header_crc``
  shows that this replica had synced beyond E. The log goes offline, and no file is changed.
- **Torn tail**: in every other case. The tail contains no synced bytes, so it is truncated.

A sealed segment is synced before it gets its name, so it never has a torn tail. Recovery checks
that its Parquet file exists, but does not read it.

Nothing below the recovery point is scanned, so the cost is proportional to the bytes above it.

A log that is marked as corrupt stays offline. A log that is marked as truncated lost its tail in an
earlier recovery that was not reported to the controller (see ``recovery_marker.py``).

A corrupt log is truncated at the corruption only when an operator requests it. Recovery then
verifies the whole log, including its Parquet files, so a log whose files were restored loses
nothing. The truncated files are kept in a ``DamagedFolder``. Corrupt records that are archived are
evicted instead, so the log never ends below its archive.

A new log start offset becomes durable immediately, so a crash can leave a log that ends below it.
Recovery then starts an empty log at that offset (KAFKA-9491).
"""

import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from msgspec import Struct

from millstream_server.runtime.system.checkpoint import CorruptCheckpointError, read_checkpoint
from millstream_server.runtime.system.interfaces import File
from millstream_server.storage.checkpoints.compaction_checkpoint import (
    COMPACTED_FILE,
    NOT_COMPACTED,
    CompactionCheckpoint,
    in_place_of_corrupt,
    read_compacted,
    reset_compacted,
)
from millstream_server.storage.checkpoints.eviction_checkpoint import (
    EVICTED_FILE,
    read_evicted,
    write_evicted,
)
from millstream_server.storage.checkpoints.offset_checkpoint import CheckpointedOffsets
from millstream_server.storage.checkpoints.producer_snapshot import ProducerSnapshots
from millstream_server.storage.checkpoints.recovery_marker import (
    MARKER_FILE,
    read_marker,
    remove_marker,
)
from millstream_server.storage.log.damaged_folder import DamagedFolder
from millstream_server.storage.log.log_files import LogState
from millstream_server.storage.log.segment_listing import SegmentListing
from millstream_server.storage.log.segment_split import complete_split
from millstream_server.storage.log.segments import SegmentList
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.epochs import EpochHistory
from millstream_server.storage.model.errors import LogDamagedError
from millstream_server.storage.model.evicted import EvictedPart
from millstream_server.storage.model.health import is_temporary
from millstream_server.storage.model.snapshot import ProducerSnapshot
from millstream_server.storage.segment.names import SegmentName, in_use
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import (
    CorruptSegmentError,
    PlacedBatch,
    find_headers,
    scan_batches,
    walk_headers,
)
from millstream_server.storage.segment.sealed_segment import SealedSegment
from millstream_server.storage.segment.segment import Segment, SegmentTail

_REPORT_BYTES = 8 * 1024 * 1024
# Older versions stored a log's leader epochs in this file in the log's folder.
_OLD_EPOCHS_FILE = "leader-epochs"


class RecoveredLog(Struct, frozen=True):
    """The result of a recovery."""

    state: LogState
    # The number of segment bytes that were read and verified.
    scanned_bytes: int = 0
    # The size of the torn tail that was truncated.
    truncated_bytes: int = 0
    # True if the tail was truncated, now or in an earlier recovery that was not reported to the
    # controller.
    lost_tail: bool = False
    # The path of an older version's epoch checkpoint. Remove it once its content is saved
    # elsewhere.
    old_epochs_path: str | None = None
    # The folder with the files that a requested truncation removed, if there are any.
    damaged_folder: str = ""


class LogRecovery:
    """Recovers one log. An instance is used only once. An OSError from ``run`` is fatal."""

    def __init__(
        self,
        files: OpenFiles,
        folder: str,
        config: LogConfig,
        offsets: CheckpointedOffsets | None,
        epochs: EpochHistory | None,
        *,
        clean: bool,
        truncate_corrupt: bool = False,
        archived_end: int = 0,
        report: Callable[[int], None] = lambda _: None,
        before_truncate: Callable[[], None] = lambda: None,
    ) -> None:
        """Prepare the recovery.

        ``offsets`` and ``epochs`` are None if the log is new or its checkpoints were lost.
        ``report`` is called with the number of newly scanned bytes. ``before_truncate`` is called
        before a torn tail is truncated. ``truncate_corrupt`` means that an operator has requested
        truncation at the first corrupt batch from ``archived_end`` on.
        """
        self._files = files
        self._folder = folder
        self._config = config
        self._offsets = offsets
        self._clean = clean and offsets is not None
        self._truncate_corrupt = truncate_corrupt
        self._archived_end = archived_end
        self._damaged = DamagedFolder(files, folder)
        self._listing = SegmentListing(files, folder, ())
        self._report = report
        self._before_truncate = before_truncate
        self._snapshots = ProducerSnapshots(files, folder)
        self._segments: list[Segment] = []
        self._start_offset = offsets.start_offset if offsets else 0
        self._evicted_end = offsets.evicted_end if offsets else 0
        self._evicted: EvictedPart | None = None
        self._recovery_point = offsets.recovery_point if offsets else 0
        self._replayed = ProducerSnapshot()
        self._known_epochs = epochs
        self._old_epochs_path: str | None = None
        self._epochs = EpochHistory()
        self._end_offset = 0
        self._scanned_bytes = self._unreported_bytes = self._truncated_bytes = 0
        self._lost_tail = False
        # None if the checkpoint is corrupt.
        self._compacted: CompactionCheckpoint | None = NOT_COMPACTED

    @property
    def _local_start(self) -> int:
        return max(self._start_offset, self._evicted_end)

    @property
    def _has_evicted(self) -> bool:
        return self._start_offset < self._evicted_end

    def run(self) -> RecoveredLog:
        """Recover the log. It is ready for appends unless the result reports corruption."""
        corruption: LogDamagedError | None = None
        try:
            self._load()
        except CorruptSegmentError as error:
            path = self._segments[0].store.path if self._segments else self._folder
            corruption = self._corruption_error(path, str(error), self._end_offset)
        except _CorruptionFoundError as error:
            corruption = error.corruption
        self._report(self._unreported_bytes)
        recovery_point = self._recovery_point
        if corruption is None:
            self._finish()
            if self._write_checkpoints():
                recovery_point = self._end_offset
            if self._truncate_corrupt:
                remove_marker(self._files, self._folder)
        else:
            for segment in self._segments:
                segment.store.retire()
            self._segments = self._segments or [Segment(self._files, self._folder, SegmentName(0))]
        evicted = self._evicted
        if evicted and evicted.end_offset < self._evicted_end:
            evicted = None
        state = LogState(
            SegmentList(self._files, self._folder, self._segments),
            self._start_offset,
            self._end_offset,
            recovery_point,
            self._epochs,
            self._replayed,
            corruption,
            self._compacted or in_place_of_corrupt(self._end_offset, self._epochs.latest or 0),
            self._evicted_end,
            evicted.newest_ms if evicted else None,
            evicted.times if evicted else None,
        )
        return RecoveredLog(
            state,
            self._scanned_bytes,
            self._truncated_bytes,
            self._lost_tail,
            self._old_epochs_path,
            self._damaged.path,
        )

    # -- loading the files ------------------------------------------------------------------------
    def _load(self) -> None:
        names = self._files.list_directory(self._folder)
        self._listing = SegmentListing(self._files, self._folder, names)
        segments = self._without_replaced(self._listing.names())
        self._end_offset = self._recovery_point
        if _OLD_EPOCHS_FILE in names:
            self._old_epochs_path = f"{self._folder}/{_OLD_EPOCHS_FILE}"
        if COMPACTED_FILE in names:
            self._compacted = read_compacted(self._files, self._folder)
        if EVICTED_FILE in names:
            self._load_evicted(segments)
        marker = read_marker(self._files, self._folder) if MARKER_FILE in names else None
        self._lost_tail = marker is not None
        if marker is not None and marker.corruption is not None and not self._truncate_corrupt:
            self._end_offset = max(marker.corruption.offset, self._local_start)
            raise _CorruptionFoundError(marker.corruption)
        if (
            self._truncate_corrupt
            and max(self._archived_end, self._evicted_end) > self._start_offset
        ):
            segments = self._evict_damage(self._remove_deleted(segments))
        if not segments:
            if self._recovery_point > self._local_start and not self._truncate_corrupt:
                raise self._corruption_found(self._folder, "all segment files are missing")
            self._load_epochs(0)
            self._begin_new(self._local_start)
            return
        segments = self._remove_deleted(segments)
        bases = [name.base_offset for name in segments]
        if len(bases) > 1 and (bases[0] < self._start_offset or self._offsets is None):
            complete_split(self._files, self._folder, segments[0], bases[1])
        self._segments = [self._listing.segment(name) for name in segments]
        if self._offsets is None or self._truncate_corrupt:
            if not self._has_evicted:
                self._start_offset = max(self._start_offset, bases[0])
            self._recovery_point = self._end_offset = bases[0]
        if bases[0] > self._local_start:
            path = self._segments[0].store.path
            raise self._corruption_found(path, f"segments below offset {bases[0]} are missing")
        self._recovery_point = max(self._recovery_point, bases[0])
        first = max(i for i, base in enumerate(bases) if base <= self._recovery_point)
        for number, segment in enumerate(self._segments[:first]):
            segment.store.measure()
            segment.tail = SegmentTail(bases[number + 1], segment.store.size)
        self._check_sealed_files()
        if not (self._clean and self._resume_clean(first)):
            self._clean = False
            self._sync_and_drop_cache(first)
            self._resume(first)
            self._scan(first)
            if self._end_offset < self._local_start:
                self._restart_empty()

    def _load_evicted(self, names: list[SegmentName]) -> None:
        """Read the eviction checkpoint, and restore the start offsets if they were lost."""
        self._evicted = read_evicted(self._files, self._folder)
        if self._offsets is None and self._evicted is not None and names:
            self._evicted_end = names[0].base_offset
            # The epoch history begins at the log start offset, which may have advanced since.
            entries = self._known_epochs.entries if self._known_epochs else ()
            start = max(self._evicted.start_offset, entries[0].start_offset if entries else 0)
            self._start_offset = min(start, self._evicted_end)

    def _evict_damage(self, names: list[SegmentName]) -> list[SegmentName]:
        """Set aside the segments up to the last corrupt record that is archived, and return the
        others. They are set aside too if a gap separates them from the archive."""
        segments = [self._listing.segment(name) for name in names]
        start = _start_after_archived_corruption(segments, self._local_start, self._archived_end)
        kept = names
        if start > self._local_start:
            _, newest = self._snapshots.replay_start(sys.maxsize, start)
            self._snapshots.write(start, newest.before(start), first=start)
            history = self._known_epochs or EpochHistory()
            self._evicted = EvictedPart.of(history, self._start_offset, start, None)
            write_evicted(self._files, self._folder, self._evicted)
            self._evicted_end = start
            kept = [name for name in names if name.base_offset >= start]
        if kept and kept[0].base_offset > start:
            kept = []
        for segment in segments:
            segment.store.retire()
        removed = segments[: len(names) - len(kept)]
        self._damaged.move(path for segment in removed for path in segment.paths)
        self._files.sync_directory(self._folder)
        return kept

    def _check_sealed_files(self) -> None:
        missing = min(self._listing.missing(self._segments), default=None)
        if missing is not None and not self._truncate_corrupt:
            offset = max(missing.offset, self._start_offset)
            raise self._corruption_found(missing.path, missing.text, offset)

    def _without_replaced(self, names: list[SegmentName]) -> list[SegmentName]:
        """Delete the segments that a rewritten segment has replaced, and return the others. A crash
        either came before they were renamed for deletion, or lost the renames. Their Parquet files
        are removed as orphans, once the log is known to be intact."""
        current, replaced = in_use(names)
        if replaced:
            # The replacement must be durable before the old segments are deleted.
            self._files.sync_directory(self._folder)
        for name in replaced:
            Segment(self._files, self._folder, name).remove()
        return current

    def _remove_deleted(self, names: list[SegmentName]) -> list[SegmentName]:
        """Delete the segments below the local log start offset, and return the others. They were
        renamed for deletion, but a crash lost the renames."""
        while len(names) > 1 and names[1].base_offset <= self._local_start:
            Segment(self._files, self._folder, names[0]).remove()
            names = names[1:]
        return names

    def _begin_new(self, offset: int) -> None:
        if self._has_evicted:
            _, self._replayed = self._snapshots.replay_start(offset, offset)
        else:  # The existing producer state may come from records that were deleted from this log.
            self._snapshots.drop_above(-1)
            self._replayed = ProducerSnapshot()
        segment = Segment(self._files, self._folder, SegmentName(offset))
        segment.create()
        self._files.sync_directory(self._folder)
        self._segments = [segment]
        self._end_offset = offset
        self._epochs.truncate_start(self._start_offset)

    def _restart_empty(self) -> None:
        """Delete all records and begin an empty log at the local log start offset.

        The remaining records all end below that offset, because it became durable
        before the records around it did. Deleted records must not reappear (KAFKA-9491).
        """
        if not self._truncate_corrupt:
            self._before_truncate()
            self._lost_tail = True
        self._truncated_bytes += sum(segment.store.size for segment in self._segments)
        SegmentList(self._files, self._folder, self._segments).remove_all()
        self._begin_new(self._local_start)

    def _sync_and_drop_cache(self, first: int) -> None:
        for segment in self._segments[first:]:
            segment.store.open_for_writing()
            with segment.store.writable() as file:
                file.sync()
                file.drop_cache()
        self._files.sync_directory(self._folder)

    # -- below the recovery point: trusted, not scanned --------------------------------------------
    def _resume_clean(self, first: int) -> bool:
        """Open a log after a clean shutdown. Returns False if its files do not match the
        checkpoint."""
        if first != len(self._segments) - 1:
            return False
        active = self._segments[first]
        active.store.open_for_writing()
        try:
            self._resume(first)
        except CorruptSegmentError, _CorruptionFoundError:
            return False
        return active.tail == SegmentTail(self._recovery_point, active.store.size)

    def _resume(self, first: int) -> None:
        """Open the segment that contains the recovery point, and load the producer state and leader
        epochs as of that offset. An invalid batch below the recovery point is corruption."""
        segment = self._segments[first]
        size, point = segment.store.size, self._recovery_point
        try:
            with segment.store.writable() as file:
                segment.resume_indexes(file, point, size, self._config.index_interval_bytes)
        except CorruptSegmentError as error:
            raise self._corruption_found(segment.store.path, str(error)) from None
        if segment.tail.next_offset != point:
            text = f"the log ends at {segment.tail.next_offset}, below its recovery point {point}"
            raise self._corruption_found(segment.store.path, text, segment.tail.next_offset)
        self._end_offset = point
        self._load_producers(first)
        self._load_epochs(first)

    def _load_producers(self, first: int) -> None:
        # Deleted records that are still in the files also count for duplicate detection (invariant
        # 21).
        first_base = self._segments[0].base_offset
        start, self._replayed = self._snapshots.replay_start(self._recovery_point, first_base)
        for placed in self._headers(first, start):
            self._replayed.apply(placed.header)

    def _load_epochs(self, first: int) -> None:
        known, old = self._known_epochs, self._read_old_epochs()
        if old is not None and (known is None or (old.latest or 0) > (known.latest or 0)):
            known = old  # An older version of Millstream ran last.
        if known is not None:
            self._epochs = known
            return
        # Rebuild the epoch history from the batch headers (invariant 15).
        self._epochs = EpochHistory()
        if self._has_evicted and self._evicted is not None:
            self._epochs = EpochHistory(self._evicted.epochs)
            self._epochs.truncate_start(self._start_offset)
        for placed in self._headers(first, self._start_offset):
            self._note_epoch(placed)

    def _read_old_epochs(self) -> EpochHistory | None:
        if self._old_epochs_path is None:
            return None
        try:
            payload = read_checkpoint(self._files, self._old_epochs_path)
            return None if payload is None else EpochHistory.load(payload)
        except CorruptCheckpointError, ValueError:
            return None

    def _headers(self, first: int, start: int) -> Iterator[PlacedBatch]:
        """Yield the headers of all batches from ``start`` up to the recovery point."""
        if start >= self._recovery_point:
            return
        for segment in self._segments[: first + 1]:
            if segment.tail.next_offset <= start or not segment.size:
                continue
            try:
                position = segment.position_of(max(start, segment.base_offset))
                with segment.store.reading() as file:
                    for placed in walk_headers(file, position, segment.size):
                        if placed.header.base_offset >= start:
                            yield placed
            except CorruptSegmentError as error:
                raise self._corruption_found(segment.store.path, str(error)) from None

    def _note_epoch(self, placed: PlacedBatch) -> None:
        latest = self._epochs.latest
        if latest is None or placed.header.leader_epoch > latest:
            self._epochs.assign(placed.header.leader_epoch, placed.header.base_offset)

    # -- above the recovery point: every byte is verified ------------------------------------------
    def _scan(self, first: int) -> None:
        for number in range(first, len(self._segments)):
            segment = self._segments[number]
            if number > first and segment.base_offset != self._end_offset:
                previous = self._segments[number - 1]
                self._handle_invalid_batch(
                    number - 1, previous.tail.position, "the next segment is missing"
                )
                return
            try:
                with segment.store.writable() as file:
                    if number > first:
                        interval = self._config.index_interval_bytes
                        segment.resume_indexes(file, self._end_offset, 0, interval)
                    self._scan_segment(segment, file, segment.store.size)
            except CorruptSegmentError as error:
                self._handle_invalid_batch(number, segment.tail.position, str(error))
                return

    def _scan_segment(self, segment: Segment, file: File, size: int) -> None:
        batches = scan_batches(file, segment.tail.position, size)
        if isinstance(segment, SealedSegment):
            batches = self._outline_batches(segment, batches)
        for placed in batches:
            header = placed.header
            if header.base_offset != self._end_offset:
                text = f"found offset {header.base_offset} instead of {self._end_offset}"
                raise CorruptSegmentError(placed.position, text)
            segment.note_placed(placed, self._config.index_interval_bytes)
            self._replayed.apply(header)
            self._note_epoch(placed)
            self._end_offset = header.next_offset
            self._count(placed.end - placed.position)

    def _outline_batches(
        self, segment: SealedSegment, batches: Iterator[PlacedBatch]
    ) -> Iterator[PlacedBatch]:
        """Yield the batches up to the end offset in a sealed segment's name. Any later bytes remain
        from an interrupted truncation."""
        if self._truncate_corrupt and not segment.has_intact_rows():
            raise CorruptSegmentError(0, "the Parquet file is missing or corrupt")
        while self._end_offset < segment.name.end_offset:
            if (placed := next(batches, None)) is None:
                raise CorruptSegmentError(segment.size, "unexpected end of file")
            yield placed

    def _count(self, size: int) -> None:
        self._scanned_bytes += size
        self._unreported_bytes += size
        if self._unreported_bytes >= _REPORT_BYTES:
            self._report(self._unreported_bytes)
            self._unreported_bytes = 0

    def _handle_invalid_batch(self, number: int, position: int, text: str) -> None:
        """Handle an invalid batch at the position where ``_end_offset`` should begin. Truncates a
        torn tail, and raises an error for corruption."""
        if self._truncate_corrupt:
            self._set_aside(number, position)
            self._truncate(number, position)
            return
        invalid, begin = self._segments[number], position
        if any(segment.name.is_sealed for segment in self._segments[number:]):
            raise self._corruption_found(invalid.store.path, text)
        for segment in self._segments[number:]:
            with segment.store.writable() as file:
                for found in find_headers(file, begin, segment.store.size):
                    if found.synced_end_offset > self._end_offset:
                        text += f"; a batch at byte {found.position} of {segment.store.path} "
                        text += f"was written after a sync up to offset {found.synced_end_offset}"
                        raise self._corruption_found(invalid.store.path, text, self._end_offset)
            self._count(max(0, segment.store.size - begin))
            begin = 0
        self._before_truncate()
        self._lost_tail = True
        self._truncate(number, position)

    def _set_aside(self, number: int, position: int) -> None:
        """Keep the records that ``_truncate`` is about to remove."""
        invalid, *later = self._segments[number:]
        self._damaged.move(path for segment in reversed(later) for path in segment.paths)
        if isinstance(invalid, SealedSegment) and self._end_offset < invalid.name.end_offset:
            self._damaged.copy(invalid.store.path)
            if position:
                self._damaged.copy(invalid.parquet_path)
            else:
                self._damaged.move([invalid.parquet_path])
        elif position < invalid.store.size:
            self._damaged.copy(invalid.store.path)

    def _truncate(self, number: int, position: int) -> None:
        for segment in reversed(self._segments[number + 1 :]):
            self._truncated_bytes += segment.store.size
            segment.remove()
        del self._segments[number + 1 :]
        self._files.sync_directory(self._folder)
        store = self._segments[number].store
        self._truncated_bytes += store.size - position
        store.truncate(position)

    # -- preparing for appends --------------------------------------------------------------------
    def _finish(self) -> None:
        segments = SegmentList(self._files, self._folder, self._segments)
        segments.roll_if_sealed()
        self._segments = list(segments.all)
        if self._truncate_corrupt:  # A Parquet file may have lost its outline.
            self._damaged.move(self._listing.orphan_paths(self._segments))
        self._listing.remove_orphans(self._segments)
        for segment in self._segments[:-1]:
            if isinstance(segment, SealedSegment):
                segment.measure()
            if segment.store.is_open:
                segment.finish()
                segment.store.retire()
        if self._compacted is not None and self._compacted.end_offset > self._end_offset:
            self._compacted = reset_compacted(self._files, self._folder, self._compacted)
        active = self._segments[-1]
        active.take_plain_name()
        active.store.open_for_writing()
        with suppress(OSError):  # The log works even if these two steps fail.
            active.store.release_reserve()
            active.flush_indexes()
        for segment in self._segments:
            segment.store.synced_size = segment.store.size
        # Drop the leader epochs that begin above the new log end offset.
        known = (entry for entry in self._epochs.entries if entry.start_offset <= self._end_offset)
        self._epochs = EpochHistory(known)

    def _write_checkpoints(self) -> bool:
        """Save a producer snapshot at the log end offset, so that the next start need not scan for
        the producer state. Returns False if the disk is full. The log is then still readable, and
        keeps its old recovery point."""
        try:
            self._snapshots.drop_above(self._end_offset)
            newest = self._snapshots.newest(self._end_offset)
            if newest is None and self._end_offset == self._segments[0].base_offset:
                return True  # The log is empty, so it has no producers.
            if newest is None or newest[0] != self._end_offset:
                self._snapshots.write(self._end_offset, self._replayed, first=self._local_start)
        except OSError as error:
            if not is_temporary(error):
                raise
            return False
        return True

    def _corruption_found(
        self, path: str, text: str, offset: int | None = None
    ) -> "_CorruptionFoundError":
        return _CorruptionFoundError(
            self._corruption_error(path, text, self._end_offset if offset is None else offset)
        )

    def _corruption_error(self, path: str, text: str, offset: int) -> LogDamagedError:
        self._end_offset = offset
        return LogDamagedError(
            f"{path} is corrupt: {text}; the log is offline, and its files were not changed",
            offset=offset,
            path=path,
        )


class _CorruptionFoundError(Exception):
    def __init__(self, corruption: LogDamagedError) -> None:
        super().__init__(str(corruption))
        self.corruption = corruption


def _start_after_archived_corruption(
    segments: Iterable[Segment], start_offset: int, archived_end: int
) -> int:
    """Return the lowest local start offset from which the segments are intact up to
    ``archived_end``. The log can evict the corrupt segments below it instead of truncating, because
    they are archived. This reads all bytes of the segments. Raises OSError."""
    reached = start_offset
    for segment in segments:
        if reached >= archived_end or segment.base_offset > archived_end:
            break
        if segment.base_offset > reached:
            start_offset = segment.base_offset
        reached = max(start_offset, _intact_end(segment))
    return start_offset if reached >= archived_end else archived_end


def _intact_end(segment: Segment) -> int:
    end = segment.base_offset
    if isinstance(segment, SealedSegment) and not segment.has_intact_rows():
        return end
    with suppress(CorruptSegmentError), segment.store.reading() as file:
        for placed in scan_batches(file, 0, file.size()):
            if placed.header.base_offset != end:
                break
            end = placed.header.next_offset
    return end
