"""Takes a cut, has its partitions copied, and assembles the next backup point."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple, Protocol

from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.backup.format.point import (
    PartitionBackup,
    Point,
    TopicBackup,
    with_deleted_topics,
)
from millstream_server.backup.rounds.cut import CUT_EXPIRY_S, Cut
from millstream_server.storage.model.log_key import LogKey

# A final cut delays sealing and compaction, so larger backlogs are copied before it.
_BACKLOG_BYTES = 16 * 1024 * 1024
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
        self, cuts: Cuts, copy: Copy, previous: Point | None, *, sequence: int, retention_ms: int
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

    async def run(self) -> RoundResult:
        """Return the next point. Raises ServiceError if no consistent point can be taken."""
        for pause_s in _PAUSES_S:
            try:
                return await self._attempt(is_last=False)
            except ServiceError as error:
                if error.reason in _FINAL:
                    raise
            await asyncio.sleep(pause_s)
        return await self._attempt(is_last=True)

    async def _attempt(self, *, is_last: bool) -> RoundResult:
        async with self._cut(is_final=False) as cut:
            await self._copy_logs(cut)
        async with self._cut(is_final=True) as cut:
            problems = await self._copy_logs(cut)
        partitions, named = cut.partitions(), {}
        for key, problem in problems.items():
            topic, partition = partitions[key]
            named[topic, key.partition] = problem
            if partition.leader_id is not None and not is_last:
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
        problems, tasks = {}, []
        for key, (topic, partition) in cut.partitions().items():
            known = self._newest.get(key)
            new_count = partition.end_offset - (known.end_offset if known else 0)
            if partition.problem:
                problems[key] = partition.problem
            elif cut.is_final or new_count * partition.record_bytes >= _BACKLOG_BYTES:
                tasks.append(CopyTask(key, topic, known, partition.leader_id))
        results = await self._copy(cut, tasks) if tasks else {}
        for task in tasks:
            if isinstance(result := results[task.key], str):
                problems[task.key] = result
            else:
                self._newest[task.key] = result
        return problems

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
        tasks = [
            CopyTask(_key(topic, backup), topic.name, backup, None)
            for topic in topics
            for backup in topic.partitions
            if _key(topic, backup) not in backups
        ]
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
                    topic, partitions=tuple(known[_key(topic, old)] for old in topic.partitions)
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
