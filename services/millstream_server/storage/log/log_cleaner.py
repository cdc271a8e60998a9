"""Applies compaction to a log: selects the segments, and swaps in the compacted ones.

The ``compaction`` package does the rewriting itself.
"""

from collections.abc import Iterable
from contextlib import suppress
from threading import Lock

from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.checkpoints.compaction_checkpoint import (
    CompactionCheckpoint,
    reset_compacted,
    write_compacted,
)
from millstream_server.storage.checkpoints.folder_checkpoints import COMPACTED_FORMAT, SEALED_FORMAT
from millstream_server.storage.compaction.compaction import (
    Compaction,
    CompactionPlan,
    Replacement,
    plan_compaction,
)
from millstream_server.storage.log.append_times import AppendTimes
from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.log.log_reader import SegmentReplacedError, raise_read_failure
from millstream_server.storage.model.errors import LogChangedError, OffsetOutOfRangeError
from millstream_server.storage.model.retention import last_append_ms
from millstream_server.storage.model.snapshot import ProducerSnapshot
from millstream_server.storage.segment.scan import CorruptSegmentError
from millstream_server.storage.segment.segment import Segment


class LogCleaner:
    """Replaces the rolled segments of one log, and keeps its compaction checkpoint.

    ``plan``, ``begin`` and ``step`` run on the compaction thread. The methods that change the log
    run on the writer thread.
    """

    def __init__(
        self, files: LogFiles, times: AppendTimes, checkpoint: CompactionCheckpoint
    ) -> None:
        self._files = files
        self._times = times
        # Keeps ``discard`` from removing the files of a swap that is in progress.
        self._swap_lock = Lock()
        # How far the log is compacted. Any thread may read it.
        self.checkpoint = checkpoint

    def plan(self, now: Timeline, end_offset: int, *, all_in_sync: bool) -> CompactionPlan | None:
        """Plan a compaction of the rolled segments that are old enough and end at or below both
        ``end_offset`` and the recovery point. Returns None if no compaction is due."""
        files = self._files
        config, generation = files.config, files.generation
        rolled, segments, is_overdue = files.segments.all[:-1], [], False
        for number, segment in enumerate(rolled):
            if segment.tail.next_offset > min(end_offset, files.recovery_point):
                break
            if segment.name.is_sealed:  # ``LogSealer`` unseals these, oldest first.
                break
            try:
                if config.compaction_lag_ms:
                    appended_ms = last_append_ms(
                        self._times.last_ms(rolled, number, config, now),
                        segment.max_timestamp_ms,
                        config,
                        now.wall_ms,
                    )
                    if appended_ms > now.wall_ms - config.compaction_lag_ms:
                        break
                is_overdue = is_overdue or self._is_overdue(segment, now)
            except (CorruptSegmentError, OSError) as error:
                try:
                    raise_read_failure(files, segment, segment.base_offset, generation, error)
                except OffsetOutOfRangeError, SegmentReplacedError:
                    return None  # The segment was removed in the meantime. Plan again later.
            segments.append(segment)
        return plan_compaction(
            segments,
            self.checkpoint,
            config,
            now=now,
            all_in_sync=all_in_sync,
            generation=generation,
            is_overdue=is_overdue,
        )

    def _is_overdue(self, segment: Segment, now: Timeline) -> bool:
        """Return True if a record of a rolled segment has been uncompacted for
        max.compaction.lag.ms. Raises CorruptSegmentError and OSError."""
        config = self._files.config
        lag_ms = config.compaction_lag_ms_max
        if (
            lag_ms is None
            or not segment.size
            or segment.tail.next_offset <= self.checkpoint.end_offset
        ):
            return False
        return self._times.first_ms(segment, config, now) <= now.wall_ms - lag_ms

    def begin(self, plan: CompactionPlan, now: Timeline, keys_max: int) -> Compaction:
        """Create the compaction for a plan, without touching the disk."""
        files = self._files
        return Compaction(
            plan,
            files.config,
            files.directory.files,
            files.path,
            now=now,
            keys_max=keys_max,
            local_start_offset=lambda: files.local_start_offset,
            aborted=lambda: files.aborted,
        )

    def step(self, compaction: Compaction) -> Replacement | None:
        """Run the next step of a compaction, and convert its errors to storage errors."""
        files = self._files
        files.check()
        try:
            return compaction.step()
        except (CorruptSegmentError, OSError) as error:
            segment, generation = compaction.segment, compaction.generation
            try:
                raise_read_failure(files, segment, segment.base_offset, generation, error)
            except OffsetOutOfRangeError, SegmentReplacedError:
                raise LogChangedError("records were deleted during the compaction") from None

    def replace_segments(self, done: Replacement) -> bool:
        """Durably swap in a rewritten segment. Returns False if the old segments have changed in
        the meantime, or if the new one was discarded."""
        with self._swap_lock:
            return self._swap(done)

    def discard(self, temporary_paths: Iterable[str]) -> None:
        """Remove the files of a rewrite, unless they have been swapped in. Any thread except the
        event loop may call this."""
        with self._swap_lock:
            self._remove(temporary_paths)

    def _remove(self, paths: Iterable[str]) -> None:
        files = self._files.directory.files
        for path in paths:
            with suppress(OSError):  # The next start removes the file.
                if files.exists(path):
                    files.remove(path)

    def _swap(self, done: Replacement) -> bool:
        files, directory = self._files, self._files.directory
        files.check()
        path = done.segment.store.path
        temporary_paths = [done.temporary_path, *(source for source, _ in done.companions)]
        try:
            if not all(map(directory.files.exists, temporary_paths)):
                return False
            if done.segment.name.is_sealed:
                directory.require_format(SEALED_FORMAT)
            elif done.segment.name.is_compacted:
                directory.require_format(COMPACTED_FORMAT)
            directory.offsets.save()  # Recovery must not begin in the middle of a merged batch.
            if done.generation == files.generation:
                # Followers must learn the horizon before they can receive the new segment.
                checkpoint = self.checkpoint.covering(done.horizon)
                if checkpoint != self.checkpoint:
                    self._save(checkpoint)
                if done.markers_end:
                    self._forget_markers(done.markers_end)
                directory.trash.take(files.segments.replace(done, files.lock))
                return True
        except ValueError:
            pass
        except OSError as error:
            files.check_not_gone()
            # After the rename, the new segment is part of the log, but may not be durable.
            if directory.files.exists(path):
                raise directory.health.fail("renaming a rewritten segment", error) from error
            self._remove(target for _, target in done.companions)
            raise files.error_for("swapping in a rewritten segment", error) from error
        finally:
            self._remove(temporary_paths)
        return False

    def _forget_markers(self, end_offset: int) -> None:
        """Durably forget the transactions whose markers are about to be removed. A Kafka consumer
        that is told of an aborted transaction skips the producer's records until it reads the
        marker. Raises OSError."""
        files = self._files
        files.snapshots.forget_markers(end_offset)
        with files.lock:
            written = ProducerSnapshot(files.written_producers, files.aborted)
            written.forget_markers(end_offset, files.written_end_offset)
            files.aborted = written.aborted

    def finish(self, compaction: Compaction) -> None:
        """Save the checkpoint of a completed compaction, and remove the expired producers."""
        files = self._files
        files.check()
        if compaction.generation != files.generation:
            raise LogChangedError("the log was truncated during the compaction")
        current = self.checkpoint
        checkpoint = compaction.checkpoint.covering(current.horizon)
        self._save(replace(checkpoint, loss_epoch=current.loss_epoch))
        with files.lock:
            files.written_producers.forget_below(
                checkpoint.end_offset, files.config.producer_expiry_ms, files.directory.timeline()
            )

    def set_horizon(self, offset: int) -> None:
        """Durably change the compaction horizon. Raises StorageError."""
        self._files.check()
        self._save(replace(self.checkpoint, horizon=offset))

    def set_loss_epoch(self, epoch: int) -> None:
        """Durably change the loss epoch. Raises StorageError."""
        self._files.check()
        self._save(replace(self.checkpoint, loss_epoch=epoch))

    def _save(self, checkpoint: CompactionCheckpoint) -> None:
        files = self._files
        try:
            write_compacted(files.directory.files, files.path, checkpoint)
        except OSError as error:
            raise files.error_for("writing the compaction checkpoint", error) from error
        self.checkpoint = checkpoint

    def invalidate_from(self, offset: int) -> None:
        """Reset the checkpoint if it extends above ``offset``. New records will reuse those
        offsets after a truncation, and must not count as compacted. Raises OSError."""
        if offset < self.checkpoint.end_offset:
            files = self._files
            self.checkpoint = reset_compacted(files.directory.files, files.path, self.checkpoint)
