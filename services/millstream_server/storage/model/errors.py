"""The errors of storage. All are subclasses of ``StorageError``.

::

    StorageError                 STORAGE_ERROR        refused, nothing changed
    ├── DiskFullError            DISK_FULL            no space; nothing changed; try again later
    ├── DiskRefusedError         STORAGE_ERROR        no permission or descriptor; nothing changed
    ├── DirectoryOfflineError    STORAGE_ERROR        the whole log directory failed (invariant 32)
    ├── LogDamagedError          LOG_DAMAGED          rot was found in this log (invariant 34)
    ├── LogGoneError             UNKNOWN_PARTITION    the log was deleted or closed
    ├── OffsetOutOfRangeError    OFFSET_OUT_OF_RANGE  below the start or beyond the end of the log
    ├── BatchTooLargeError       RECORD_TOO_LARGE     larger than max.message.bytes
    ├── StaleEpochError          FENCED_LEADER_EPOCH  an append with an epoch that is not the newest
    ├── MalformedAppendError     CORRUPT_BATCH        bytes that are no batch, or leave a gap
    ├── LogChangedError          STORAGE_ERROR        records were cut or deleted during a read
    ├── LogBusyError             STORAGE_ERROR        appends are in flight; wait for them first
    ├── WriterOverloadedError    THROTTLED            too many bytes are waiting for the disk
    └── DirectoryMismatchError   STORAGE_ERROR        the folder cannot be used by this process
        ├── ForeignClusterError                       it belongs to another cluster
        ├── ForeignNodeError                          it belongs to another node
        └── NewerFormatError                          a newer version of the software wrote it
"""


class StorageError(Exception):
    """Base class of storage errors. The message is one plain sentence."""

    # Name in `errors.proto`, without its prefix.
    reason = "STORAGE_ERROR"
    # True if the bytes of a failed append may still be on the disk.
    indeterminate = False


class DiskFullError(StorageError):
    """There was no space for a write. The torn tail was cut, so no byte of the append is readable
    (invariant 33)."""

    reason = "DISK_FULL"


class DiskRefusedError(StorageError):
    """A write was refused although there is space: a read-only path, no permission, or too many
    open files. No byte of the append is readable."""


class DirectoryOfflineError(StorageError):
    """A sync failed or there was an I/O error. From then on every operation in this directory
    fails, and nothing is retried (invariant 32)."""

    indeterminate = True


class LogDamagedError(StorageError):
    """Synced bytes are missing or wrong. The log is offline, and its files are left as they are."""

    reason = "LOG_DAMAGED"

    def __init__(self, message: str, *, offset: int, path: str) -> None:
        super().__init__(message)
        # First offset that cannot be read.
        self.offset = offset
        # Segment file that holds the damage.
        self.path = path


class LogChangedError(StorageError):
    """Records that were being read were truncated or deleted."""


class LogGoneError(StorageError):
    """The log was closed, or its folder was set aside, for example because the topic was
    deleted."""

    reason = "UNKNOWN_PARTITION"


class OffsetOutOfRangeError(StorageError):
    """The requested offset is not in the log."""

    reason = "OFFSET_OUT_OF_RANGE"

    def __init__(self, offset: int, start_offset: int, end_offset: int) -> None:
        super().__init__(f"offset {offset} is not between {start_offset} and {end_offset}")
        self.offset = offset
        self.start_offset = start_offset
        self.end_offset = end_offset


class BatchTooLargeError(StorageError):
    """A batch is larger than the topic allows."""

    reason = "RECORD_TOO_LARGE"


class StaleEpochError(StorageError):
    """The leader epoch of an append is not the newest one of this log (invariant 2)."""

    reason = "FENCED_LEADER_EPOCH"


class MalformedAppendError(StorageError):
    """Replicated bytes are not batches, fail a checksum or do not continue the log."""

    reason = "CORRUPT_BATCH"


class LogBusyError(StorageError):
    """The operation needs a log without appends in flight."""


class WriterOverloadedError(StorageError):
    """Too many bytes are waiting for the disk."""

    reason = "THROTTLED"


class DirectoryMismatchError(StorageError):
    """The log directory cannot be used by this process (invariant 37)."""


class ForeignClusterError(DirectoryMismatchError):
    """The log directory belongs to another cluster."""


class ForeignNodeError(DirectoryMismatchError):
    """The log directory belongs to another node."""


class NewerFormatError(DirectoryMismatchError):
    """The log directory was written by a newer version of the software."""
