"""Deletes the newest records of a log, when a follower must match its leader (invariant 15)."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from millstream_server.storage.checkpoints.eviction_checkpoint import remove_evicted
from millstream_server.storage.log.append_times import AppendTimes
from millstream_server.storage.log.log_cleaner import LogCleaner
from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.model.epochs import EpochHistory
from millstream_server.storage.model.errors import OffsetOutOfRangeError, StorageError
from millstream_server.storage.model.evicted import EvictedPart
from millstream_server.storage.model.snapshot import ProducerSnapshot
from millstream_server.storage.segment.scan import CorruptSegmentError, walk_headers


class LogTruncation:
    """Truncates or restarts one log. The methods run on the writer thread, while no append is
    in flight."""

    def __init__(self, files: LogFiles, cleaner: LogCleaner, times: AppendTimes) -> None:
        self._files = files
        self._cleaner = cleaner
        self._times = times

    def truncate_to(self, offset: int) -> int:
        """Truncate the records and the epoch history to the batch boundary at or below ``offset``.
        Returns the new log end offset."""
        files = self._files
        if files.has_evicted and offset < files.evicted_end:
            # The producer state at that offset is unknown, so the log is replicated again.
            self.truncate_to(files.evicted_end)
            return self.restart(min(offset, files.start_offset), ProducerSnapshot())
        if offset < files.written_end_offset:
            self._truncate(self._before_reopened_transactions(offset))
        try:
            files.directory.offsets.save()  # If no record is left, the start offset changed too.
        except OSError as error:
            raise files.error_for("writing the log start offset", error) from error
        end = files.written_end_offset
        history = files.epochs.copy()
        if history.truncate_end(end):  # This is needed even if no record was removed (KAFKA-10706).
            files.save_epochs(history)
        return end

    def _before_reopened_transactions(self, offset: int) -> int:
        """Lower a truncation's offset to the start of each sealed transaction whose marker it would
        remove. Sealing has applied the transaction's outcome to its records, and after an unclean
        election the new leader may end it differently."""
        files, segments = self._files, self._files.segments
        if offset <= files.local_start_offset:
            return offset
        if not any(segment.name.is_sealed for segment in segments.all):
            return offset
        _, written = files.written_state()
        try:
            remaining = self._replay_producers(offset).producers
        except CorruptSegmentError as error:
            raise files.fail_as_corrupt(segments.holding(offset), offset, str(error)) from error
        except OSError as error:
            raise files.error_for("reading a segment", error) from error
        without_marker = {state.open.start_offset for _, state in written if state.open}
        starts = {state.open.start_offset for _, state in remaining if state.open} - without_marker
        sealed = (start for start in starts if segments.holding(start).name.is_sealed)
        return max(min(sealed, default=offset), files.local_start_offset)

    def _truncate(self, offset: int) -> None:
        files, segments = self._files, self._files.segments
        self._lower_recovery_point(offset)
        try:
            with self._changing_files():
                local_start = files.local_start_offset
                if offset >= local_start:
                    segments.truncate(offset, files.config.index_interval_bytes)
                if min(offset, segments.active.tail.next_offset) < local_start:
                    # No record is left in common with the leader, so restart the log (KAFKA-9491).
                    files.start_offset = min(offset, files.start_offset)
                    segments.restart(min(offset, local_start))
                    files.evicted_end = 0
                else:
                    files.last_tail_truncation = files.generation, segments.active.tail.next_offset
                end = segments.active.tail.next_offset
                self._reset_end(end, self._replay_producers(end))
        except CorruptSegmentError as error:
            raise files.fail_as_corrupt(segments.active, offset, str(error)) from error
        except OSError as error:
            # The truncation may be half done. Only recovery at the next start can repair that.
            raise files.fail_directory("truncating a log", error) from error
        files.update_checkpoint()

    def restart(self, offset: int, snapshot: ProducerSnapshot) -> int:
        """Delete all records and restart the log at ``offset``, which is returned.

        The new log start offset is saved first, then the records are deleted, and then the leader
        epochs. Recovery can therefore continue after a crash at any step, and the log never ends
        below its old end offset. While the old epochs exist, a leader that has deleted them
        requests the restart again.
        """
        files = self._files
        if offset < files.written_end_offset != files.local_start_offset:
            raise OffsetOutOfRangeError(offset, files.local_start_offset, files.written_end_offset)
        local_start = files.local_start_offset
        self._lower_recovery_point(local_start if files.has_evicted else min(offset, local_start))
        if offset > files.start_offset:
            files.save_start_offset(offset)
        try:
            had_evicted = files.has_evicted
            if not had_evicted:  # Otherwise recovery needs a snapshot until the offsets are saved.
                files.snapshots.drop_above(-1)
            with self._changing_files():
                files.segments.remove_all()
                files.start_offset = files.recovery_point = offset
                files.evicted_end = 0
                files.update_checkpoint()
                files.directory.offsets.save()
                if had_evicted:
                    files.snapshots.drop_above(-1)
                    remove_evicted(files.directory.files, files.path)
                files.segments.restart(offset)
                self._reset_end(offset, snapshot)
                files.synced_end_offset = offset
                files.epochs = EpochHistory()  # This applies even if saving it fails below.
            if not snapshot.is_empty:
                files.snapshots.write(offset, snapshot)
            files.save_epochs(files.epochs)
        except OSError as error:
            # The restart may be half done. Only recovery at the next start can repair that.
            raise files.fail_directory("restarting a log", error) from error
        return offset

    def skip_evicted(self, part: EvictedPart, snapshot: ProducerSnapshot) -> int:
        """Remove all segments and continue the log at the end of ``part``, which is returned.

        The offset checkpoint commits the change, and recovery completes it after a crash. The log
        start offset never passes that of the leader, or this replica would delete archived records
        if it became the leader.
        """
        files, offset = self._files, part.end_offset
        if offset <= files.written_end_offset:
            raise OffsetOutOfRangeError(offset, files.local_start_offset, files.written_end_offset)
        self._lower_recovery_point(files.local_start_offset)
        self._save_skipped(part, snapshot)
        try:
            with self._changing_files():
                files.segments.restart(offset)
                self._reset_end(offset, snapshot)
                files.synced_end_offset = files.recovery_point = offset
        except OSError as error:
            raise files.fail_directory("restarting a log", error) from error
        files.update_checkpoint()
        return offset

    def _save_skipped(self, part: EvictedPart, snapshot: ProducerSnapshot) -> None:
        """The leader's epochs also describe this log, and recovery drops those beyond its end."""
        files, history = self._files, self._files.epochs
        try:
            files.snapshots.write(part.end_offset, snapshot, first=files.local_start_offset)
        except OSError as error:
            raise files.error_for("writing a producer snapshot", error) from error
        try:
            files.save_epochs(EpochHistory(part.epochs))
            files.save_evicted(part)
        except StorageError:
            files.epochs = history
            files.directory.epochs.put(files.key.folder_name, history)
            with suppress(OSError):
                files.snapshots.drop_above(files.written_end_offset)
            raise

    @contextmanager
    def _changing_files(self) -> Iterator[None]:
        """Hold the log's lock, and stop readers from reporting the changes as corruption."""
        with self._files.lock:
            self._files.is_truncating = True
            try:
                yield
            finally:
                self._files.is_truncating = False

    def _lower_recovery_point(self, offset: int) -> None:
        """Lower the recovery point durably before records are removed (invariant 15). If the disk
        is full, no segment is changed and the caller can retry."""
        files = self._files
        try:
            if offset < files.recovery_point:  # Recovery must start at a batch boundary.
                files.recovery_point = files.segments.boundary_below(offset)
            files.update_checkpoint()
            files.directory.offsets.save()
            files.snapshots.drop_above(offset)
            self._cleaner.invalidate_from(offset)
        except OSError as error:
            raise files.error_for("lowering the recovery point", error) from error

    def _reset_end(self, end_offset: int, snapshot: ProducerSnapshot) -> None:
        files = self._files
        files.generation += 1
        self._times.forget()
        files.written_end_offset = end_offset
        files.synced_end_offset = min(files.synced_end_offset, end_offset)
        files.written_producers, files.aborted = snapshot.producers, snapshot.aborted

    def _replay_producers(self, end_offset: int) -> ProducerSnapshot:
        """Rebuild the producer state as of an offset, from the latest snapshot and the batch
        headers after it.

        Records below the log start offset that are still in the files also count for duplicate
        detection (invariant 21). Raises CorruptSegmentError and OSError.
        """
        segments = self._files.segments.all
        start, snapshot = self._files.snapshots.replay_start(end_offset, segments[0].base_offset)
        for segment in segments:
            if segment.tail.next_offset <= start:
                continue
            position = segment.position_of(max(start, segment.base_offset)) if segment.size else 0
            with segment.store.reading() as file:
                for placed in walk_headers(file, position, segment.size):
                    if start <= placed.header.base_offset < end_offset:
                        snapshot.apply(placed.header)
        return snapshot
