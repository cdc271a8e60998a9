"""The disk of the log directory as the broker sees it: room, refusals, failure.

Appends are refused before the disk is really full. The last of it is a reserve for what must go on
then: checkpoints, committed offsets and, where a node shares its disk with a metadata node, the
Raft journal, which has to stop its process when it cannot write.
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
# A small disk is not all reserve.
_RESERVE_PARTS_MAX = 20
# After a refused write, the disk counts as refusing for this long, or leaders would come and go.
_REFUSED_MS = 5_000


class DiskRoom:
    """Whether there is room to append. Pure: the owner passes in usage, errors and times."""

    def __init__(self, reserve_bytes: int, retry_ms: int, look_after_bytes: int) -> None:
        self._reserve_bytes = reserve_bytes
        self._retry_ms = retry_ms
        self._look_after_bytes = look_after_bytes
        self._appended_bytes = 0
        # Why appends are refused; empty while they are not.
        self._low = ""
        self._full = ""
        self._full_until_ms = 0
        self._refused_until_ms = 0

    def check(self, now_ms: int, *, essential: bool) -> None:
        """Refuse while there is no room. ``essential`` appends may use the reserve."""
        if self._full_until_ms > now_ms:
            raise ServiceError(Reason.DISK_FULL, self._full, retry_after_ms=self._retry_ms)
        if self._low and not essential:
            raise ServiceError(Reason.DISK_FULL, self._low, retry_after_ms=self._retry_ms)

    def note_full(self, message: str, now_ms: int) -> bool:
        """The disk refused a write: try again later. True if it had not before."""
        changed = now_ms >= self._full_until_ms
        self._full = message
        self._full_until_ms = now_ms + self._retry_ms
        return changed

    def note_refused(self, now_ms: int) -> None:
        """The disk refused a write for another reason, such as being read-only."""
        self._refused_until_ms = now_ms + _REFUSED_MS

    def refuses(self, now_ms: int) -> bool:
        """True while appends of clients are refused, or were within the last seconds."""
        lately_ms = now_ms - _REFUSED_MS + self._retry_ms
        full = self._full_until_ms > lately_ms and self._full_until_ms > 0
        return bool(self._low) or full or self._refused_until_ms > now_ms

    def note_usage(self, total_bytes: int, free_bytes: int) -> bool:
        """Take in the usage of the file system. True if that changes whether appends are
        refused."""
        self._appended_bytes = 0
        reserve = min(self._reserve_bytes, total_bytes // _RESERVE_PARTS_MAX)
        low = free_bytes < reserve
        changed = low != bool(self._low)
        self._low = (
            f"only {free_bytes} bytes are free on the disk, {reserve} are kept as a reserve: "
            "free up disk space, or lower retention.ms or retention.bytes"
            if low
            else ""
        )
        return changed

    def refusal(self, now_ms: int) -> str:
        """Why appends of clients are refused; empty: they are not."""
        return self._low or (self._full if self.refuses(now_ms) else "")

    @property
    def is_low(self) -> bool:
        """True while appends of clients are refused to keep the reserve."""
        return bool(self._low)

    def note_append(self, size_bytes: int) -> bool:
        """Count appended bytes. True if so many were appended that the usage is worth a look."""
        self._appended_bytes += size_bytes
        return self._appended_bytes >= self._look_after_bytes


class Disk:
    """Everything runs on the event loop."""

    def __init__(
        self, config: BrokerConfig, clock: Clock, directory: LogDirectory, reads: ReadPool
    ) -> None:
        self._clock = clock
        self._directory = directory
        self._reads = reads
        self._room = DiskRoom(
            config.disk_reserve_bytes, config.disk_retry_ms, config.disk_look_after_bytes
        )
        # True while a thread asks for the usage.
        self._asking = False
        # Why the whole log directory failed: nothing here works then (invariant 32).
        self.offline: StorageError | None = None
        # Called once, when that happens.
        self.on_offline: Callable[[StorageError], None] | None = None

    def take_room(self, size_bytes: int, *, essential: bool) -> None:
        """Refuse an append at once while the disk is known to be full; see ``DiskRoom``."""
        self._room.check(self._clock.monotonic_ms(), essential=essential)
        if self._room.note_append(size_bytes) and not self._asking:
            self._asking = True
            self._reads.submit(self._directory.disk_usage, self._usage_read)

    def _usage_read(self, usage: tuple[int, int] | None, error: BaseException | None) -> None:
        self._asking = False
        if usage is not None:
            self.note_usage(usage)

    def note_usage(self, usage: tuple[int, int]) -> None:
        """Take in (total, free) bytes of the disk."""
        if not self._room.note_usage(*usage):
            return
        facts = {"free_bytes": usage[1], "total_bytes": usage[0]}
        if self._room.is_low:
            _log.warning("disk is nearly full, appends are refused", **facts)
        else:
            _log.info("disk has room again, appends are taken", **facts)

    @property
    def refuses(self) -> bool:
        """True while appends are refused for lack of space or rights: others should lead."""
        return self._room.refuses(self._clock.monotonic_ms())

    @property
    def refusal(self) -> str:
        """Why appends are refused for lack of space; empty: they are not."""
        return self._room.refusal(self._clock.monotonic_ms())

    def note_refusal(self, error: StorageError) -> bool:
        """True if the error says that the disk refused something for lack of space or rights."""
        now_ms = self._clock.monotonic_ms()
        if isinstance(error, DiskFullError):
            if self._room.note_full(str(error), now_ms):
                _log.warning("disk is full, appends are refused", reason=str(error))
            return True
        if isinstance(error, DiskRefusedError):
            self._room.note_refused(now_ms)
            return True
        return False

    def go_offline(self, error: StorageError) -> None:
        """The log directory failed."""
        if self.offline is not None:
            return
        self.offline = error
        _log.error("log directory is offline", reason=str(error))
        if self.on_offline is not None:
            self.on_offline(error)
