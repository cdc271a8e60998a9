"""Tracks the free space, write errors and failure of the log directory's disk.

Appends are rejected before the disk is completely full. The remaining space is reserved for writes
that must continue: checkpoints, committed offsets and, if the broker shares its disk with a
metadata node, the Raft journal. A metadata node must stop its process if it cannot write its
journal.
"""

from collections.abc import Callable

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.config import BrokerConfig
from millstream_server.broker.replicas.read_pool import ReadPool
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.storage.directory import LogDirectory
from millstream_server.storage.model.errors import DiskFullError, DiskRefusedError, StorageError

_log = structlog.get_logger()
# The reserve is at most this fraction of the disk, so that a small disk remains usable.
_RESERVE_PARTS_MAX = 20
# After a rejected write, the disk is reported as rejecting writes for this long. Otherwise
# leadership would move back and forth.
_REFUSED_MS = 5_000


class DiskSpace:
    """Decides whether there is space to append. No I/O: the caller passes in the disk usage, errors
    and times."""

    def __init__(self, reserve_bytes: int, retry_ms: int) -> None:
        self._reserve_bytes = reserve_bytes
        self._retry_ms = retry_ms
        # The reasons why appends are rejected. They are empty while appends are accepted.
        self._low = ""
        self._full = ""
        self._full_until_ms = 0
        self._refused_until_ms = 0
        #: False until space has been short for the first time. ``check`` passes until then.
        self.was_short = False

    def check(self, now_ms: int, *, essential: bool) -> None:
        """Raise ServiceError if there is no space. ``essential`` appends may use the reserve."""
        if self._full_until_ms > now_ms:
            raise ServiceError(Reason.DISK_FULL, self._full, retry_after_ms=self._retry_ms)
        if self._low and not essential:
            raise ServiceError(Reason.DISK_FULL, self._low, retry_after_ms=self._retry_ms)

    def note_full(self, message: str, now_ms: int) -> bool:
        """Record that a write failed on a full disk, and reject appends until the next retry.
        Return True if they were not already being rejected for this reason."""
        changed = now_ms >= self._full_until_ms
        self._full, self.was_short = message, True
        self._full_until_ms = now_ms + self._retry_ms
        return changed

    def note_refused(self, now_ms: int) -> None:
        """Record that the disk rejected a write for another reason, such as being read-only."""
        self._refused_until_ms = now_ms + _REFUSED_MS

    def refuses(self, now_ms: int) -> bool:
        """Return True if client appends are rejected, or were in the last few seconds."""
        lately_ms = now_ms - _REFUSED_MS + self._retry_ms
        full = self._full_until_ms > lately_ms and self._full_until_ms > 0
        return bool(self._low) or full or self._refused_until_ms > now_ms

    def note_usage(self, total_bytes: int, free_bytes: int) -> bool:
        """Record the usage of the file system. Return True if this changes whether appends are
        rejected."""
        reserve = min(self._reserve_bytes, total_bytes // _RESERVE_PARTS_MAX)
        low = free_bytes < reserve
        changed = low != bool(self._low)
        self.was_short |= low
        self._low = (
            f"only {free_bytes} bytes are free on the disk, {reserve} are kept as a reserve: "
            "free up disk space, or lower retention.ms or retention.bytes"
            if low
            else ""
        )
        return changed

    def rejection_reason(self, now_ms: int) -> str:
        """Return why client appends are rejected, or an empty string if they are accepted."""
        return self._low or (self._full if self.refuses(now_ms) else "")

    @property
    def is_low(self) -> bool:
        """True while client appends are rejected to protect the reserve."""
        return bool(self._low)


class Disk:
    """The state of the broker's disk. All methods run on the event loop."""

    def __init__(
        self, config: BrokerConfig, clock: Clock, directory: LogDirectory, reads: ReadPool
    ) -> None:
        self._clock = clock
        self._directory = directory
        self._reads = reads
        self._space = DiskSpace(config.disk_reserve_bytes, config.disk_retry_ms)
        # The bytes appended since the disk usage was read, and how many of them trigger a new read.
        self._unseen_bytes = 0
        self._look_after_bytes = config.disk_look_after_bytes
        # True while a thread reads the disk usage.
        self._asking = False
        # The error with which the whole log directory failed. No partition is served after that
        # (invariant 32, syncs).
        self.offline: StorageError | None = None
        # Called once, when the log directory fails.
        self.on_offline: Callable[[StorageError], None] | None = None

    def reserve_space(self, size_bytes: int, *, essential: bool) -> None:
        """Count an append, or raise ServiceError if the disk is known to be full."""
        if self._space.was_short:
            self._space.check(self._clock.monotonic_ms(), essential=essential)
        self._unseen_bytes += size_bytes
        if self._unseen_bytes >= self._look_after_bytes and not self._asking:
            self._asking = True
            self._reads.submit(self._directory.disk_usage, self._usage_read)

    def _usage_read(self, usage: tuple[int, int] | None, error: BaseException | None) -> None:
        self._asking = False
        if usage is not None:
            self.note_usage(usage)

    def note_usage(self, usage: tuple[int, int]) -> None:
        """Record the disk's total and free bytes."""
        self._unseen_bytes = 0
        if not self._space.note_usage(*usage):
            return
        facts = {"free_bytes": usage[1], "total_bytes": usage[0]}
        if self._space.is_low:
            _log.warning("disk is nearly full, rejecting appends", **facts)
        else:
            _log.info("disk has free space again, accepting appends", **facts)

    @property
    def refuses(self) -> bool:
        """True while appends are rejected for lack of space or permissions. Other brokers should
        then lead the partitions."""
        return self._space.refuses(self._clock.monotonic_ms())

    @property
    def rejection_reason(self) -> str:
        """Why appends are rejected for lack of space, or an empty string if they are not."""
        return self._space.rejection_reason(self._clock.monotonic_ms())

    def note_refusal(self, error: StorageError) -> bool:
        """Record the error and return True if it was caused by a lack of space or permissions."""
        now_ms = self._clock.monotonic_ms()
        if isinstance(error, DiskFullError):
            if self._space.note_full(str(error), now_ms):
                _log.warning("disk is full, rejecting appends", reason=str(error))
            return True
        if isinstance(error, DiskRefusedError):
            self._space.note_refused(now_ms)
            return True
        return False

    def go_offline(self, error: StorageError) -> None:
        """Record that the log directory has failed."""
        if self.offline is not None:
            return
        self.offline = error
        _log.error("log directory is offline", reason=str(error))
        if self.on_offline is not None:
            self.on_offline(error)
