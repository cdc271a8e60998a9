"""``AsyncAdmin``: manages topics, groups and records from an asyncio program."""

from collections.abc import Iterable, Mapping, Sequence
from types import TracebackType
from typing import Any, Self, Unpack

from millstream._admin import cluster as _cluster
from millstream._admin import groups as _groups
from millstream._admin import log_dirs as _log_dirs
from millstream._admin import offsets as _offsets
from millstream._admin import replicas as _replicas
from millstream._admin import topics as _topics
from millstream._admin.operation import Operation, RequestSession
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

    def _operation(self, timeout: float | None = None) -> Operation:
        """Begin an operation that times out after ``timeout`` seconds, or after the default."""
        limit_ms = self._config.default_api_timeout_ms if timeout is None else int(timeout * 1000)
        return Operation(self._client, self._session, limit_ms)

    async def create_topics(
        self, topics: Iterable[NewTopic | str], *, validate_only: bool = False
    ) -> list[TopicInfo]:
        """Create topics; for a plain name the cluster's defaults apply. Returns them with their
        ids.

        Raises TopicAlreadyExistsError, InvalidTopicNameError, InvalidPartitionCountError,
        InvalidReplicationFactorError or InvalidConfigError.
        """
        return await _topics.create_topics(self._operation(), topics, validate_only)

    async def delete_topics(self, names: Iterable[str]) -> None:
        """Delete topics with their records. Raises UnknownTopicError."""
        await _topics.delete_topics(self._operation(), names)

    async def list_topics(self, *, include_internal: bool = False) -> list[TopicInfo]:
        """All topics, sorted by name."""
        return await _topics.list_topics(self._operation(), include_internal)

    async def describe_topics(self, names: Iterable[str]) -> list[TopicInfo]:
        """These topics, in the same order, with their replicas. Raises UnknownTopicError."""
        return await _topics.describe_topics(self._operation(), names)

    async def create_partitions(
        self, totals: Mapping[str, int], *, validate_only: bool = False
    ) -> list[TopicInfo]:
        """Add partitions to topics, up to a total of ``totals[name]``.

        Raises UnknownTopicError or InvalidPartitionCountError.
        """
        return await _topics.create_partitions(self._operation(), totals, validate_only)

    async def describe_configs(self, topics: Iterable[str]) -> dict[str, dict[str, ConfigValue]]:
        """The configuration of the topics, by topic and key. Raises UnknownTopicError."""
        return await _topics.describe_configs(self._operation(), topics)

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
        await _topics.alter_configs(self._operation(), changes, validate_only)

    async def describe_cluster(self) -> ClusterDescription:
        """The nodes and the active controller."""
        return await _cluster.describe_cluster(self._operation())

    async def unregister_node(self, node_id: int) -> None:
        """Remove the registration of a broker or coordinator that will not return. Raises
        UnknownNodeError, and NodeInUseError if it is alive, has replicas or owns shards."""
        await _cluster.unregister_node(self._operation(), node_id)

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
        return await _replicas.elect_leaders(self._operation(), kind, partitions)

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
        return await _replicas.alter_partition_reassignments(
            self._operation(), targets, throttle_bytes_per_s, validate_only
        )

    async def list_partition_reassignments(
        self, topics: Iterable[str] = ()
    ) -> PartitionReassignments:
        """The partitions that are being moved, of these topics (by default of all)."""
        return await _replicas.list_partition_reassignments(self._operation(), topics)

    async def describe_brokers(self) -> list[BrokerInfo]:
        """The brokers with the number of partitions they hold, sorted by id."""
        return await _cluster.describe_brokers(self._operation())

    async def decommission_broker(self, node_id: int, *, cancel: bool = False) -> int:
        """Remove a broker from the cluster: it gets no new replicas, and its replicas are moved
        away step by step; ``describe_brokers`` shows how many are left. ``cancel`` stops this.
        Returns how many replicas it has. Raises UnknownNodeError or InvalidReplicationFactorError.
        """
        return await _cluster.decommission_broker(self._operation(), node_id, cancel)

    async def drain_broker(self, node_id: int) -> None:
        """Move all leaderships and coordinator shards away from a node until it restarts. Raises
        UnknownNodeError."""
        await _cluster.drain_broker(self._operation(), node_id)

    async def describe_quorum(self) -> QuorumDescription:
        """The metadata quorum: leader, term, and how far the log of each node is."""
        return await _cluster.describe_quorum(self._operation())

    async def describe_log_dirs(
        self, node_ids: Iterable[int] | None = None, *, topics: Iterable[str] = ()
    ) -> list[LogDirInfo]:
        """The log directories of brokers (None: of all), with the logs of these topics (by default
        of all)."""
        return await _log_dirs.describe_log_dirs(self._operation(), node_ids, topics)

    async def list_groups(self, states: Iterable[str] = ()) -> list[GroupListing]:
        """The consumer groups, sorted by id; ``states`` (such as "stable") filters them."""
        return await _groups.list_groups(self._operation(), states)

    async def describe_groups(self, group_ids: Iterable[str]) -> list[GroupDescription]:
        """These groups with their members, in the same order. Raises UnknownGroupError."""
        return await _groups.describe_groups(self._operation(), group_ids)

    async def delete_groups(self, group_ids: Iterable[str]) -> None:
        """Delete groups with their offsets. Raises UnknownGroupError or GroupNotEmptyError."""
        await _groups.delete_groups(self._operation(), group_ids)

    async def list_group_offsets(
        self, group_id: str, partitions: Iterable[TopicPartition] | None = None
    ) -> dict[TopicPartition, GroupOffset]:
        """The group's committed offsets (None: of all partitions), without partitions that have
        none."""
        return await _groups.list_group_offsets(self._operation(), group_id, partitions)

    async def alter_group_offsets(
        self, group_id: str, offsets: Mapping[TopicPartition, int | OffsetAndMetadata]
    ) -> None:
        """Set committed offsets of a group that has no members, forward or backward.

        Raises GroupNotEmptyError, UnknownTopicError or InvalidCommitOffsetError.
        """
        await _groups.alter_group_offsets(self._operation(), group_id, offsets)

    async def reset_group_offsets(
        self, group_id: str, positions: Mapping[TopicPartition, OffsetSpec | int]
    ) -> dict[TopicPartition, int]:
        """Set committed offsets to offsets or positions like ``OffsetSpec.earliest()``; returns
        them.

        A time after the last record means the end. Raises like ``alter_group_offsets``.
        """
        return await _groups.reset_group_offsets(self._operation(), group_id, positions)

    async def delete_group_offsets(
        self, group_id: str, partitions: Iterable[TopicPartition]
    ) -> None:
        """Delete committed offsets. Raises GroupNotEmptyError if a member uses the topic."""
        await _groups.delete_group_offsets(self._operation(), group_id, partitions)

    async def delete_records(
        self, before: Mapping[TopicPartition, int | None]
    ) -> dict[TopicPartition, int]:
        """Delete the records before an offset (None: all that can be read); returns the log starts.

        Raises OffsetOutOfRangeError or UnknownTopicError.
        """
        return await _offsets.delete_records(self._operation(), before)

    async def list_offsets(
        self, positions: Mapping[TopicPartition, OffsetSpec]
    ) -> dict[TopicPartition, OffsetInfo]:
        """Look up offsets. Raises UnknownTopicError or UnknownPartitionError."""
        return await _offsets.list_offsets(self._operation(), positions)

    async def wait_for_topics(
        self, names: Iterable[str], *, timeout: float | None = None
    ) -> list[TopicInfo]:
        """Wait until the topics exist and all their partitions have leaders.

        Raises TimedOutError after ``timeout`` seconds (None: default.api.timeout.ms).
        """
        return await _topics.wait_for_topics(self._operation(timeout), names)
