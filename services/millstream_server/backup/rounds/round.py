"""Takes a cut, has its partitions copied, and assembles the next backup point."""

import asyncio
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple, Protocol

from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.backup.copying.plan import CopyPlan
from millstream_server.backup.format.point import (
    PartitionBackup,
    Point,
    TopicBackup,
    with_deleted_topics,
)
from millstream_server.backup.rounds.checkpoints import Checkpoints
from millstream_server.backup.rounds.cut import CUT_EXPIRY_S, Cut, CutPartition
from millstream_server.storage.model.log_key import LogKey

# A final cut delays sealing and compaction, so larger backlogs are copied before it.
_BACKLOG_BYTES = 16 * 1024 * 1024
# A failure costs at most one step of a partition's copy, and an interruption a few steps.
_STEP_BYTES = 64 * 1024 * 1024
_STEPS_PER_CHECKPOINT = 18
# The pauses between attempts, which together outlast a failover.
_PAUSES_S = (0.1, 0.4, 1.0, 2.0, 4.0, 4.0, 4.0)
_FINAL = (Reason.UNSUPPORTED, Reason.PERMISSION_DENIED, Reason.UNAUTHENTICATED)


class Cuts(Protocol):
    """The cluster to back up. The methods raise ServiceError."""

    async def take(self, *, is_final: bool) -> Cut:
        """Capture the logs."""

    async def renew(self, cut_id: bytes, *, release: bool) -> None:
        """Postpone the expiry of a cut, or release it."""


class CopyTask(Struct, frozen=True):
    """A partition whose manifest must be brought up to date."""

    key: LogKey
    topic: str
    previous: PartitionBackup | None
    # The broker that has the captured log. None: only apply the retention and the erasures.
    leader_id: int | None
    # As in ``CopyPlan``.
    lost: tuple[str, ...] = ()
    is_deleted: bool = False

    def plan(self, common: CopyPlan) -> CopyPlan:
        """Return the plan for this partition."""
        lost = frozenset(self.lost)
        return replace(common, lost=lost, is_deleted=self.is_deleted, step_bytes=_STEP_BYTES)


#: Runs the copier, and returns each task's result or the reason why its log could not be copied.
#: An exception other than ServiceError fails the round at once.
Copy = Callable[[Cut, Sequence[CopyTask]], Awaitable[Mapping[LogKey, PartitionBackup | str]]]


class RoundResult(NamedTuple):
    """A point that is not stored yet."""

    point: Point
    cut: Cut
    # Why the point lacks the newest records of a partition, by topic name and partition number.
    problems: Mapping[tuple[str, int], str]


