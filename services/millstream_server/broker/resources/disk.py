"""Tracks the free space, write errors and failure of the log directory's disk.

Appends are rejected before the disk is completely full. The remaining space is reserved for writes
that must continue: checkpoints, committed offsets and, if the broker shares its disk with a
metadata node, the Raft journal. A metadata node must stop its process if it cannot write its
journal. Before the reserve is reached, ``disk_shares.py`` rejects the topics that grow fastest.
"""

from collections.abc import Callable, Mapping
from functools import partial
from math import inf

import structlog

from millstream.shared.wording import format_size
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.broker.resources.disk_shares import (
    DiskShares,
    exceeds_share,
    shared_bytes,
    short_below_bytes,
    tight_below_bytes,
)
from millstream_server.broker.resources.jobs import JobRunner, run_job
from millstream_server.broker.resources.read_pool import ReadPool
from millstream_server.broker.state.partition import Partition
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.storage.directory import LogDirectory
from millstream_server.storage.model.errors import DiskFullError, DiskRefusedError, StorageError
from millstream_server.storage.writer import DirectoryWriter

_log = structlog.get_logger()
# The reserve is at most this fraction of the disk, so that a small disk remains usable.
_RESERVE_PARTS_MAX = 20
# After a rejected write, the disk is reported as rejecting writes for this long. Otherwise
# leadership would move back and forth.
_REFUSED_MS = 5_000
# A follower's request to reject topics expires after this long. It is repeated every second.
_FOLLOWER_REQUEST_MS = 5_000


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
        self._full = message
        self.was_short = True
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

    def reserve_of(self, total_bytes: int) -> int:
        """Return the reserve of a disk of this size."""
        return min(self._reserve_bytes, total_bytes // _RESERVE_PARTS_MAX)

    def note_usage(self, total_bytes: int, free_bytes: int) -> bool:
        """Record the usage of the file system. Return True if this changes whether appends are
        rejected."""
        reserve = self.reserve_of(total_bytes)
        low = free_bytes < reserve
        changed = low != bool(self._low)
        self.was_short |= low
        self._low = (
            f"the disk has less free space than its reserve of {format_size(reserve)}: free up "
            "disk space, run `millstream topic trim TOPIC -o POSITION`, or lower retention.ms or "
            "retention.bytes"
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
        self,
        config: BrokerConfig,
        clock: Clock,
        directory: LogDirectory,
        writer: DirectoryWriter,
        reads: ReadPool,
    ) -> None:
        self._clock = clock
        self._directory = directory
        self._reads = reads
        self._space = DiskSpace(config.disk_reserve_bytes, config.disk_retry_ms)
        self._writer = writer
        self._retry_ms = config.disk_retry_ms
        self._look_after_bytes = config.disk_look_after_bytes
        self._shares = DiskShares()
        # By node id, when a follower's request expires, and the topics that fill its disk.
        self._followers: dict[int, tuple[int, frozenset[bytes]]] = {}
        # All bytes appended so far, and the values of that count at which the disk usage is read
        # again, at which space is short, and at which the disk is full.
        self._appended_bytes = 0
        self._look_at_bytes = config.disk_look_after_bytes
        self._short_at_bytes = inf
        self._full_at_bytes = 0
        # The value of that count at which the logs are well above the broker's disk limit.
        self._over_limit_at_bytes = inf
        #: The size of the disk, or 0 while it is unknown.
        self.total_bytes = 0
        self.reserve_bytes = config.disk_reserve_bytes
        # Called when a topic has used up its share of the disk.
        self.on_exhausted: Callable[[], None] = lambda: None
        #: True while the files of a rewrite take space that will be returned. Appends are not
        #: rejected for that space, because the rewrite stops if they need it.
        self.is_lending = False
        # True while a thread reads the disk usage.
        self._asking = False
        # The error with which the whole log directory failed. No partition is served after that
        # (invariant 32, syncs).
        self.offline: StorageError | None = None
        # Called once, when the log directory fails.
        self.on_offline: Callable[[StorageError], None] | None = None

    def reserve_space(self, size_bytes: int, partition: Partition, *, essential: bool) -> None:
        """Count an append. Raises ServiceError if the disk is known to be full, and on a leader
        also if the topic has used up its share of a replica's disk."""
        if self._space.was_short:
            self._space.check(self._clock.monotonic_ms(), essential=essential)
        if not essential:
            if self._followers and partition.leading:
                self._check_followers(partition)
            if self._appended_bytes + size_bytes > self._short_at_bytes:
                self._take_share(size_bytes, partition)
        self._appended_bytes += size_bytes
        if self._appended_bytes >= self._look_at_bytes and not self._asking:
            self._asking = True
            done = partial(self._usage_read, self._written_bytes - size_bytes)
            self._reads.submit(self._directory.disk_usage, done)

    def check_accepted(self, partition: Partition) -> None:
        """Raise ServiceError if all clients' appends to a partition are currently rejected."""
        self._space.check(self._clock.monotonic_ms(), essential=False)
        self._check_followers(partition)
        if partition.topic_id in self._shares.exhausted:
            raise self._share_error(partition.node_id, partition)

    def _check_followers(self, partition: Partition) -> None:
        now_ms = self._clock.monotonic_ms()
        for node_id, (until_ms, topic_ids) in tuple(self._followers.items()):
            if until_ms <= now_ms:
                del self._followers[node_id]
            elif partition.topic_id in topic_ids and node_id in partition.in_sync.committed:
                raise self._share_error(node_id, partition)

    def _take_share(self, size_bytes: int, partition: Partition) -> None:
        topic_id = partition.topic_id
        if partition.leading and (
            topic_id in self._shares.exhausted or exceeds_share(size_bytes, self._shared_after(0))
        ):
            raise self._share_error(partition.node_id, partition)
        if self._shares.count(topic_id, size_bytes, self._shared_after(size_bytes)):
            _log.warning(
                "disk is nearly full, rejecting appends to the topic that grows fastest",
                topic=partition.topic,
                free_bytes=self.free_bytes,
                total_bytes=self.total_bytes,
            )
            self.on_exhausted()

    def _shared_after(self, size_bytes: int) -> int:
        return shared_bytes(self.spare_bytes - size_bytes, self.reserve_bytes)

    def allows_growth(self, topic_id: bytes, size_bytes: int) -> bool:
        """Return True if a rewrite may enlarge a topic by this much, without harm to appends."""
        if size_bytes <= 0 or self._appended_bytes + size_bytes <= self._short_at_bytes:
            return True
        spare_bytes = self.spare_bytes - size_bytes
        is_ample = self._shares.has_ample_share(topic_id, size_bytes, spare_bytes)
        return is_ample and 2 * spare_bytes >= self.reserve_bytes

    def note_growth(self, topic_id: bytes, size_bytes: int) -> None:
        """Count growth that ``allows_growth`` has just allowed towards the topic's share."""
        if size_bytes > 0 and self.is_short:
            self._shares.count(topic_id, size_bytes, self._shared_after(size_bytes))

    def _share_error(self, node_id: int, partition: Partition) -> ServiceError:
        return ServiceError(
            Reason.DISK_FULL,
            f"the disk of broker {node_id} is nearly full, and topic {partition.topic!r} grows too "
            "fast for the remaining space: free up disk space, trim the topic, or lower its "
            "retention.ms or retention.bytes",
            retry_after_ms=self._retry_ms,
        )

    def note_follower(self, node_id: int, topic_ids: frozenset[bytes]) -> None:
        """Record the topics that have used up their share of a follower's disk."""
        self._followers[node_id] = (self._clock.monotonic_ms() + _FOLLOWER_REQUEST_MS, topic_ids)

    def note_sizes(self, sizes: Mapping[bytes, int]) -> None:
        """Record the size of each topic on this disk, by topic id."""
        rejected = self._shares.exhausted
        self._shares.note_sizes(sizes, self._shared_after(0))
        self._log_accepted(rejected)

    def note_headroom(self, size_bytes: int) -> None:
        """Record by how much the logs may grow until they are well above the disk limit."""
        self._over_limit_at_bytes = self._appended_bytes + size_bytes

    def _log_accepted(self, rejected: frozenset[bytes]) -> None:
        if accepted := rejected - self._shares.exhausted:
            _log.info("disk space was freed, accepting topics again", topic_count=len(accepted))

    @property
    def rejected_topic_ids(self) -> frozenset[bytes]:
        """The topics that have used up their share of this disk. Any thread may read them."""
        return self._shares.exhausted

    @property
    def is_short(self) -> bool:
        """True while the growth of topics is limited."""
        return self._appended_bytes > self._short_at_bytes

    @property
    def is_tight(self) -> bool:
        """True if space will soon be short, or the logs are well above the disk limit."""
        is_over_limit = self._appended_bytes > self._over_limit_at_bytes
        return is_over_limit or self.free_bytes < tight_below_bytes(self.total_bytes)

    @property
    def free_bytes(self) -> int:
        """The free space, less the appends since it was read."""
        return max(0, self._full_at_bytes - self._appended_bytes)

    @property
    def spare_bytes(self) -> int:
        """The free space above the reserve."""
        return max(0, self.free_bytes - self.reserve_bytes)

    @property
    def _written_bytes(self) -> int:
        """The bytes of all completed appends."""
        return self._appended_bytes - self._writer.waiting_bytes

    def note_first_usage(self, usage: tuple[int, int]) -> None:
        """Record the disk's total and free bytes, as they were read before any append."""
        self._note_usage(usage, 0)

    async def read_usage(self, thread: JobRunner) -> tuple[int, int]:
        """Read, record and return the disk's total and free bytes. Raises OSError."""
        written_bytes = self._written_bytes
        usage = await run_job(thread, self._directory.disk_usage)
        self._note_usage(usage, written_bytes)
        return usage

    def _usage_read(
        self, written_bytes: int, usage: tuple[int, int] | None, error: BaseException | None
    ) -> None:
        self._asking = False
        if usage is not None:
            self._note_usage(usage, written_bytes)

    def _note_usage(self, usage: tuple[int, int], written_bytes: int) -> None:
        """``written_bytes`` is from before the usage was read, which may lack later appends."""
        self.total_bytes, free_bytes = usage
        if self.is_lending:
            free_bytes = max(free_bytes, self._full_at_bytes - written_bytes)
        self._look_at_bytes = self._appended_bytes + self._look_after_bytes
        self._full_at_bytes = written_bytes + free_bytes
        if self.total_bytes:  # Some network file systems report no size.
            self.reserve_bytes = self._space.reserve_of(self.total_bytes)
            self._short_at_bytes = self._full_at_bytes - short_below_bytes(self.total_bytes)
        if not self.is_short:
            rejected = self._shares.exhausted
            self._shares = DiskShares()
            self._log_accepted(rejected)
        if not self._space.note_usage(self.total_bytes, free_bytes):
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
