"""``AsyncAdmin``: manages topics, groups and records from an asyncio program."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from types import TracebackType
from typing import Any, Self, TypeVar, Unpack

from millstream._admin import cluster as _cluster
from millstream._admin import groups as _groups
from millstream._admin import logs as _logs
from millstream._admin import replicas as _replicas
from millstream._admin import topics as _topics
from millstream._admin.flow import Ask, Flow, Pause, RequestSession
from millstream._admin.types import (
    BrokerInfo,
    ClusterDescription,
    ConfigValue,
    GroupDescription,
    GroupListing,
    GroupOffset,
    LogDirInfo,
    NewTopic,
    OffsetInfo,
    OffsetSpec,
    PartitionReassignments,
    QuorumDescription,
)
from millstream._client.async_client import AsyncClient
from millstream._client.clock import Clock
from millstream._client.cluster import TopicInfo
from millstream._client.config import AdminConfig
from millstream._client.offsets import OffsetAndMetadata, TopicPartition
from millstream._client.options import AdminOptions
from millstream._client.retry import Random
from millstream._errors import MillstreamError, TimedOutError

T = TypeVar("T")


class AsyncAdmin:
    """Manages a cluster.

    Use it as ``async with AsyncAdmin(bootstrap_servers="…") as admin``, or call ``start`` and
    ``close``. Calls with several items try all of them, then raise the first error, with all errors
    in ``failures``. Every call may also raise TimedOutError after default.api.timeout.ms, and
    ClientClosedError.

    The constructor raises InvalidConfigError.
    """

    def __init__(
        self,
        config: Mapping[str, Any] | None = None,
        /,
        *,
        clock: Clock | None = None,
        chance: Random | None = None,
        **options: Unpack[AdminOptions],
    ) -> None:
        self._config = AdminConfig.resolve(config, **options)
        self._client = AsyncClient(self._config, clock=clock, random=chance)
        self._session = RequestSession()
        self._client.cluster.subscribe(self._session.on_cluster_change)

    @classmethod
    def from_config(cls, config: Mapping[str, Any], **options: Unpack[AdminOptions]) -> Self:
        """Create an admin client from a mapping with Kafka's keys."""
        return cls(config, **options)

    async def start(self) -> None:
        """Connect. Raises UnavailableError or TimedOutError if no broker answers."""
        await self._client.start()

    async def close(self) -> None:
        """Close all connections. May be called twice."""
        await self._client.close()

    async def stop(self) -> None:
        """Same as ``close``."""
        await self.close()

    async def __aenter__(self) -> Self:
        """Start."""
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close."""
        await self.close()

    async def _run(self, flow: Flow[T], timeout: float | None = None) -> T:
        """Run a flow to its end."""
        limit_ms = self._config.default_api_timeout_ms if timeout is None else int(timeout * 1000)
        deadline_ms = self._client.now_ms() + limit_ms
        try:
            step = next(flow)
            while True:
                try:
                    answer = await self._answer(step, deadline_ms)
                except MillstreamError as error:
                    step = flow.throw(error)
                else:
                    step = flow.send(answer)
        except StopIteration as end:
            result: T = end.value
            return result

    async def _answer(self, step: Ask | Pause, deadline_ms: int) -> Any:
        client = self._client
        left_ms = deadline_ms - client.now_ms()
        if left_ms <= 0:
            raise TimedOutError("the call timed out", indeterminate=False)
        if isinstance(step, Pause):
            await asyncio.sleep(min(step.delay_ms, left_ms) / 1000)
            return None
        if step.group_id is not None:
            return await client.call_group(
                step.group_id, step.method, step.request, timeout_ms=left_ms
            )
        return await client.call(
            step.method, step.request, address=step.address, timeout_ms=left_ms
        )

    async def create_topics(
        self, topics: Iterable[NewTopic | str], *, validate_only: bool = False
    ) -> list[TopicInfo]:
        """Create topics; for a plain name the cluster's defaults apply. Returns them with their
        ids.

        Raises TopicAlreadyExistsError, InvalidTopicNameError, InvalidPartitionCountError,
        InvalidReplicationFactorError or InvalidConfigError.
        """
        return await self._run(_topics.create_topics(self._session, topics, validate_only))

    async def delete_topics(self, names: Iterable[str]) -> None:
        """Delete topics with their records. Raises UnknownTopicError."""
        await self._run(_topics.delete_topics(self._session, names))

    async def list_topics(self, *, include_internal: bool = False) -> list[TopicInfo]:
        """All topics, sorted by name."""
        return await self._run(_topics.list_topics(include_internal))

    async def describe_topics(self, names: Iterable[str]) -> list[TopicInfo]:
        """These topics, in the same order, with their replicas. Raises UnknownTopicError."""
        return await self._run(_topics.describe_topics(names))

    async def create_partitions(
        self, totals: Mapping[str, int], *, validate_only: bool = False
    ) -> list[TopicInfo]:
        """Add partitions to topics, up to a total of ``totals[name]``.

        Raises UnknownTopicError or InvalidPartitionCountError.
        """
        return await self._run(_topics.create_partitions(self._session, totals, validate_only))

    async def describe_configs(self, topics: Iterable[str]) -> dict[str, dict[str, ConfigValue]]:
        """The configuration of the topics, by topic and key. Raises UnknownTopicError."""
        return await self._run(_topics.describe_configs(topics))

    async def alter_configs(
        self,
        changes: Mapping[str, Mapping[str, object | None]],
        *,
        validate_only: bool = False,
    ) -> None:
        """Set configuration keys of topics; None removes a setting, other keys do not change.

        Raises UnknownTopicError or InvalidConfigError; the keys of a topic change together or not
        at all.
        """
        await self._run(_topics.alter_configs(self._session, changes, validate_only))

    async def describe_cluster(self) -> ClusterDescription:
        """The nodes and the active controller."""
        return await self._run(_cluster.describe_cluster())

    async def unregister_node(self, node_id: int) -> None:
        """Remove the registration of a broker or coordinator that will not return. Raises
        UnknownNodeError, and NodeInUseError if it is alive, has replicas or owns shards."""
        await self._run(_cluster.unregister_node(self._session, node_id))

    async def elect_leaders(
        self,
        kind: str = "preferred",
        partitions: Mapping[TopicPartition, int | None] | Iterable[TopicPartition] | None = None,
    ) -> dict[TopicPartition, int]:
        """Elect leaders for these partitions (None: for all that need it); returns the leaders.

        "preferred" makes the first replica the leader, if it is in sync. "unclean" gives partitions
        without a leader any replica as leader, which may lose acknowledged records; a mapping
        chooses the replica. Raises EligibleLeadersNotAvailableError, and ElectionNotNeededError for
        unclean elections of partitions with a leader.
        """
        return await self._run(_replicas.elect_leaders(self._session, kind, partitions))

    async def alter_partition_reassignments(
        self,
        targets: Mapping[TopicPartition, Sequence[int] | int | None],
        *,
        throttle_bytes_per_s: int | None = None,
        validate_only: bool = False,
    ) -> dict[TopicPartition, tuple[int, ...]]:
        """Move partitions to these brokers, or to this number of brokers, which the cluster then
        chooses; None cancels a move. Returns the final replicas. The throttle (bytes per second and
        leader; 0: no limit) applies to all moves in the cluster; None does not change it.

        Raises InvalidReplicaAssignmentError, InvalidReplicationFactorError or
        NoReassignmentInProgressError.
        """
        return await self._run(
            _replicas.alter_partition_reassignments(
                self._session, targets, throttle_bytes_per_s, validate_only
            )
        )

    async def list_partition_reassignments(
        self, topics: Iterable[str] = ()
    ) -> PartitionReassignments:
        """The partitions that are being moved, of these topics (by default of all)."""
        return await self._run(_replicas.list_partition_reassignments(topics))

    async def describe_brokers(self) -> list[BrokerInfo]:
        """The brokers with the number of partitions they hold, sorted by id."""
        return await self._run(_cluster.describe_brokers())

    async def decommission_broker(self, node_id: int, *, cancel: bool = False) -> int:
        """Remove a broker from the cluster: it gets no new replicas, and its replicas are moved
        away step by step; ``describe_brokers`` shows how many are left. ``cancel`` stops this.
        Returns how many replicas it has. Raises UnknownNodeError or InvalidReplicationFactorError.
        """
        return await self._run(_cluster.decommission_broker(self._session, node_id, cancel))

    async def drain_broker(self, node_id: int) -> None:
        """Move all leaderships and coordinator shards away from a node until it restarts. Raises
        UnknownNodeError."""
        await self._run(_cluster.drain_broker(self._session, node_id))

    async def describe_quorum(self) -> QuorumDescription:
        """The metadata quorum: leader, term, and how far the log of each node is."""
        return await self._run(_cluster.describe_quorum())

    async def describe_log_dirs(
        self, node_ids: Iterable[int] | None = None, *, topics: Iterable[str] = ()
    ) -> list[LogDirInfo]:
        """The log directories of brokers (None: of all), with the logs of these topics (by default
        of all)."""
        return await self._run(_logs.describe_log_dirs(node_ids, topics))

    async def list_groups(self, states: Iterable[str] = ()) -> list[GroupListing]:
        """The consumer groups, sorted by id; ``states`` (such as "stable") filters them."""
        return await self._run(_groups.list_groups(states))

    async def describe_groups(self, group_ids: Iterable[str]) -> list[GroupDescription]:
        """These groups with their members, in the same order. Raises UnknownGroupError."""
        return await self._run(_groups.describe_groups(group_ids))

    async def delete_groups(self, group_ids: Iterable[str]) -> None:
        """Delete groups with their offsets. Raises UnknownGroupError or GroupNotEmptyError."""
        await self._run(_groups.delete_groups(group_ids))

    async def list_group_offsets(
        self, group_id: str, partitions: Iterable[TopicPartition] | None = None
    ) -> dict[TopicPartition, GroupOffset]:
        """The group's committed offsets (None: of all partitions), without partitions that have
        none."""
        return await self._run(_groups.list_group_offsets(group_id, partitions))

    async def alter_group_offsets(
        self, group_id: str, offsets: Mapping[TopicPartition, int | OffsetAndMetadata]
    ) -> None:
        """Set committed offsets of a group that has no members, forward or backward.

        Raises GroupNotEmptyError, UnknownTopicError or InvalidCommitOffsetError.
        """
        await self._run(_groups.alter_group_offsets(group_id, offsets))

    async def reset_group_offsets(
        self, group_id: str, positions: Mapping[TopicPartition, OffsetSpec | int]
    ) -> dict[TopicPartition, int]:
        """Set committed offsets to offsets or positions like ``OffsetSpec.earliest()``; returns
        them.

        A time after the last record means the end. Raises like ``alter_group_offsets``.
        """
        return await self._run(_groups.reset_group_offsets(group_id, positions))

    async def delete_group_offsets(
        self, group_id: str, partitions: Iterable[TopicPartition]
    ) -> None:
        """Delete committed offsets. Raises GroupNotEmptyError if a member uses the topic."""
        await self._run(_groups.delete_group_offsets(group_id, partitions))

    async def delete_records(
        self, before: Mapping[TopicPartition, int | None]
    ) -> dict[TopicPartition, int]:
        """Delete the records before an offset (None: all that can be read); returns the log starts.

        Raises OffsetOutOfRangeError or UnknownTopicError.
        """
        return await self._run(_logs.delete_records(before))

    async def list_offsets(
        self, positions: Mapping[TopicPartition, OffsetSpec]
    ) -> dict[TopicPartition, OffsetInfo]:
        """Look up offsets. Raises UnknownTopicError or UnknownPartitionError."""
        return await self._run(_logs.list_offsets(positions))

    async def wait_for_topics(
        self, names: Iterable[str], *, timeout: float | None = None
    ) -> list[TopicInfo]:
        """Wait until the topics exist and all their partitions have leaders.

        Raises TimedOutError after ``timeout`` seconds (None: default.api.timeout.ms).
        """
        return await self._run(_topics.wait_for_topics(names), timeout)
