"""Decides when to roll a log for sealing, which rewrites run next, and how much disk space they
may use, without I/O."""

from typing import NamedTuple

from millstream.shared.backoff import Backoff
from millstream_metadata.image import Image
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.broker.resources.disk_shares import tight_below_bytes
from millstream_server.logs.parsers.topic_parsers import parsers_for
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.seal_plan import RewriteKind

# A log is quiet after this fraction of log.seal.ms without an append. Its tail is then sealed if it
# has this fraction of log.seal.bytes.
QUIET_MS_PARTS = 20
_QUIET_BYTES_PARTS = 32
# One in this many rewrites is the one that has waited longest, so that merges cannot starve.
_OLDEST_EVERY = 8
# After this many consecutive failures, the health check reports a rewrite.
_PERSISTENT_FAILURES = 3
# The usual memory of a sealing worker. All of them may take this fraction of the broker's memory.
_WORKER_MEMORY_BYTES = 200_000_000
_WORKERS_MEMORY_PARTS = 4


class TailWatcher:
    """Watches the active segment of one log. Times are monotonic."""

    __slots__ = ("_base_offset", "_began_ms", "_grew_ms", "_size_bytes")

    def __init__(self) -> None:
        self._base_offset = 0
        self._size_bytes = 0
        self._began_ms = 0
        self._grew_ms = 0

    def observe(self, base_offset: int, size_bytes: int, now_ms: int) -> None:
        """Record the current state of the active segment."""
        if base_offset != self._base_offset or not self._size_bytes:
            self._began_ms = self._grew_ms = now_ms
        elif size_bytes != self._size_bytes:
            self._grew_ms = now_ms
        self._base_offset = base_offset
        self._size_bytes = size_bytes

    def is_due(self, seal_bytes: int, seal_ms: int, now_ms: int) -> bool:
        """Return True if the segment should be rolled, so that it can be sealed."""
        is_quiet = now_ms - self._grew_ms >= seal_ms // QUIET_MS_PARTS
        enough_bytes = seal_bytes // _QUIET_BYTES_PARTS if is_quiet else seal_bytes
        is_old = now_ms - self._began_ms >= seal_ms
        return self._size_bytes > 0 and (is_old or self._size_bytes >= enough_bytes)


class RewriteQueue:
    """The logs that wait for a rewrite: by urgency, and then in the order of their arrival."""

    def __init__(self) -> None:
        self._kinds: dict[LogKey, RewriteKind] = {}
        self._by_kind: dict[RewriteKind, dict[LogKey, None]] = {
            kind: {} for kind in sorted(RewriteKind)
        }
        self._taken = 0

    def __len__(self) -> int:
        return len(self._kinds)

    def kind_of(self, key: LogKey) -> RewriteKind | None:
        """Return the urgency with which a log waits, or None if it does not."""
        return self._kinds.get(key)

    def put(self, key: LogKey, kind: RewriteKind) -> None:
        """Add a log, or change the urgency of a log that is already waiting."""
        former = self._kinds.get(key, kind)
        if former != kind:
            del self._by_kind[former][key]
        self._kinds[key] = kind
        self._by_kind[kind][key] = None

    def take(self) -> LogKey:
        """Remove and return the next log. The queue must not be empty."""
        self._taken += 1
        most_urgent = next(keys for keys in self._by_kind.values() if keys)
        key = next(iter(most_urgent if self._taken % _OLDEST_EVERY else self._kinds))
        del self._by_kind[self._kinds.pop(key)][key]
        return key


class WorkerLimit(NamedTuple):
    """How many logs a broker may rewrite at once while sealing is behind."""

    workers: int
    #: How an operator can raise the limit.
    remedy: str


def worker_limit(
    config: BrokerConfig, *, receives_records: bool, has_ample_space: bool
) -> WorkerLimit:
    """Return the lowest limit that the setting and the broker's resources impose. New records keep
    a processor to themselves, and rewrites that must borrow disk space run one at a time."""
    limits = {
        "raise log.seal.workers": config.seal_workers_max,
        "add processors": config.processors - receives_records,
        "add memory": config.memory_bytes // _WORKERS_MEMORY_PARTS // _WORKER_MEMORY_BYTES,
    }
    if not has_ample_space:
        limits["free disk space"] = 1
    workers = max(1, min(limits.values()))
    remedies = [remedy for remedy, limit in limits.items() if limit <= workers]
    return WorkerLimit(workers, " and ".join(remedies))


def sealing_parsers(image: Image, key: LogKey, log_topics: LogTopics) -> bytes:
    """Return ``RewriteJob.parsers`` for a log, whose topic may just have been deleted."""
    topic = image.topics.get(key.topic_id)
    return b"" if topic is None else parsers_for(image, topic.name, log_topics).encoded


def ample_bytes(source_bytes: int, total_bytes: int) -> int:
    """Return the free space from which rewrites cannot affect appends, even if their results are
    several times as large as their sources."""
    return tight_below_bytes(total_bytes) + 4 * source_bytes


def free_bytes_min(kind: RewriteKind, reserve_bytes: int) -> int:
    """Return the disk space that a rewrite must leave free while it runs.

    Trimming and sealing usually free space, so they may borrow from the reserve. Other
    rewrites must not bring the broker close to rejecting appends.
    """
    if kind is RewriteKind.TRIM:
        return reserve_bytes // 8
    return reserve_bytes // 2 if kind is RewriteKind.SEAL else 2 * reserve_bytes


class RewriteBackoffs:
    """The consecutive failures of one log's rewrites. Each kind backs off by itself, so that a
    merge that keeps failing does not stop sealing or trimming. Times are monotonic."""

    __slots__ = ("_by_kind",)

    def __init__(self) -> None:
        self._by_kind: dict[RewriteKind, Backoff] = {}

    def __bool__(self) -> bool:
        return bool(self._by_kind)

    def add(self, kind: RewriteKind, reason: str, first_delay_ms: int, now_ms: int) -> int:
        """Record a failure, and return the delay before the retry."""
        backoff = self._by_kind.setdefault(kind, Backoff(first_delay_ms))
        backoff.fail(reason, now_ms)
        return backoff.retry_at_ms - now_ms

    def delays(self, kind: RewriteKind, now_ms: int) -> bool:
        """Return True if it is too early to retry."""
        return kind in self._by_kind and now_ms < self._by_kind[kind].retry_at_ms

    def clear(self, kind: RewriteKind) -> None:
        """Forget the failures of a rewrite that has succeeded."""
        self._by_kind.pop(kind, None)

    def clear_due(self, now_ms: int) -> None:
        """Forget the failures whose retry is due, because the log no longer needs a rewrite."""
        for kind in RewriteKind:
            if not self.delays(kind, now_ms):
                self.clear(kind)

    @property
    def persistent_reason(self) -> str:
        """Why the most urgent rewrite keeps failing, or an empty string."""
        for _, backoff in sorted(self._by_kind.items()):
            if backoff.failures >= _PERSISTENT_FAILURES:
                return backoff.reason
        return ""
