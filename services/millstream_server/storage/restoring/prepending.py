"""Adds a segment before the first one of a log, which is the reverse of an eviction.

The offset checkpoint commits the change. Until then, recovery removes the new files, because they
are below the local log start offset.
"""

from collections.abc import Sequence
from contextlib import closing, suppress

from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.model.aborted import AbortedTransaction
from millstream_server.storage.model.errors import LogChangedError, StorageError
from millstream_server.storage.restoring.loading import LoadedSegment
from millstream_server.storage.segment.scan import walk_headers
from millstream_server.storage.segment.sealed_segment import SealedSegment


def base_offset_in(log: LogFiles, path: str) -> int:
    """Return the first offset in a file of batches. Raises CorruptSegmentError and OSError."""
    with closing(log.directory.files.open(path, read_only=True)) as file:
        return next(walk_headers(file, 0, file.size())).header.base_offset


def prepend(log: LogFiles, older: LoadedSegment, aborted: Sequence[AbortedTransaction]) -> None:
    """Durably add a segment and the aborted transactions that overlap it, on the writer thread.
    Raises LogChangedError unless it ends at the local log start offset, and StorageError."""
    segment = older.segment
    log.check()
    if not log.has_evicted or segment.tail.next_offset != log.evicted_end:
        raise LogChangedError("the start of the log changed while its history was being copied")
    try:
        _store(log, older, aborted)
        log.save_starts(log.start_offset, segment.base_offset)
    except StorageError:
        if log.failure is None:  # Otherwise the checkpoint may be durable.
            with suppress(OSError):
                segment.remove()
        raise
    segment.finish()
    with log.lock:  # Readers take no lock, so the local log start offset changes last.
        if aborted:
            log.aborted = log.aborted.including(aborted)
        log.segments.all = (segment, *log.segments.all)
        log.evicted_end = segment.base_offset if segment.base_offset > log.start_offset else 0
    log.directory.retention_due.add(log.key)


def _store(log: LogFiles, older: LoadedSegment, aborted: Sequence[AbortedTransaction]) -> None:
    files = log.directory.files
    try:
        if not all(files.exists(path) for path, _ in older.renames):
            raise LogChangedError("an erasure has removed the temporary files")
        if aborted:
            log.snapshots.add_aborted(aborted)
        for temporary_path, path in older.renames:
            files.rename(temporary_path, path)
        files.sync_directory(log.path)
        if isinstance(older.segment, SealedSegment):
            older.segment.measure()
    except OSError as error:
        raise log.error_for("adding a restored segment", error) from error
