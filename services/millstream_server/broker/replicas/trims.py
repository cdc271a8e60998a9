"""Applies the trims in a partition's metadata to a log that may have missed them."""

from collections.abc import Iterable

from millstream_metadata.image import Trim
from millstream_server.storage.log.log import Log


def trimmed_start(log: Log, trims: Iterable[Trim]) -> int:
    """Return the log start offset that the log would have after these trims."""
    start_offset = log.start_offset
    for trim in trims:
        covered = log.epochs.end_of(trim.leader_epoch, log.written_end_offset)
        if covered is not None:
            start_offset = max(start_offset, min(trim.start_offset, covered.end_offset))
    return start_offset


def reapply_trims(log: Log, trims: Iterable[Trim]) -> None:
    """Delete the records that the trims cover, on the writer thread. Raises StorageError."""
    log.delete_before(trimmed_start(log, trims))
