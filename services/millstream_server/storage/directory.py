"""The log directory of a node: opening and closing it, and creating and deleting its logs.

::

    identity  node-epoch  clean-shutdown                  the directory's owner and last shutdown
    log-points  log-epochs                                the offsets and leader epochs of all logs
    <topic id, hex>-<partition>/                          one log
        <name>.log .index .timeindex                      its segments, see ``segment/names.py``
        <name>.outline .parquet .search                   in place of a sealed segment's .log
        <offset>.producers  mark  compacted  evicted      its checkpoints
    <topic id, hex>-<partition>.<n>.deleted/              a deleted log that awaits removal
    <topic id, hex>-<partition>.<n>.damaged/              a log, or a part, kept for an operator

An empty log is created without any sync. While a broker opens logs, it asks clients to back off for
up to 2 s, because their retries would slow it down.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from random import Random
from threading import Lock

from msgspec import Struct
from msgspec.structs import replace

from millstream_server.runtime.system.checkpoint import TEMPORARY_SUFFIX
from millstream_server.runtime.system.folders import make_durable_folder
from millstream_server.runtime.system.interfaces import Clock, Files, RunAll, run_in_turn
from millstream_server.storage.checkpoints.epoch_checkpoint import EpochCheckpoint
from millstream_server.storage.checkpoints.folder_checkpoints import (
    TIERED_FORMAT,
    DirectoryIdentity,
    FolderCheckpoints,
    check_identity,
)
from millstream_server.storage.checkpoints.offset_checkpoint import (
    CheckpointedOffsets,
    OffsetCheckpoint,
)
from millstream_server.storage.checkpoints.recovery_marker import (
    mark_corrupt,
    mark_truncated,
    read_marker,
    remove_marker,
)
from millstream_server.storage.log.damaged_folder import (
    DAMAGED_SUFFIX,
    measure_damaged_folders,
    unused_path,
)
from millstream_server.storage.log.filled_spans import FilledSpans
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.log_files import DirectoryParts, LogState
from millstream_server.storage.log.new_folders import NewFolders
from millstream_server.storage.log.recent import RecentBatches
from millstream_server.storage.log.recovery import LogRecovery, RecoveredLog
from millstream_server.storage.log.segments import DELETED_SUFFIX, SegmentList
from millstream_server.storage.log.trash import Trash
from millstream_server.storage.model.config import DirectoryConfig, LogConfig
from millstream_server.storage.model.epochs import EpochEnd, EpochHistory
from millstream_server.storage.model.errors import (
    DirectoryMismatchError,
    LogDamagedError,
    StorageError,
)
from millstream_server.storage.model.health import DirectoryHealth, is_temporary
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.snapshot import ProducerSnapshot
from millstream_server.storage.segment.names import SegmentName
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.segment import Segment


class RecoveryProgress(Struct, frozen=True):
    """The progress of ``LogDirectory.open``, and afterwards its result."""

    logs_done: int = 0
    logs_total: int = 0
    # The number of segment bytes that were read and verified so far.
    scanned_bytes: int = 0
    # The total size of the torn tails that were truncated so far.
    truncated_bytes: int = 0
    # The number of corrupt logs found so far. These logs are offline.
    damaged_logs: int = 0


class LogDirectory:
    """All logs of a node. ``open`` and ``close`` block. Other methods that block say so."""

    def __init__(
        self,
        path: str,
        files: Files,
        clock: Clock,
        config: DirectoryConfig,
        *,
        random: Random,
        run_all: RunAll = run_in_turn,
    ) -> None:
        """Create the object without touching the disk.

        ``random`` generates unique ids, and is a ``SystemRandom`` in production. ``run_all``
        runs work on several logs, possibly in parallel. Raises ValueError for an invalid config.
        """
        self.run_all = run_all
        config.validate()
        files = OpenFiles(files, config.open_files_max)
        self.path = path
        self.config = config
        self.health = DirectoryHealth(path, clock)
        # 16 random bytes that identify this disk to the controller (invariant 7). ``open`` sets
        # them.
        self.directory_id = b""
        # The last node epoch that was recorded before this start, or None.
        self.previous_node_epoch: int | None = None
        # True if ``close`` finished under ``previous_node_epoch``, or the directory is new.
        self.clean_shutdown = False
        # True once the controller knows whether the last shutdown was clean.
        self._shutdown_reported = False
        # The progress and result of recovery.
        self.recovery = RecoveryProgress()
        # Other threads add and remove logs. Use this for lookups, and ``all_logs()`` to iterate.
        self.logs: dict[tuple[bytes, int], Log] = {}
        # The logs that ``open`` truncated or found corrupt. Their replicas must not claim to be in
        # sync (invariant 7).
        self.cut_logs: list[LogKey] = []
        # The size of each ``*.damaged`` folder by path, as of the last ``measure_damaged``.
        self.damaged_sizes: Mapping[str, int] = {}
        self._files = files
        self._clock = clock
        self._random = random
        self._checkpoints = FolderCheckpoints(files, path)
        self._epochs = EpochCheckpoint(files, path)
        # Epochs are saved first, because recovery does not scan for epochs below a saved recovery
        # point.
        self._offsets = OffsetCheckpoint(files, path, before_save=self._epochs.save)
        self._node_epoch = 0
        # Deleted files and folders whose disk space is not free yet.
        self.trash = Trash(files, clock, self.health)
        # The logs that retention should check soon, because they have a new segment or a lower
        # limit.
        self.retention_due: set[LogKey] = set()
        self._new_folders = NewFolders(files, path)
        self.filled = FilledSpans()
        self._parts = DirectoryParts(
            files,
            self.health,
            self._offsets,
            self._epochs,
            self._new_folders,
            self.trash,
            RecentBatches(config.recent_bytes_max),
            self.filled,
            self.retention_due,
            config.recovery_point_bytes,
            self.require_format,
            random,
            clock.timeline,
        )
        # Guards format upgrades. In page-cache mode the event loop writes too.
        self._format_lock = Lock()
        # Protects shared state while several logs are recovered in parallel.
        self._recovery_lock = Lock()
        # The epoch files of an older version, whose content is now in ``_epochs``.
        self._old_epochs: list[str] = []

    # -- opening ---------------------------------------------------------------------------------
    def open(self, progress: Callable[[RecoveryProgress], None] | None = None) -> None:
        """Check the directory's owner, recover every log, and clean up leftover files.

        The caller must hold the lock on the node's folder. Raises ForeignClusterError,
        ForeignNodeError, NewerFormatError, DirectoryMismatchError and DirectoryOfflineError.
        """
        try:
            make_durable_folder(self._files, self.path)
            names = self._files.list_directory(self.path)
            keys = {name: key for name in names if (key := LogKey.of_folder(name)) is not None}
            is_new = self._load_identity(bool(keys))
            recorded = self._checkpoints.read_node_epoch()
            marker = self._checkpoints.take_clean_shutdown()
            self.previous_node_epoch = recorded
            self._node_epoch = recorded or 0
            self.clean_shutdown = is_new or marker == self._node_epoch
            self._shutdown_reported = self.clean_shutdown
            self._offsets.load()
            self._epochs.load()
            self._new_folders.sync()  # Folders that an earlier process created may not be synced.
            self._collect_leftovers(names)
            self.recovery = RecoveryProgress(logs_total=len(keys))
            self.run_all(
                [partial(self._recover_log, name, key, progress) for name, key in keys.items()]
            )
            self.cut_logs.sort()
            self.save_checkpoints()
            self._remove_old_epochs()
            self._files.keep_reserve(self.path, self.config.reserved_descriptors)
        except OSError as error:
            raise self.health.fail("opening the directory", error) from error

    def _load_identity(self, has_logs: bool) -> bool:
        """Check the identity file, or write it for a new directory. Returns True if the directory
        is new."""
        config = self.config
        identity = self._checkpoints.read_identity()
        if identity is None and has_logs:
            raise DirectoryMismatchError(
                f"{self.path} contains logs, but no identity file that names their cluster and node"
            )
        is_new = identity is None
        if identity is None:
            directory_id = self._random.randbytes(16).hex()
            identity = DirectoryIdentity(config.cluster_id, config.node_id, directory_id)
            self._checkpoints.write_identity(identity)
        check_identity(identity, self.path, config.cluster_id, config.node_id)
        self._identity = identity
        self.directory_id = bytes.fromhex(identity.directory_id)
        return is_new

    def require_format(self, version: int) -> None:
        """Durably raise the directory's format version, so that older versions of Millstream no
        longer open it. Raises StorageError."""
        with self._format_lock:
            if self._identity.format_version >= version:
                return
            newer = replace(self._identity, format_version=version)
            try:
                self._checkpoints.write_identity(newer)
            except OSError as error:
                raise self.health.error_for("updating the format version", error) from error
            self._identity = newer

    def _collect_leftovers(self, names: Iterable[str]) -> None:
        """Clean up the deleted and temporary files that an earlier process left behind."""
        for name in names:
            path = f"{self.path}/{name}"
            if name.endswith(DELETED_SUFFIX):
                self.trash.take([path], self.config.deleted_log_keep_ms)
            elif name.endswith(TEMPORARY_SUFFIX):
                with suppress(FileNotFoundError):  # Writing the identity has reused the name.
                    self._files.remove(path)
            elif LogKey.of_folder(name) is not None:
                for inner in self._files.list_directory(path):
                    if inner.endswith(DELETED_SUFFIX):
                        self.trash.take([f"{path}/{inner}"])
                    elif inner.endswith(TEMPORARY_SUFFIX):
                        self._files.remove(f"{path}/{inner}")

    def _remove_old_epochs(self) -> None:
        if not self._epochs.unsaved:
            for path in self._old_epochs:
                with suppress(OSError):  # The file is harmless, because the saved epochs are newer.
                    self._files.remove(path)

    def _recover_log(
        self, name: str, key: LogKey, progress: Callable[[RecoveryProgress], None] | None
    ) -> None:
        def report(scanned_bytes: int) -> None:
            with self._recovery_lock:
                now = self.recovery
                self.recovery = replace(now, scanned_bytes=now.scanned_bytes + scanned_bytes)
                if progress is not None:
                    progress(self.recovery)

        recovered = LogRecovery(
            self._files,
            f"{self.path}/{name}",
            self.config.log_defaults,
            self._offsets.get(name),
            self._epochs.get(name),
            clean=self.clean_shutdown,
            report=report,
            before_truncate=partial(self._mark_truncated, f"{self.path}/{name}"),
        ).run()
        with self._recovery_lock:
            now = self.recovery
            self.recovery = replace(
                now,
                logs_done=now.logs_done + 1,
                truncated_bytes=now.truncated_bytes + recovered.truncated_bytes,
                damaged_logs=now.damaged_logs + (recovered.state.corruption is not None),
            )
            if recovered.lost_tail or recovered.state.corruption is not None:
                self.cut_logs.append(key)
            self._adopt(key, self.config.log_defaults, recovered)
            if progress is not None:
                progress(self.recovery)

    def _mark_truncated(self, folder: str) -> None:
        # The next start will find nothing to truncate. The marker lets it report the truncation if
        # this process exits before it has reported it to the controller.
        try:
            mark_truncated(self._files, folder)
        except OSError as error:
            if not is_temporary(error):
                raise
            # There is no space for the marker. Without a node epoch, no log of this directory
            # counts as in sync.
            with self._recovery_lock:
                self._checkpoints.forget_node_epoch()

    def _adopt(self, key: LogKey, config: LogConfig, recovered: RecoveredLog) -> Log:
        path = f"{self.path}/{key.folder_name}"
        log = Log(key, path, config, recovered.state, self._parts)
        if recovered.state.corruption is None:
            self._epochs.put(key.folder_name, log.epochs)
            log.update_checkpoint()
            if recovered.old_epochs_path is not None:
                self._old_epochs.append(recovered.old_epochs_path)
        self.logs[key] = log
        return log

    # -- state ------------------------------------------------------------------------------------
    @property
    def offline_reason(self) -> StorageError | None:
        """The error that took the whole directory offline, or None. Any thread may read this."""
        return self.health.failure

    @property
    def files(self) -> OpenFiles:
        """The file system, with the directory's limit on open files."""
        return self._files

    def drop_caches(self) -> None:
        """Drop the batches that are kept in memory. Call this on the event loop."""
        self._parts.recent.clear()
        self.filled.clear()

    def disk_usage(self) -> tuple[int, int]:
        """Return the total and the free bytes of the disk. Raises OSError."""
        return self._files.disk_usage(self.path)

    def all_logs(self) -> list[Log]:
        """Return a copy of the list of logs. Any thread may call this."""
        return list(self.logs.values())  # This copy is atomic in CPython.

    def measure_damaged(self) -> None:
        """Update ``damaged_sizes``, which stays as it is if the disk fails. Blocks."""
        with suppress(OSError):
            self.damaged_sizes = measure_damaged_folders(self._files, self.path)

    def used_bytes(self) -> int:
        """Return the size that counts towards the disk limit. Any thread may call this."""
        return sum(log.size_bytes for log in self.all_logs()) + sum(self.damaged_sizes.values())

    def damaged_logs(self) -> list[LogKey]:
        """Return the logs that are offline because they are corrupt."""
        return [log.key for log in self.all_logs() if isinstance(log.failure, LogDamagedError)]

    # -- logs ------------------------------------------------------------------------------------
    def is_new(self, key: LogKey) -> bool:
        """Return True if a partition has no log here, and no checkpoint shows that it lost one."""
        return key not in self.logs and self._offsets.get(key.folder_name) is None

    def create_log(self, topic_id: bytes, partition: int, config: LogConfig) -> Log:
        """Create the log of a partition. If the log exists, replace its settings and return it.
        This blocks. Call it on the thread that reads ``logs``: on the event loop, or before the
        loop starts.

        Raises DiskFullError, DirectoryOfflineError, ValueError.
        """
        self.health.check()
        config.validate()
        if len(topic_id) != 16 or not 0 <= partition < 2**31:
            raise ValueError(f"invalid topic id {topic_id!r} or partition number {partition}")
        key = LogKey(topic_id, partition)
        if key in self.logs:
            self.logs[key].configure(config)
            return self.logs[key]
        name = key.folder_name
        self._offsets.expect(name)
        self._epochs.expect(name)
        try:
            if self._files.exists(f"{self.path}/{name}"):
                return self._adopt(key, config, self._recover_existing(name, config))
            if not self._files.exists(self.path):  # Creating the log's folder would recreate it.
                raise FileNotFoundError(errno.ENOENT, "the log directory is missing", self.path)
            return self._create_empty_log(key, config)
        except OSError as error:
            incomplete = self.logs.pop(key, None)
            if incomplete is not None:
                incomplete.retire()
            raise self.health.error_for("creating a log", error) from error

    def _recover_existing(self, name: str, config: LogConfig) -> RecoveredLog:
        """Recover a log that an earlier, failed attempt to create it left incomplete."""
        self._new_folders.add()
        known = self._offsets.get(name), self._epochs.get(name)
        return LogRecovery(self._files, f"{self.path}/{name}", config, *known, clean=False).run()

    def _create_empty_log(self, key: LogKey, config: LogConfig) -> Log:
        """Create an empty log. Its files become durable with the first sync of its records."""
        name = key.folder_name
        offsets = self._offsets.get(name) or CheckpointedOffsets(0, 0)
        # The log had synced records, which are now missing.
        if max(offsets.recovery_point, offsets.evicted_end) > offsets.start_offset:
            self._files.make_directory(f"{self.path}/{name}")
            return self._adopt(key, config, self._recover_existing(name, config))
        folder, start = f"{self.path}/{name}", offsets.start_offset
        self._files.make_directory(folder)
        self._new_folders.add()
        segment = Segment(self._files, folder, SegmentName(start))
        segment.create()
        segments = SegmentList(self._files, folder, [segment], unsynced=True)
        epochs = self._epochs.get(name) or EpochHistory()
        state = LogState(segments, start, start, start, epochs, ProducerSnapshot())
        log = self.logs[key] = Log(key, folder, config, state, self._parts)
        return log

    def set_aside_log(self, topic_id: bytes, partition: int, *, damaged: bool = False) -> bool:
        """Take a log out of use immediately by renaming its folder, which ``trash`` removes later.

        With ``damaged``, the folder is kept for an operator to inspect. Returns False if there is
        no such log. Blocks for two syncs. Raises StorageError.
        """
        log = self.logs.get((topic_id, partition))
        if log is None:
            return False
        self.health.check()
        name = log.key.folder_name
        log.is_moving = True
        try:
            suffix = DAMAGED_SUFFIX if damaged else DELETED_SUFFIX
            aside = unused_path(self._files, log.path, suffix)
            self._files.rename(log.path, aside)
        except OSError as error:
            # The folder was not renamed. The log stays registered, so a corrupt log stays offline.
            log.is_moving = False
            raise self.health.error_for("renaming a log's folder", error) from error
        del self.logs[log.key]
        log.retire()
        self._offsets.drop(name)
        self._epochs.drop(name)
        if not damaged:
            self.trash.take([aside], self.config.deleted_log_keep_ms)
        try:
            self._files.sync_directory(self.path)
        except OSError as error:
            raise self.health.error_for("renaming a log's folder", error) from error
        # On a full disk this does nothing. Checkpoint entries without a log are harmless.
        self.save_checkpoints()
        return True

    def truncate_corrupt_log(
        self, topic_id: bytes, partition: int, archived: EpochEnd | None = None
    ) -> tuple[Log, str]:
        """Durably truncate a corrupt log at the first corrupt batch, and bring it back online.
        Return the log, and the folder with the removed files, or "" if none was removed.
        ``archived`` is the last leader epoch and the end offset of the partition's archive.

        All later records leave the log, so call this only at an operator's order (invariant 34). It
        reads the whole log. Call it on the same thread as ``create_log``. Raises KeyError,
        DiskFullError and DirectoryOfflineError.
        """
        self.health.check()
        old = self.logs[topic_id, partition]
        name = old.key.folder_name
        known, history, archived_end = self._offsets.get(name), self._epochs.get(name), 0
        if archived and history and history.epoch_of(archived.end_offset - 1) == archived.epoch:
            self.require_format(TIERED_FORMAT)
            archived_end = archived.end_offset
        try:
            # Without a marker, the next start would accept a half-truncated log as intact.
            text = f"the verification of {old.path} was interrupted"
            self._mark_corrupt(old, LogDamagedError(text, offset=old.start_offset, path=old.path))
            # Lower the recovery point first, because it asserts that the bytes below it are valid.
            if known is not None:
                self._offsets.put(name, known._replace(recovery_point=known.local_start_offset))
                self._offsets.save()
            recovered = LogRecovery(
                self._files,
                old.path,
                old.config,
                known,
                history,
                clean=False,
                truncate_corrupt=True,
                archived_end=archived_end,
            ).run()
        except OSError as error:
            raise self.health.error_for("truncating a corrupt log", error) from error
        old.retire()
        log = self._adopt(old.key, old.config, recovered)
        self.save_checkpoints()
        return log, recovered.damaged_folder

    # -- epochs, checkpoints and shutdown ---------------------------------------------------------
    def record_node_epoch(self, epoch: int) -> None:
        """Save the node epoch durably, before the node serves requests in that epoch (invariant 7).

        The registration that returned this epoch has reported ``cut_logs`` to the controller, so
        their truncation markers are removed. Blocks. Raises StorageError.
        """
        self.health.check()
        try:
            self._checkpoints.write_node_epoch(epoch)
            for key in self.cut_logs:
                log = self.logs.get(key)
                if log is not None and not isinstance(log.failure, LogDamagedError):
                    remove_marker(self._files, log.path)
        except OSError as error:
            raise self.health.error_for("recording the node epoch", error) from error
        self._node_epoch = epoch
        self._shutdown_reported = True

    def mark_damaged_log(self, topic_id: bytes, partition: int) -> None:
        """Record durably that a log is corrupt, in case the process exits before ``set_aside_log``
        renames it. Blocks. Raises KeyError and StorageError."""
        self.health.check()
        log = self.logs[topic_id, partition]
        if not isinstance(log.failure, LogDamagedError):
            return
        try:
            self._mark_corrupt(log, log.failure)
        except OSError as error:
            raise self.health.error_for("marking a log as corrupt", error) from error

    def _mark_corrupt(self, log: Log, corruption: LogDamagedError) -> None:
        marker = read_marker(self._files, log.path)
        if marker is None or marker.corruption is None:
            mark_corrupt(self._files, log.path, corruption)

    def begin_epochs(self, histories: Mapping[Log, EpochHistory]) -> None:
        """Durably save the histories from ``LogFiles.epochs_with``, all in one write (invariant 9).
        Blocks. Raises DiskFullError or DirectoryOfflineError, in which case none of the epochs has
        begun."""
        changed = {log: new for log, new in histories.items() if new.latest != log.epochs.latest}
        if not changed:
            return
        try:
            self._epochs.save({log.key.folder_name: new for log, new in changed.items()})
        except OSError as error:
            raise self.health.error_for("beginning a leader epoch", error) from error
        for log, history in changed.items():
            log.epoch_begun(history)

    def save_checkpoints(self) -> None:
        """Save the epoch and offset checkpoints. ``DirectoryWriter`` calls this after each job.
        Raises DirectoryOfflineError."""
        try:
            self._epochs.save()
            self._offsets.save()
        except OSError as error:
            failure = self.health.error_for("writing recovery points", error)
            if failure is self.health.failure:
                raise failure from error

    def close(self) -> None:
        """Sync all logs, write the producer snapshots, the checkpoints and the clean-shutdown
        marker, and close the files. The writer must be idle.

        The marker is not written if the directory is offline, if a step fails, or if the previous
        shutdown was unclean and has not been reported to the controller. The next start then runs
        recovery."""
        unclean: list[LogKey] = []

        def leave(log: Log) -> None:
            try:
                if isinstance(log.failure, LogDamagedError):
                    self.mark_damaged_log(*log.key)
                elif log.failure is None:
                    log.writer.flush(save=False)
                    log.update_checkpoint()
                    if log.recovery_point != log.written_end_offset:
                        unclean.append(log.key)
                    with suppress(OSError):  # A failure only wastes disk space.
                        log.segments.active.store.release_reserve()
            except StorageError:
                unclean.append(log.key)
            log.retire()

        self.run_all([partial(leave, log) for log in self.all_logs()])
        self._files.close()
        if not unclean and self.health.failure is None:
            try:
                self._offsets.save()
                if self._shutdown_reported:
                    self._checkpoints.write_clean_shutdown(self._node_epoch)
            except OSError as error:
                self.health.error_for("writing the clean-shutdown marker", error)
