"""Writes appends to a log's segments, syncs them, and advances the recovery point."""

import errno
from collections.abc import Sequence

from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.model.appends import StagedAppend
from millstream_server.storage.model.errors import DiskFullError, DiskRefusedError, StorageError

# Recovery reads the header of each batch after the last producer snapshot. For fewer batches than
# this, that takes less time than writing the snapshot and the indexes at every recovery point.
_REPLAYED_BATCHES_MAX = 512


class LogWriter:
    """Advances the written end offset, the synced end offset and the recovery point of one log.

    The methods run on the writer thread. In page-cache mode, ``write`` also runs on the event
    loop.
    """

    def __init__(self, files: LogFiles) -> None:
        self._files = files
        # The bytes written since the recovery point last advanced.
        self.unflushed_bytes = 0
        # The batches written since the last producer snapshot.
        self._batches_to_replay = 0
        # The offset of that snapshot, if the recovery point has advanced without a new one.
        self._older_snapshot: int | None = None
        # The directory is known to have at least this format version.
        self._known_format = 0

    # -- writing ---------------------------------------------------------------------------------
    def write(self, appends: Sequence[StagedAppend]) -> tuple[int, StorageError | None]:
        """Write appends in order, and roll the active segment when that is due.

        Returns the number of appends written, and the error that stopped the others. Raises
        DirectoryOfflineError, in which case any of the appends may or may not have been written.
        """
        files = self._files
        if files.staged_format > self._known_format and (rejection := self._require_format()):
            return 0, rejection
        done, together = 0, len(appends)
        with files.lock:
            while done < len(appends):
                run = appends[done : done + together]
                if files.failure is not None:
                    raise files.failure
                try:
                    count = files.segments.all[-1].append(run, files.config)
                except OSError as error:
                    self._truncate_torn_tail(error)
                    if together == 1:
                        return done, files.error_for("appending", error)
                    together = 1  # Some of the appends may still fit on the disk.
                    continue
                if not count and (rejection := self._roll()):
                    return done, rejection
                for append in run[:count]:
                    for batch in append.batches:
                        if batch.producer is not None:
                            files.written_producers.put(batch.producer_id, batch.producer)
                            if batch.aborted is not None:
                                files.aborted.add(batch.aborted)
                    self.unflushed_bytes += append.size_bytes
                    self._batches_to_replay += len(append.batches)
                    files.written_end_offset = append.end_offset
                done += count
        if files.failure is not None:
            files.directory.health.check()
        return done, None

    def syncs_to_write(self, appends: Sequence[StagedAppend]) -> bool:
        """Return True if ``write`` would sync, because the appends roll a new log's segment."""
        segments, config = self._files.segments, self._files.config
        return segments.is_new and segments.active.count_fitting(appends, config) < len(appends)

    def _roll(self) -> StorageError | None:
        files = self._files
        try:
            files.roll()
        except (DiskFullError, DiskRefusedError) as rejection:
            return rejection
        if files.config.retention_bytes is not None:
            files.directory.retention_due.add(files.key)
        return None

    def _require_format(self) -> StorageError | None:
        """Raise the directory's format version before the first Kafka batch or transactional batch
        is written. An older version would report the former as corrupt, and serve aborted records.
        Raises DirectoryOfflineError."""
        version = self._files.staged_format
        self._files.check()
        try:
            self._files.directory.require_format(version)
        except (DiskFullError, DiskRefusedError) as rejection:
            return rejection
        self._known_format = version
        return None

    def _truncate_torn_tail(self, error: OSError) -> None:
        """Remove the bytes that a failed write left, because a partial batch must never be readable
        (invariant 33). Raises DirectoryOfflineError after an I/O error, or if truncation fails."""
        files = self._files
        files.error_for("appending", error)
        try:
            files.segments.active.store.truncate_torn_tail()
        except OSError as failure:
            raise files.directory.health.fail("truncating a torn tail", failure) from failure

    # -- syncing ---------------------------------------------------------------------------------
    def sync(self) -> None:
        """Sync all written records, and advance the recovery point if that is due. Raises
        DirectoryOfflineError."""
        due = self.unflushed_bytes >= self._files.directory.recovery_point_bytes
        self._sync(move_recovery_point=due)

    def advance_recovery_point(self) -> None:
        """Like ``flush`` without ``save``, but leave the producer snapshot and the indexes to a
        later call while few batches are missing from them. Raises DirectoryOfflineError."""
        files = self._files
        files.check()
        needs_snapshot = self._has_rolled or self._batches_to_replay >= _REPLAYED_BATCHES_MAX
        self._sync(move_recovery_point=needs_snapshot)
        if not needs_snapshot and files.synced_end_offset > files.recovery_point:
            self._older_snapshot = self._snapshot_offset
            self._move_recovery_point(files.synced_end_offset)

    def flush(self, *, save: bool = True) -> None:
        """Sync all written records, and advance the recovery point with a producer snapshot.

        Without ``save``, the caller saves the checkpoint for several logs at once. If the disk is
        full, the checkpoint file keeps its old, lower offsets. Raises DirectoryOfflineError.
        """
        self._files.check()
        self._sync(move_recovery_point=True)
        if save:
            try:
                self._files.directory.offsets.save()
            except OSError as error:
                self._files.error_for("writing recovery points", error)

    def _sync(self, *, move_recovery_point: bool) -> None:
        """Sync the log. A failed sync is always fatal (invariant 32): the kernel marks the pages as
        clean, so a second sync would succeed without writing them."""
        files = self._files
        segments, health = files.segments, files.directory.health
        health.check()
        generation = files.generation
        rolled = self._has_rolled
        wanted = move_recovery_point or rolled
        target, snapshot = files.written_snapshot() if wanted else (files.written_end_offset, None)
        try:
            segments.sync()
            files.directory.new_folders.sync()
        except OSError as error:
            if error.errno in (errno.EBADF, errno.ENOENT):
                files.check_not_gone()
            raise health.fail("syncing a log", error) from error
        files.check_not_gone()  # The path of a deleted log may already belong to another log.
        if generation != files.generation and target > files.written_end_offset:
            return
        files.synced_end_offset = max(files.synced_end_offset, target)
        if snapshot is not None and target > self._snapshot_offset:
            try:
                segments.flush_indexes()
                files.snapshots.write(target, snapshot, first=files.local_start_offset)
                self._batches_to_replay = 0
                self._older_snapshot = None
                self._move_recovery_point(target)
            except OSError as error:
                # Without space for the snapshot, the recovery point stays. The next sync retries.
                files.error_for("writing a producer snapshot", error)

    @property
    def _snapshot_offset(self) -> int:
        """The last recovery point that has a producer snapshot. A truncation lowers it too."""
        point = self._files.recovery_point
        return point if self._older_snapshot is None else min(point, self._older_snapshot)

    @property
    def _has_rolled(self) -> bool:
        """True if a segment was rolled since the last producer snapshot."""
        segments = self._files.segments
        return len(segments.all) > 1 and segments.active.base_offset > self._snapshot_offset

    def _move_recovery_point(self, offset: int) -> None:
        self.unflushed_bytes = 0
        self._files.recovery_point = offset
        self._files.update_checkpoint()
