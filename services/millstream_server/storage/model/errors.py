"""The storage errors, with the reason that each one reports to clients.

::

    StorageError                 STORAGE_ERROR        rejected; nothing changed
    ├── DiskFullError            DISK_FULL            no space; nothing changed; try again later
    ├── DiskRefusedError         STORAGE_ERROR        no permission or descriptor; nothing changed
    ├── DirectoryOfflineError    STORAGE_ERROR        the whole log directory failed (invariant 32)
    ├── LogDamagedError          LOG_DAMAGED          this log is corrupt (invariant 34)
    ├── LogGoneError             UNKNOWN_PARTITION    the log was deleted or closed
    ├── OffsetOutOfRangeError    OFFSET_OUT_OF_RANGE  below the start or beyond the end of the log
    ├── BatchTooLargeError       RECORD_TOO_LARGE     larger than max.message.bytes
    ├── StaleEpochError          FENCED_LEADER_EPOCH  the append's leader epoch is not the latest
    ├── MalformedAppendError     CORRUPT_BATCH        invalid batches, or a gap in the offsets
    ├── LogChangedError          STORAGE_ERROR        truncation or deletion interrupted a read
    ├── LogBusyError             STORAGE_ERROR        appends are in flight; wait for them first
    ├── WriterOverloadedError    THROTTLED            too many bytes are waiting for the disk
    └── DirectoryMismatchError   STORAGE_ERROR        the folder cannot be used by this process
        ├── ForeignClusterError                       it belongs to another cluster
        ├── ForeignNodeError                          it belongs to another node
        └── NewerFormatError                          a newer version of the software wrote it
"""

from millstream_protocol.errors import Reason


class StorageError(Exception):
    """Base class of storage errors. The message is one plain sentence."""

    # The reason that a client receives if this error fails its request.
    reason = Reason.STORAGE_ERROR
    # True if the bytes of a failed append may still be on the disk.
    indeterminate = False


class DiskFullError(StorageError):
    """The disk has no space for a write. Any partially written bytes were truncated, so no part of
    the append is readable (invariant 33)."""

    reason = Reason.DISK_FULL


class DiskRefusedError(StorageError):
    """A write failed although the disk has space, because of a read-only path, a missing permission
    or too many open files. No part of the append is readable."""


class DirectoryOfflineError(StorageError):
    """A sync failed, or an I/O error occurred. Every later operation in this directory fails, and
    nothing is retried (invariant 32)."""

    indeterminate = True


class LogDamagedError(StorageError):
    """The log is corrupt: synced bytes are missing or wrong. The log is offline, and its files are
    left unchanged."""

    reason = Reason.LOG_DAMAGED

    def __init__(self, message: str, *, offset: int, path: str) -> None:
        super().__init__(message)
        # The first offset that cannot be read.
        self.offset = offset
        # The corrupt segment file.
        self.path = path


class LogChangedError(StorageError):
    """Records that were being read were truncated or deleted."""


class LogGoneError(StorageError):
    """The log was closed or its folder was renamed, for example because the topic was deleted."""

    reason = Reason.UNKNOWN_PARTITION


class OffsetOutOfRangeError(StorageError):
    """The requested offset is not in the log."""

    reason = Reason.OFFSET_OUT_OF_RANGE

    def __init__(self, offset: int, start_offset: int, end_offset: int) -> None:
        super().__init__(
            f"offset {offset} is out of range: it must be between {start_offset} and {end_offset}"
        )
        self.offset = offset
        self.start_offset = start_offset
        self.end_offset = end_offset


class BatchTooLargeError(StorageError):
    """A batch is larger than the topic allows."""

    reason = Reason.RECORD_TOO_LARGE


class StaleEpochError(StorageError):
    """The leader epoch of an append is not the latest epoch of this log (invariant 2)."""

    reason = Reason.FENCED_LEADER_EPOCH


class MalformedAppendError(StorageError):
    """Replicated bytes are not valid batches, fail a checksum, or do not begin at the log end
    offset."""

    reason = Reason.CORRUPT_BATCH


class LogBusyError(StorageError):
    """The operation is not allowed while appends are in flight."""


class WriterOverloadedError(StorageError):
    """Too many bytes are waiting for the disk."""

    reason = Reason.THROTTLED


class DirectoryMismatchError(StorageError):
    """The log directory cannot be used by this process (invariant 37)."""


class ForeignClusterError(DirectoryMismatchError):
    """The log directory belongs to another cluster."""


class ForeignNodeError(DirectoryMismatchError):
    """The log directory belongs to another node."""


class NewerFormatError(DirectoryMismatchError):
    """The log directory was written by a newer version of the software."""