class Round:
    """The work between two points."""

    def __init__(
        self,
        cuts: Cuts,
        copy: Copy,
        previous: Point | None,
        *,
        sequence: int,
        retention_ms: int,
        checkpoints: Checkpoints | None = None,
    ) -> None:
        self._cuts = cuts
        self._copy = copy
        self._previous = previous
        self._previous_ms = previous.cut_ms if previous else 0
        self._sequence = sequence
        self._retention_ms = retention_ms
        self._committed = {
            _key(topic, backup): backup
            for topic in (previous.topics if previous else ())
            for backup in topic.partitions
        }
        # Each attempt continues from the manifests of the earlier ones.
        self._newest = dict(self._committed)
        self._checkpoints = checkpoints
        # The names of missing and corrupt objects, by their folder below the root.
        self._lost: defaultdict[str, list[str]] = defaultdict(list)
        # The highest offsets at which the copies of several steps have failed.
        self._failed_at: dict[LogKey, int] = {}

    async def run(self, lost_keys: Iterable[str] = ()) -> RoundResult:
        """Return the next point, in which the objects with ``lost_keys`` are replaced. Raises
        StoreError, and ServiceError if no consistent point can be taken."""
        self._lost.clear()
        for key in lost_keys:
            path, _, name = key.rpartition("/")
            self._lost[path[path.rfind("/data/") :]].append(name)
        if self._checkpoints and self._newest == self._committed:
            self._newest |= await self._checkpoints.load()
        pauses = deque(_PAUSES_S)
        while True:
            failed_at = dict(self._failed_at)
            try:
                return await self._attempt(is_last=not pauses)
            except ServiceError as error:
                if self._failed_at != failed_at:  # A long copy may meet any number of failovers.
                    pauses = deque(_PAUSES_S)
                if error.reason in _FINAL or not pauses:
                    raise
            await asyncio.sleep(pauses.popleft())

    async def _attempt(self, *, is_last: bool) -> RoundResult:
        async with self._cut(is_final=False) as cut:
            await self._copy_logs(cut)
        async with self._cut(is_final=True) as cut:
            problems = await self._copy_logs(cut)
        partitions, named = cut.partitions(), {}
        for key, problem in problems.items():
            topic, partition = partitions[key]
            named[topic, key.partition] = problem
            # A point without the partition turns its uncommitted copy into garbage.
            has_progress = self._newest.get(key) != self._committed.get(key)
            if (partition.leader_id is not None or has_progress) and not is_last:
                raise ServiceError(Reason.UNAVAILABLE, problem)
            if partition.may_have_commits_since(self._previous_ms):
                raise ServiceError(
                    Reason.UNAVAILABLE,
                    f"a backup without partition {key.partition} of {topic} could split a "
                    f"transaction, but that partition cannot be copied: {problem}",
                )
        backups = {
            key: replace(self._newest[key], stale_since_ms=None)
            for key in partitions
            if key not in problems
        }
        return RoundResult(await self._point(cut, backups), cut, named)

    async def _copy_logs(self, cut: Cut) -> dict[LogKey, str]:
        """Return the problems of the partitions that were not copied."""
        partitions = cut.partitions()
        problems = {key: each.problem for key, (_, each) in partitions.items() if each.problem}
        waiting = deque(
            key
            for key, (_, each) in partitions.items()
            if key not in problems and (cut.is_final or self._backlog(key, each) >= _BACKLOG_BYTES)
        )
        ends: dict[LogKey, int] = {}
        while waiting:
            tasks, size_bytes = [], 0
            while waiting and size_bytes < _STEPS_PER_CHECKPOINT * _STEP_BYTES:
                topic, partition = partitions[key := waiting.popleft()]
                size_bytes += min(self._backlog(key, partition), _STEP_BYTES)
                known = self._newest.get(key)
                tasks.append(CopyTask(key, topic, known, partition.leader_id, self._lost_in(key)))
            for key, result in (await self._copy(cut, tasks)).items():
                if isinstance(result, str):
                    problems[key] = result
                    continue
                self._newest[key] = result
                if result.is_partial and result.end_offset <= ends.get(key, 0):
                    problems[key] = "its leader changed during the copy"
                elif result.is_partial:
                    ends[key] = result.end_offset
                    waiting.append(key)
            if self._checkpoints and size_bytes >= _BACKLOG_BYTES:
                await self._checkpoints.save(
                    item for item in self._newest.items() if item[1] != self._committed.get(item[0])
                )
        self._retry_if_advanced({key: ends[key] for key in problems if key in ends}, problems)
        return problems

    def _retry_if_advanced(
        self, ends: Mapping[LogKey, int], problems: Mapping[LogKey, str]
    ) -> None:
        """Fail the attempt if a copy failed at a higher offset than ever before."""
        if advanced := {key: end for key, end in ends.items() if end > self._failed_at.get(key, 0)}:
            self._failed_at |= advanced
            raise ServiceError(Reason.UNAVAILABLE, problems[next(iter(advanced))])

    def _backlog(self, key: LogKey, partition: CutPartition) -> int:
        known = self._newest.get(key)
        return (
            max(0, partition.end_offset - (known.end_offset if known else 0))
            * partition.record_bytes
        )

    def _lost_in(self, key: LogKey) -> tuple[str, ...]:
        return tuple(self._lost.get(PartitionFolder("", "", *key).path, ()))

    async def _point(self, cut: Cut, backups: dict[LogKey, PartitionBackup]) -> Point:
        """Add the previous point's manifests of unavailable partitions and deleted topics."""
        known = self._committed | backups
        existing = [
            TopicBackup(
                name=topic.name,
                topic_id=topic.topic_id.hex(),
                settings=topic.settings,
                partitions=tuple(
                    known[key]
                    for number in range(len(topic.partitions))
                    if (key := LogKey(topic.topic_id, number)) in known
                ),
            )
            for topic in cut.topics
        ]
        topics = with_deleted_topics(self._previous, existing, cut.cut_ms, self._retention_ms)
        tasks = []
        for topic in topics:
            is_deleted = topic.deleted_ms is not None
            for backup in topic.partitions:
                key = _key(topic, backup)
                # An unavailable partition is repaired when its log can be read again.
                lost = self._lost_in(key) if is_deleted else ()
                if backup.manifest.name in lost:
                    del known[key]
                elif key not in backups:
                    tasks.append(CopyTask(key, topic.name, backup, None, lost, is_deleted))
        existing_ids = {topic.topic_id for topic in cut.topics}
        for key, result in (await self._copy(cut, tasks) if tasks else {}).items():
            if isinstance(result, str):
                raise ServiceError(Reason.UNAVAILABLE, result)
            since_ms = known[key].stale_since_ms or self._previous_ms
            known[key] = replace(
                result, stale_since_ms=since_ms if key.topic_id in existing_ids else None
            )
        return Point(
            cluster_id=cut.cluster_id,
            sequence=self._sequence,
            cut_ms=cut.cut_ms,
            metadata=cut.metadata,
            topics=tuple(
                replace(
                    topic,
                    partitions=tuple(
                        filter(None, (known.get(_key(topic, old)) for old in topic.partitions))
                    ),
                )
                for topic in topics
            ),
        )

    @asynccontextmanager
    async def _cut(self, *, is_final: bool) -> AsyncIterator[Cut]:
        cut = await self._cuts.take(is_final=is_final)
        renewing = asyncio.create_task(self._keep_renewing(cut), name="backup-renews-cut")
        try:
            yield cut
        finally:
            renewing.cancel()
            with suppress(ServiceError):  # The cut then expires.
                await self._cuts.renew(cut.cut_id, release=True)

    async def _keep_renewing(self, cut: Cut) -> None:
        while True:
            await asyncio.sleep(CUT_EXPIRY_S / 6)
            with suppress(ServiceError):  # If the cut expires, reading its logs fails.
                await self._cuts.renew(cut.cut_id, release=False)


def _key(topic: TopicBackup, backup: PartitionBackup) -> LogKey:
    return LogKey(bytes.fromhex(topic.topic_id), backup.partition)
