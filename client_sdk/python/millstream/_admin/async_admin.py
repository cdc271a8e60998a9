"""``AsyncAdmin``: manages topics, groups and records from an asyncio program."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from types import EllipsisType, TracebackType
from typing import Any, Literal, Self, Unpack
from uuid import UUID

from millstream._admin import alert_calls as _alerts
from millstream._admin import cluster as _cluster
from millstream._admin import dashboard_calls as _dashboards
from millstream._admin import groups as _groups
from millstream._admin import log_dirs as _log_dirs
from millstream._admin import monitoring as _monitoring
from millstream._admin import offsets as _offsets
from millstream._admin import parser_calls as _parsers
from millstream._admin import policy_calls as _policies
from millstream._admin import queues as _queues
from millstream._admin import quorum as _quorum
from millstream._admin import replicas as _replicas
from millstream._admin import schema_calls as _schemas
from millstream._admin import security as _security
from millstream._admin import skips as _skips
from millstream._admin import topics as _topics
from millstream._admin import transactions as _transactions
from millstream._admin.alerts.types import (
    AlertBacktest,
    AlertChange,
    AlertDestination,
    AlertEvent,
    AlertInfo,
    AlertRule,
    SavedSearch,
)
from millstream._admin.dashboards.types import Dashboard, DashboardChange
from millstream._admin.monitoring_types import (
    BackupStatus,
    BrokerUsage,
    ClusterHealth,
    LagReport,
    RetentionPreview,
    TopicUsageReport,
)
from millstream._admin.operation import Operation
from millstream._admin.parsers.types import Parser, ParserInfo, ParserTrial, PolicyEffect
from millstream._admin.policies.types import Policy, PolicyChanges, PolicyInfo, PolicyTrial
from millstream._admin.queue_types import DeadLetter, QueueInfo, QueueReport, QueueSetting
from millstream._admin.record_types import RecordCopy, RecordDescription, RecordPlace, TopicReaders
from millstream._admin.schemas.types import (
    Schema,
    SchemaCheck,
    SchemaInfo,
    SchemaRegistration,
    SchemaSettings,
    SchemaSettingsInfo,
    SchemaVersion,
    SchemaVersionInfo,
    SubjectInfo,
)
from millstream._admin.security_types import (
    AccessDecision,
    Acl,
    AclFilter,
    CallerInfo,
    CallerPermissions,
    CreatedToken,
    ProviderAccountInfo,
    ProviderUserInfo,
    QuotaEntity,
    TokenInfo,
    UserInfo,
)
from millstream._admin.skip_types import PartitionReset, SkipPreview, SkipResult
from millstream._admin.topic_arguments import rejecting_typed_topics
from millstream._admin.transaction_types import HangingTransaction, TransactionInfo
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
from millstream._client.moments import Time
from millstream._client.offsets import OffsetAndMetadata, TopicPartition
from millstream._client.options import AdminOptions
from millstream._client.request_session import RequestSession
from millstream._client.retry import Random


@rejecting_typed_topics
class AsyncAdmin:
    """Manages the topics, groups, nodes, alerts and security of a cluster.

    Use it as ``async with AsyncAdmin(bootstrap_servers="…") as admin``, or call ``start`` and
    ``close``. The constructor raises InvalidConfigError.

    A method that takes several items tries all of them. It then raises the first error, whose
    ``failures`` attribute holds all errors. Every method may also raise ClientClosedError, or
    TimedOutError after default.api.timeout.ms.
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
        """Create an admin client from a mapping of Kafka-style settings."""
        return cls(config, **options)

    async def start(self) -> None:
        """Connect to the cluster.

        Raises UnavailableError or TimedOutError if no broker responds.
        """
        await self._client.start()

    async def close(self) -> None:
        """Close all connections. It is safe to call this more than once."""
        await self._client.close()

    async def stop(self) -> None:
        """Same as ``close``."""
        await self.close()

    async def __aenter__(self) -> Self:
        """Connect to the cluster."""
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close all connections."""
        await self.close()

    def _operation(self, timeout: float | None = None) -> Operation:
        """Begin an operation that times out after ``timeout`` seconds, or after the default."""
        limit_ms = self._config.default_api_timeout_ms if timeout is None else int(timeout * 1000)
        return Operation(self._client, self._session, limit_ms)

    async def create_topics(
        self, topics: Iterable[NewTopic | str], *, validate_only: bool = False
    ) -> list[TopicInfo]:
        """Create topics and return them, including their ids.

        A topic that is given only by name uses the cluster's defaults. Raises
        TopicAlreadyExistsError, InvalidTopicNameError, InvalidPartitionCountError,
        InvalidReplicationFactorError or InvalidConfigError.
        """
        return await _topics.create_topics(self._operation(), topics, validate_only)

    async def delete_topics(self, names: Iterable[str]) -> None:
        """Delete topics and their records. Raises UnknownTopicError."""
        await _topics.delete_topics(self._operation(), names)

    async def list_topics(self, *, include_internal: bool = False) -> list[TopicInfo]:
        """Return all topics, sorted by name."""
        return await _topics.list_topics(self._operation(), include_internal)

    async def describe_topics(self, names: Iterable[str]) -> list[TopicInfo]:
        """Return the topics and their replicas in the order given. Raises UnknownTopicError."""
        return await _topics.describe_topics(self._operation(), names)

    async def create_partitions(
        self, totals: Mapping[str, int], *, validate_only: bool = False
    ) -> list[TopicInfo]:
        """Add partitions to each topic until it has ``totals[name]`` partitions.

        Raises UnknownTopicError or InvalidPartitionCountError.
        """
        return await _topics.create_partitions(self._operation(), totals, validate_only)

    async def describe_configs(self, topics: Iterable[str]) -> dict[str, dict[str, ConfigValue]]:
        """Return the settings of each topic, by name. Raises UnknownTopicError."""
        return await _topics.describe_configs(self._operation(), topics)

    async def alter_configs(
        self,
        changes: Mapping[str, Mapping[str, object | None]],
        *,
        validate_only: bool = False,
    ) -> None:
        """Change settings of topics. A value of None restores the default.

        Settings that are not listed keep their values. The changes to one topic are atomic. Raises
        UnknownTopicError or InvalidConfigError.
        """
        await _topics.alter_configs(self._operation(), changes, validate_only)

    async def describe_cluster(self) -> ClusterDescription:
        """Return the cluster's nodes and its active controller."""
        return await _cluster.describe_cluster(self._operation())

    async def unregister_node(self, node_id: int) -> None:
        """Unregister a broker or coordinator that has been shut down permanently.

        Raises UnknownNodeError, or NodeInUseError if the node is alive, has replicas or owns
        shards.
        """
        await _cluster.unregister_node(self._operation(), node_id)

    async def elect_leaders(
        self,
        kind: str = "preferred",
        partitions: Mapping[TopicPartition, int | None] | Iterable[TopicPartition] | None = None,
        *,
        validate_only: bool = False,
    ) -> dict[TopicPartition, int]:
        """Elect leaders for partitions and return the leader of each.

        If ``partitions`` is None, every partition that needs an election gets one. A "preferred"
        election makes the first replica the leader if it is in the ISR. An "unclean" election
        applies to partitions without a leader. It elects the available replica with the longest
        log, which can lack acknowledged records. Pass a mapping to choose another replica.
        With ``validate_only``, the call only returns the replicas that would be elected.

        Raises EligibleLeadersNotAvailableError, or ElectionNotNeededError for an unclean election
        of a partition that has a leader.
        """
        return await _replicas.elect_leaders(self._operation(), kind, partitions, validate_only)

    async def alter_partition_reassignments(
        self,
        targets: Mapping[TopicPartition, Sequence[int] | int | None],
        *,
        throttle_bytes_per_s: int | None = None,
        validate_only: bool = False,
    ) -> dict[TopicPartition, tuple[int, ...]]:
        """Reassign partitions and return the target replicas of each.

        A target is a list of broker ids, a replication factor for which the cluster chooses the
        brokers, or None to cancel a reassignment. ``throttle_bytes_per_s`` limits each leader and
        applies to all reassignments in the cluster. Pass 0 for no limit, or None to keep the
        current limit.

        Raises InvalidReplicaAssignmentError, InvalidReplicationFactorError or
        NoReassignmentInProgressError.
        """
        return await _replicas.alter_partition_reassignments(
            self._operation(), targets, throttle_bytes_per_s, validate_only
        )

    async def list_partition_reassignments(
        self, topics: Iterable[str] = ()
    ) -> PartitionReassignments:
        """Return the reassignments in progress for the given topics, or for all topics."""
        return await _replicas.list_partition_reassignments(self._operation(), topics)

    async def describe_brokers(self) -> list[BrokerInfo]:
        """Return the brokers with their leader and replica counts, sorted by id."""
        return await _cluster.describe_brokers(self._operation())

    async def decommission_broker(self, node_id: int, *, cancel: bool = False) -> int:
        """Start to decommission a broker, and return the number of replicas that it has.

        The broker receives no new replicas, and its existing replicas are gradually reassigned.
        ``describe_brokers`` shows how many remain. Pass ``cancel=True`` to stop decommissioning.
        Raises UnknownNodeError or InvalidReplicationFactorError.
        """
        return await _cluster.decommission_broker(self._operation(), node_id, cancel)

    async def drain_broker(self, node_id: int) -> None:
        """Move all partition leadership and coordinator shards off a node until it restarts.

        Raises UnknownNodeError.
        """
        await _cluster.drain_broker(self._operation(), node_id)

    async def describe_quorum(self) -> QuorumDescription:
        """Return the metadata quorum's leader and term, and each node's replication progress."""
        return await _quorum.describe_quorum(self._operation())

    async def add_voter(self, node_id: int, address: str) -> None:
        """Add a running metadata node to the quorum, and wait until it has become a voter.

        ``address`` is the host:port that the node advertises. After a timeout the node may remain a
        learner, and another call continues from there. Raises InvalidRequestError if the node
        cannot be added, or NodeInUseError if the quorum would lose its majority.
        """
        await _quorum.add_voter(self._operation(), node_id, address)

    async def remove_voter(self, node_id: int) -> None:
        """Remove a voter or a learner from the quorum, unless it has been removed already.

        Raises NodeInUseError if the quorum would lose its majority.
        """
        await _quorum.remove_voter(self._operation(), node_id)

    async def move_voter(self, node_id: int, address: str) -> None:
        """Record the new host:port of a voter or a learner that already runs there.

        Raises UnknownNodeError, or InvalidRequestError if the node does not respond there.
        """
        await _quorum.move_voter(self._operation(), node_id, address)

    async def describe_log_dirs(
        self, node_ids: Iterable[int] | None = None, *, topics: Iterable[str] = ()
    ) -> list[LogDirInfo]:
        """Return the log directories of brokers, with the partitions that they store.

        The default is all live brokers and all topics.
        """
        return await _log_dirs.describe_log_dirs(self._operation(), node_ids, topics)

    async def preview_retention(
        self, topic: str = "", changes: Mapping[str, object | None] | None = None
    ) -> RetentionPreview:
        """Estimate what retention would delete after ``alter_configs({topic: changes})``.

        Without arguments, preview the lower defaults that await ``confirm_retention``.
        """
        return await _topics.preview_retention(self._operation(), topic, changes or {})

    async def confirm_retention(self, settings: Mapping[str, int | str]) -> None:
        """Apply the lower defaults with which the nodes were started, and so delete records.

        An example is ``{"log.retention.ms": "1d"}``. Raises InvalidConfigError if the nodes
        have other values.
        """
        await _topics.confirm_retention(self._operation(), settings)

    async def accept_clock(
        self,
        *,
        keep_ages: bool = False,
        validate_only: bool = False,
        expected_jump_ms: int | None = None,
    ) -> int:
        """Confirm that the cluster's clock is right after a jump, and return the jump in
        milliseconds, or 0 if there was none. Of several unrelated jumps, it accepts the oldest.

        The jump then counts as time that has passed, which deletes expired data, unless
        ``keep_ages`` is set. Raises InvalidRequestError if it differs from ``expected_jump_ms``.
        """
        return await _topics.accept_clock(
            self._operation(), keep_ages, validate_only, expected_jump_ms
        )

    async def describe_health(self) -> ClusterHealth:
        """Return the problems of the cluster, by the rules of ``millstream cluster health``."""
        return await _monitoring.describe_health(self._operation())

    async def describe_topic_usage(
        self, topics: Iterable[str] = (), *, include_partitions: bool = False
    ) -> TopicUsageReport:
        """Return the size and the traffic of the given topics, or of all topics.

        The result names the brokers that did not respond. Raises UnknownTopicError.
        """
        return await _monitoring.describe_topic_usage(self._operation(), topics, include_partitions)

    async def describe_broker_usage(self) -> list[BrokerUsage]:
        """Return the disk and the recent traffic of every broker, sorted by id."""
        return await _monitoring.describe_broker_usage(self._operation())

    async def describe_backups(self) -> BackupStatus:
        """Return the cluster's backups, and how much the loss of all disks would lose."""
        return await _monitoring.describe_backups(self._operation())

    async def describe_lag(
        self, group_ids: Iterable[str] = (), *, topic: str = "", include_partitions: bool = False
    ) -> LagReport:
        """Return the lag of the given groups, or of all groups. Unknown groups are omitted.

        Pass ``topic`` to get only the groups that use this topic, and only their lag in it. The
        result names the coordinators that did not respond. A dormant group (one of very many idle
        groups) has a lag only if you name it or its topic.
        """
        return await _monitoring.describe_lag(
            self._operation(), group_ids, topic, include_partitions
        )

    async def list_groups(self, states: Iterable[str] = ()) -> list[GroupListing]:
        """Return the consumer groups, sorted by id.

        Pass ``states``, such as "stable", to filter them.
        """
        return await _groups.list_groups(self._operation(), states)

    async def describe_groups(self, group_ids: Iterable[str]) -> list[GroupDescription]:
        """Return the groups and their members in the order given. Raises UnknownGroupError."""
        return await _groups.describe_groups(self._operation(), group_ids)

    async def delete_groups(self, group_ids: Iterable[str]) -> None:
        """Delete groups and their offsets. Raises UnknownGroupError or GroupNotEmptyError."""
        await _groups.delete_groups(self._operation(), group_ids)

    async def list_group_offsets(
        self, group_id: str, partitions: Iterable[TopicPartition] | None = None
    ) -> dict[TopicPartition, GroupOffset]:
        """Return a group's committed offsets for the given partitions, or for all partitions.

        Partitions without a committed offset are omitted.
        """
        return await _groups.list_group_offsets(self._operation(), group_id, partitions)

    async def alter_group_offsets(
        self, group_id: str, offsets: Mapping[TopicPartition, int | OffsetAndMetadata]
    ) -> None:
        """Set the committed offsets of a group that has no members.

        An offset may move forward or backward. Raises GroupNotEmptyError, UnknownTopicError or
        InvalidCommitOffsetError.
        """
        await _groups.alter_group_offsets(self._operation(), group_id, offsets)

    async def reset_group_offsets(
        self,
        group_id: str,
        positions: Mapping[TopicPartition, OffsetSpec | Time],
        *,
        validate_only: bool = False,
    ) -> dict[TopicPartition, int]:
        """Reset a group's committed offsets and return the new offsets.

        Each position is an offset, a time or an ``OffsetSpec``, such as
        ``OffsetSpec.earliest()``. A time after the last record resolves to the latest offset.
        Raises the same errors as ``alter_group_offsets``. With ``validate_only``, nothing changes,
        and the group may have members.
        """
        return await _groups.reset_group_offsets(
            self._operation(), group_id, positions, validate_only
        )

    async def reset_partition(
        self,
        group_id: str,
        partition: TopicPartition,
        position: OffsetSpec | Time,
        *,
        if_committed: int | Literal["any"] | None = "any",
        validate_only: bool = False,
    ) -> PartitionReset:
        """Reset a group's offset in one partition, forward or backward, even while it has members.

        The partition's owner continues at the new offset after its next poll, and its commits in
        this partition fail until then. A member of a classic group has to join again.

        Args:
            if_committed: Reset only if this is still the committed offset. None means that the
                group has committed nothing in the partition.
            validate_only: Return the result without changing anything.

        Raises InvalidCommitOffsetError if the committed offset differs, or if the new offset is
        beyond the end of the log.
        """
        return await _skips.reset_partition(
            self._operation(), group_id, partition, position, if_committed, validate_only
        )

    async def preview_skip(
        self,
        group_id: str,
        partition: TopicPartition,
        offset: int | None = None,
        *,
        dead_letter_topic: str | None = None,
        limit: int | None = 100,
    ) -> SkipPreview:
        """List the records that ``skip_record`` would pass over, and change nothing.

        Args:
            offset: The record to skip. The default is the first uncommitted record.
            dead_letter_topic: Also check that this topic can receive the copies.
            limit: List at most this many of the records before ``offset``, or all for None.

        Raises InvalidRequestError if there is no such uncommitted record.
        """
        return await _skips.preview_skip(
            self._operation, group_id, partition, offset, dead_letter_topic, limit
        )

    async def skip_record(
        self,
        group_id: str,
        partition: TopicPartition,
        offset: int,
        *,
        if_committed: int | None,
        dead_letter_topic: str | None = None,
        on_progress: Callable[[int], object] | None = None,
    ) -> SkipResult:
        """Move a group past the record at ``offset``, and past the uncommitted records before it.

        The group may have members, which are fenced as by ``reset_partition``. Calling this again
        skips no further records, but may duplicate the copies of a call that has failed.

        Args:
            if_committed: The ``reset.committed_offset`` of the preview.
            dead_letter_topic: First copy the records to this topic, with the headers of a queue's
                dead letters. It is created if necessary.
            on_progress: Called on the client's event loop with the number of records that were
                copied since its previous call. default.api.timeout.ms applies to each such step.

        Raises InvalidCommitOffsetError if the committed offset has changed since the preview.
        """
        return await _skips.skip_record(
            self._operation,
            group_id,
            partition,
            offset,
            if_committed=if_committed,
            dead_letter_topic=dead_letter_topic,
            on_progress=on_progress,
        )

    async def delete_group_offsets(
        self, group_id: str, partitions: Iterable[TopicPartition]
    ) -> None:
        """Delete committed offsets. Raises GroupNotEmptyError if a member consumes the topic."""
        await _groups.delete_group_offsets(self._operation(), group_id, partitions)

    async def delete_records(
        self, before: Mapping[TopicPartition, int | None]
    ) -> dict[TopicPartition, int]:
        """Delete the records before an offset, and return the new log start offsets.

        An offset of None stands for the high watermark. Raises OffsetOutOfRangeError or
        UnknownTopicError.
        """
        return await _offsets.delete_records(self._operation(), before)

    async def resume_archiving(
        self, partition: TopicPartition, *, archive_is_lost: bool = False
    ) -> str:
        """Resume uploads that stopped because the archive contradicts the partition's log.

        The contradicting segments leave the topic, but their objects are kept. The result describes
        the change, and is empty if the uploads had not stopped. ``archive_is_lost`` first replaces
        the archive of all topics with an empty one, if the leader does not find its marker.
        """
        return await _topics.resume_archiving(self._operation(), *partition, archive_is_lost)

    async def list_offsets(
        self,
        positions: Mapping[TopicPartition, OffsetSpec | datetime | timedelta | str],
        *,
        isolation_level: str = "read_uncommitted",
        wait_for_transactions: bool = False,
    ) -> dict[TopicPartition, OffsetInfo]:
        """Look up offsets. Raises UnknownTopicError or UnknownPartitionError.

        With "read_committed", the latest offset is the last stable offset, where the oldest open
        transaction starts, and no lookup goes beyond it. If that transaction hides finished
        records, ``wait_for_transactions`` waits up to five seconds for them, and then sets
        ``OffsetInfo.incomplete``.
        """
        return await _offsets.list_offsets(
            self._operation(),
            positions,
            isolation_level,
            wait_for_transactions=wait_for_transactions,
        )

    async def list_readers(self, topics: Iterable[str] = ()) -> TopicReaders:
        """Return the consumer groups and the queues that read the given topics, or any topic.

        Raises UnknownTopicError.
        """
        from millstream._admin.record_calls import list_readers

        return await list_readers(self._operation(), topics)

    async def describe_record(self, topic: str, partition: int, offset: int) -> RecordDescription:
        """Return the record at an offset, with the groups and queues that have passed it.

        An offset without a record is not an error. Raises UnknownTopicError or
        UnknownPartitionError.
        """
        from millstream._admin.record_calls import describe_record

        return await describe_record(self._operation(), RecordPlace(topic, partition, offset))

    async def resend_record(
        self,
        topic: str,
        partition: int,
        offset: int,
        *,
        to_topic: str | None = None,
        to_partition: int | None = None,
        key: bytes | str | EllipsisType | None = ...,
        value: bytes | str | EllipsisType | None = ...,
        set_headers: Mapping[str, bytes | str | None]
        | Iterable[tuple[str, bytes | str | None]] = (),
        remove_headers: Iterable[str] = (),
        validate_only: bool = False,
    ) -> RecordCopy:
        """Append a copy of a record, and return it with the readers that will receive it.

        The copy of a dead letter has the headers that ``retry_dead_letters`` would give it.

        Args:
            to_topic: By default the same topic, or a dead letter's original topic. That default
                needs a dead-letter topic whose name is the original's with the suffix ".failed".
            to_partition: By default the original's, unless the topic or the key changes.
            key: Replaces the key. None is a null key.
            value: Replaces the value. None is a tombstone.
            set_headers: Replace all headers with the same names.
            remove_headers: The names of the headers to leave out.
            validate_only: Only describe the copy.

        Raises OffsetOutOfRangeError if the offset has no record, or UnknownTopicError.
        """
        from millstream._admin.record_calls import resend_record

        return await resend_record(
            self._operation(),
            RecordPlace(topic, partition, offset),
            to_topic=to_topic,
            to_partition=to_partition,
            key=key,
            value=value,
            set_headers=set_headers,
            remove_headers=remove_headers,
            validate_only=validate_only,
        )

    async def list_queues(self) -> QueueReport:
        """Return the queues with their depths. The result names the coordinators that did not
        respond."""
        return await _queues.list_queues(self._operation())

    async def describe_queue(self, group_id: str) -> QueueInfo:
        """Return a queue with its workers and its settings. Raises UnknownGroupError."""
        return await _queues.describe_queue(self._operation(), group_id)

    async def alter_queue(
        self,
        group_id: str,
        settings: Mapping[str, object | None] | None = None,
        *,
        dead_letter_topics: Mapping[str, str | None] | None = None,
        validate_only: bool = False,
    ) -> list[QueueSetting]:
        """Change a queue, which is created if necessary, and return all its settings.

        ``settings`` uses Kafka's names, such as "share.delivery.count.limit", and None restores a
        default. ``dead_letter_topics`` maps a topic of the queue to its dead-letter topic, or to
        None, which discards its failed records. Raises InvalidConfigError.
        """
        return await _queues.alter_queue(
            self._operation(),
            group_id,
            settings or {},
            dead_letter_topics or {},
            validate_only=validate_only,
        )

    async def reset_queue(
        self,
        group_id: str,
        positions: Mapping[str, OffsetSpec | Time] | Mapping[TopicPartition, OffsetSpec | Time],
        *,
        validate_only: bool = False,
    ) -> dict[TopicPartition, int]:
        """Move a queue that has no workers, in whole topics or in partitions. Returns the offsets.

        All earlier records then count as finished, and all later ones are delivered. Raises
        GroupNotEmptyError or UnknownTopicError.
        """
        return await _queues.reset_queue(
            self._operation(), group_id, positions, validate_only=validate_only
        )

    async def purge_queue(self, group_id: str, topics: Iterable[str]) -> int:
        """Discard a queue's waiting and delayed records in these topics, and return their number.

        Workers may be running, and keep the records that they hold. All records stay in their
        topics. Raises UnknownTopicError.
        """
        return await _queues.purge_queue(self._operation(), group_id, topics)

    async def delete_queue(self, group_id: str, topics: Iterable[str] = ()) -> None:
        """Delete a queue, or only its state in some topics. The records stay in their topics.

        Raises UnknownGroupError or GroupNotEmptyError.
        """
        await _queues.delete_queue(self._operation(), group_id, topics)

    async def list_dead_letters(
        self,
        group_id: str,
        *,
        source_topic: str | None = None,
        limit: int | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> list[DeadLetter]:
        """Return the waiting dead letters of a queue, in the order in which a retry takes them.

        The arguments are those of ``retry_dead_letters``. Raises DeadLetterError if they cannot be
        read.
        """
        from millstream._admin.dead_letter_reading import DeadLetterReader

        reader = DeadLetterReader(self._operation, self._config, config)
        return await reader.letters(group_id, source_topic, limit)

    async def retry_dead_letters(
        self,
        group_id: str,
        *,
        source_topic: str | None = None,
        limit: int | None = None,
        discard: bool = False,
        validate_only: bool = False,
        on_progress: Callable[[int], object] | None = None,
        config: Mapping[str, Any] | None = None,
    ) -> dict[str, int]:
        """Send the waiting dead letters of a queue again, and return their number by topic.

        Each gets a new set of attempts in its original topic. Other queues skip it, but consumer
        groups read it again. The queue stores the progress, so an interrupted call loses none, but
        the next call may send some a second time. default.api.timeout.ms applies to each step.

        Args:
            source_topic: Take only the dead letters that came from this topic.
            limit: Take only this many.
            discard: Send nothing, and only stop counting the dead letters as waiting.
            validate_only: Only count them.
            on_progress: Called on the client's event loop with the number of dead letters that were
                handled since its previous call.
            config: Further settings for the consumer and the producer that this call creates.

        Raises DeadLetterError if they cannot be read, or at the first one that cannot be sent. To
        skip that one, pass ``discard=True`` and ``limit=1``.
        """
        from millstream._admin.dead_letter_reading import DeadLetterReader
        from millstream._admin.dead_letter_retrying import retry

        return await retry(
            DeadLetterReader(self._operation, self._config, config),
            group_id,
            source_topic=source_topic,
            limit=limit,
            discard=discard,
            validate_only=validate_only,
            on_progress=on_progress,
        )

    async def mark_dead_letters_retried(
        self,
        group_id: str,
        partition: TopicPartition,
        next_offset: int,
        count: int,
        *,
        source_topic: str | None = None,
    ) -> None:
        """Store that a queue's dead letters below ``next_offset`` no longer wait.

        ``partition`` belongs to a dead-letter topic, and ``count`` is the number of dead letters
        since the previous mark. A mark never moves back. ``retry_dead_letters`` calls this
        after it has sent them again. With ``source_topic``, the mark applies only to the dead
        letters that came from this topic.
        """
        await _queues.mark_dead_letters_retried(
            self._operation(), group_id, partition, next_offset, count, source_topic
        )

    async def list_transactions(
        self,
        states: Iterable[str] = (),
        *,
        producer_ids: Iterable[int] = (),
        min_duration_ms: int | None = None,
    ) -> list[TransactionInfo]:
        """Return the transactional ids that match all filters, sorted by id.

        ``states`` are those of ``TransactionInfo``, such as "ongoing". ``min_duration_ms`` selects
        the unfinished transactions that began at least that long ago.
        """
        return await _transactions.list_transactions(
            self._operation(), states, producer_ids, min_duration_ms
        )

    async def describe_transaction(self, transactional_id: str) -> TransactionInfo:
        """Return the current or last transaction of an id. Raises UnknownTransactionalIdError."""
        return await _transactions.describe_transaction(self._operation(), transactional_id)

    async def abort_transaction(self, transactional_id: str) -> TransactionInfo:
        """Abort the open transaction of an id, as its timeout would, and return it.

        The producer's commit then fails with TransactionAbortedError. The call is not retried after
        an indeterminate error. Raises UnknownTransactionalIdError, or InvalidTransactionStateError
        if no transaction is open.
        """
        return await _transactions.abort_transaction(self._operation(), transactional_id)

    async def list_hanging_transactions(
        self, topics: Iterable[str] = ()
    ) -> list[HangingTransaction]:
        """Return the transactions that are open in a partition, but that no coordinator will end.

        The default is all topics. The call fails if a partition has no leader, or if a coordinator
        does not respond. Raises UnknownTopicError.
        """
        return await _transactions.list_hanging_transactions(self._operation(), topics)

    async def abort_hanging_transaction(
        self, topic: str, partition: int, start_offset: int
    ) -> HangingTransaction:
        """Abort the hanging transaction that starts at an offset of a partition, and return it.

        The call is not retried after an indeterminate error. Raises InvalidTransactionStateError
        if no open transaction starts there, or if a coordinator will still end it.
        """
        return await _transactions.abort_hanging_transaction(
            self._operation(), topic, partition, start_offset
        )

    async def wait_for_topics(
        self, names: Iterable[str], *, timeout: float | None = None
    ) -> list[TopicInfo]:
        """Wait until the topics exist and all their partitions have leaders.

        Raises TimedOutError after ``timeout`` seconds, which defaults to default.api.timeout.ms.
        """
        return await _topics.wait_for_topics(self._operation(timeout), names)

    async def describe_caller(self) -> CallerInfo:
        """Return the principal that the cluster sees for this client. It needs no permission."""
        return await _security.describe_caller(self._operation())

    async def describe_permissions(
        self, *, topics: Iterable[str] = (), groups: Iterable[str] = ()
    ) -> CallerPermissions:
        """Return the operations that this client may perform. It needs no permission.

        Pass up to 1,000 topics and 1,000 groups, which need not exist.
        """
        return await _security.describe_permissions(self._operation(), topics, groups)

    async def alter_user(self, name: str, *, password: str) -> bool:
        """Create a user or change the user's password. Return True if the user is new.

        A warning in the log lists the grants that a new user's name already has. Connections that
        used the old password lose access. The call is not retried after an indeterminate error.
        """
        return await _security.alter_user(self._operation(), name, password)

    async def delete_user(self, name: str) -> list[str]:
        """Delete the password, the API tokens and the grants of a user. Return the tokens' ids.

        The user's alert rules, saved searches and dashboards lose their owner. Denials and quotas
        remain. The call is not retried after an indeterminate error. Raises UnknownCredentialError.
        """
        return await _security.delete_user(self._operation(), name)

    async def list_users(self) -> list[UserInfo]:
        """Return the users that have a password, sorted by name."""
        return await _security.list_users(self._operation())

    async def list_provider_users(self) -> list[ProviderUserInfo]:
        """Return the identity provider's users whose groups are stored, sorted by name."""
        return await _security.list_provider_users(self._operation())

    async def list_provider_accounts(self) -> list[ProviderAccountInfo]:
        """Return the user names that single sign-on has bound to accounts, sorted by name."""
        return await _security.list_provider_accounts(self._operation())

    async def unbind_users(self, names: Iterable[str]) -> None:
        """Release up to 1,000 names from their accounts at the provider, and end their sessions.

        The next account that logs in with such a name gets its ACLs and alert rules. The call is
        not retried after an indeterminate error. Raises UnknownCredentialError.
        """
        await _security.unbind_users(self._operation(), names)

    async def create_token(
        self, user: str, *, description: str = "", lifetime_ms: int | None = None
    ) -> CreatedToken:
        """Issue an API token that authenticates as ``user``, who needs no password.

        By default, the token is valid until it is revoked. The call is not retried after an
        indeterminate error; ``list_tokens`` then shows whether a token was issued.
        """
        return await _security.create_token(self._operation(), user, description, lifetime_ms)

    async def revoke_token(self, token_id: str) -> None:
        """Revoke an API token, given its id or its secret.

        The call is not retried after an indeterminate error. Raises UnknownCredentialError.
        """
        await _security.revoke_token(self._operation(), token_id)

    async def list_tokens(self) -> list[TokenInfo]:
        """Return the API tokens without their secrets, sorted by user and age."""
        return await _security.list_tokens(self._operation())

    async def create_acls(self, acls: Iterable[Acl], *, source: str = "") -> list[Acl]:
        """Add up to 1,000 ACLs atomically, and return those that did not exist.

        A ``source`` adopts all grants among them, so that ``delete_acls`` can revoke them later.
        After a retry, the result omits the ACLs that the first attempt added.
        """
        return await _security.create_acls(self._operation(), acls, source)

    async def delete_acls(
        self, filters: Iterable[Acl | AclFilter], *, source: str = "", validate_only: bool = False
    ) -> list[Acl]:
        """Atomically delete the ACLs that match any of up to 1,000 filters, and return them.

        An ``Acl`` matches only itself, and ``AclFilter()`` matches all ACLs. A ``source`` releases
        the matching grants that it has adopted, which deletes those that have no other source. The
        call is not retried after an indeterminate error.
        """
        return await _security.delete_acls(self._operation(), filters, source, validate_only)

    async def list_acls(self, matching: AclFilter | None = None) -> list[Acl]:
        """Return the ACLs that match a filter, or all ACLs, sorted by principal."""
        return await _security.list_acls(self._operation(), matching)

    async def list_acl_sources(self) -> dict[Acl, set[str]]:
        """Return all ACLs, sorted by principal, each with the sources that have adopted it."""
        return await _security.list_acl_sources(self._operation())

    async def check_access(
        self,
        principal: str,
        operation: str,
        resource_type: str,
        resource_name: str = "",
        *,
        host: str = "",
        user_groups: Iterable[str] = (),
    ) -> AccessDecision:
        """Explain whether the ACLs allow an operation, even if the cluster does not enforce them.

        Without ``host``, the client's IP address, only the ACLs for all addresses apply.
        Without ``user_groups``, the groups that the cluster has stored for the user apply.
        """
        return await _security.check_access(
            self._operation(),
            user_groups,
            principal=principal,
            operation=operation,
            resource_type=resource_type,
            resource_name=resource_name,
            host=host,
        )

    async def alter_quotas(
        self,
        entity: QuotaEntity,
        limits: Mapping[str, float | str | None],
        *,
        validate_only: bool = False,
    ) -> None:
        """Change the quotas of one entity atomically. A value of None removes the limit. A byte
        rate may have a unit, such as ``"5MB/s"``."""
        await _security.alter_quotas(self._operation(), entity, limits, validate_only)

    async def list_quotas(self) -> dict[QuotaEntity, dict[str, float]]:
        """Return the limits of each entity that has quotas."""
        return await _security.list_quotas(self._operation())

    async def create_alert(
        self,
        rule: AlertRule,
        *,
        webhook: str | None = None,
        slack: str | None = None,
        alertmanager: str | None = None,
    ) -> list[AlertChange]:
        """Create a rule, which searches with the permissions of this client's user.

        An administrator may also pass URLs to notify. Each one creates or reuses a destination.
        ``apply_alerts`` does the same for every kind of destination.
        Raises ResourceAlreadyExistsError, QuerySyntaxError or InvalidRequestError.
        """
        urls = {"webhook": webhook, "slack": slack, "alertmanager": alertmanager}
        destinations = [
            AlertDestination("", kind, url) for kind, url in urls.items() if url is not None
        ]
        return await self.apply_alerts([rule], destinations, create_only=True)

    async def apply_alerts(
        self,
        rules: Iterable[AlertRule] = (),
        destinations: Iterable[AlertDestination] = (),
        *,
        source: str = "",
        prune: bool = False,
        take_ownership: bool = False,
        create_only: bool = False,
        validate_only: bool = False,
        rule_revisions: Mapping[str, int] | None = None,
        destination_revisions: Mapping[str, int] | None = None,
    ) -> list[AlertChange]:
        """Create and replace rules and destinations atomically, and return the outcome for each.

        Only administrators may pass destinations. One without a name is added to all ``rules``.
        A replaced rule keeps its mute, and its owner unless ``take_ownership`` is set. ``prune``
        deletes your other rules that were created with the same ``source``, such as a file's name.

        The revisions detect concurrent changes, as in ``apply_policies``.
        """
        return await _alerts.apply_alerts(
            self._operation(),
            rules,
            destinations,
            source=source,
            prune=prune,
            take_ownership=take_ownership,
            create_only=create_only,
            validate_only=validate_only,
            rule_revisions=rule_revisions,
            destination_revisions=destination_revisions,
        )

    async def create_recommended_alerts(
        self,
        to: Iterable[str] = (),
        destinations: Iterable[AlertDestination] = (),
        *,
        validate_only: bool = False,
    ) -> list[AlertChange]:
        """Create rules for stuck groups, unread records, dead letters, disk space and health.

        They notify the destinations that ``to`` names, and those of ``destinations`` that have no
        name. A rule that already exists keeps its definition, and only gains the destinations.
        """
        return await _alerts.create_recommended_alerts(
            self._operation(), to, destinations, validate_only=validate_only
        )

    async def list_alerts(self) -> list[AlertInfo]:
        """Return the rules that you may see with their states, sorted by name."""
        return await _alerts.list_alerts(self._operation())

    async def describe_alert(self, name: str) -> AlertInfo:
        """Return a rule with its state. Raises UnknownResourceError."""
        return await _alerts.describe_alert(self._operation(), name)

    async def test_alert(
        self,
        rule: AlertRule | str,
        *,
        since: Time | None = None,
        until: Time | None = None,
        timeout: float | None = None,
        allow_partial: bool = False,
    ) -> AlertBacktest:
        """Report when a rule, or the stored rule with this name, would have fired.

        The default period is the last day. The test notifies nobody. For a test of many lines,
        raise both ``timeout``, in seconds, and the setting request.timeout.ms. Raises
        IncompleteSearchError if some lines could not be counted, unless ``allow_partial`` is set.
        """
        operation = self._operation(timeout)
        return await _alerts.test_alert(operation, rule, since, until, allow_partial=allow_partial)

    async def mute_alert(
        self, name: str, duration_ms: int, *, reason: str = "", revision: int = 0
    ) -> int:
        """Suppress the notifications of a rule, and return the time at which the mute expires."""
        return await _alerts.mute_alert(self._operation(), name, duration_ms, reason, revision)

    async def unmute_alert(self, name: str, *, revision: int = 0) -> None:
        """Let a rule notify again."""
        await _alerts.unmute_alert(self._operation(), name, revision)

    async def forget_alert_groups(self, name: str, group: Mapping[str, str]) -> int:
        """Make a silence rule forget the groups with some values, such as ``{"service": "shop"}``.

        Their alerts resolve, and the rule expects them again only if they log again. Returns the
        number of these groups, or raises UnknownResourceError if there is none.
        """
        return await _alerts.forget_alert_groups(self._operation(), name, group)

    async def delete_alert(self, name: str, *, revision: int = 0) -> None:
        """Delete a rule. Its history and its destinations remain. Raises UnknownResourceError."""
        await _alerts.delete_alert(self._operation(), name, revision)

    async def list_alert_history(
        self, name: str = "", *, since: Time | None = None, limit: int = 100
    ) -> list[AlertEvent]:
        """Return the events of one rule or of all rules, newest first. ``limit`` can be 10,000."""
        return await _alerts.list_alert_history(self._operation(), name, since, limit)

    async def list_alert_destinations(self) -> list[AlertDestination]:
        """Return the destinations without their URLs, sorted by name."""
        return await _alerts.list_alert_destinations(self._operation())

    async def test_alert_destination(self, name: str) -> str | None:
        """Send a test notification. Return None if it was delivered, and otherwise the reason."""
        return await _alerts.test_alert_destination(self._operation(), name)

    async def delete_alert_destination(self, name: str, *, revision: int = 0) -> None:
        """Delete a destination. Raises InvalidRequestError while a rule uses it."""
        await _alerts.delete_alert_destination(self._operation(), name, revision)

    async def save_search(
        self, search: SavedSearch, *, replace: bool = False, revision: int = 0
    ) -> None:
        """Store a search, which the console then lists. Raises ResourceAlreadyExistsError."""
        await _alerts.save_search(self._operation(), search, replace, revision)

    async def list_saved_searches(self) -> list[SavedSearch]:
        """Return the saved searches that you may see, sorted by name."""
        return await _alerts.list_saved_searches(self._operation())

    async def delete_saved_search(self, name: str, *, revision: int = 0) -> None:
        """Delete a saved search. Raises UnknownResourceError."""
        await _alerts.delete_saved_search(self._operation(), name, revision)

    async def apply_dashboards(
        self,
        dashboards: Iterable[Dashboard],
        *,
        validate_only: bool = False,
        create_only: bool = False,
        revisions: Mapping[str, int] | None = None,
    ) -> list[DashboardChange]:
        """Create and replace dashboards, either all or none, and return the effect on each.

        ``revisions`` detects concurrent changes, as in ``apply_policies``.
        """
        return await _dashboards.apply_dashboards(
            self._operation(),
            dashboards,
            validate_only=validate_only,
            create_only=create_only,
            revisions=revisions,
        )

    async def list_dashboards(self) -> list[Dashboard]:
        """Return the built-in overview, and then the dashboards that you may see by name."""
        return await _dashboards.list_dashboards(self._operation())

    async def describe_dashboard(self, name: str) -> Dashboard:
        """Return a dashboard. Raises UnknownResourceError."""
        return await _dashboards.describe_dashboard(self._operation(), name)

    async def delete_dashboard(self, name: str, *, revision: int = 0) -> None:
        """Delete a dashboard. Raises UnknownResourceError."""
        await _dashboards.delete_dashboard(self._operation(), name, revision)

    async def create_parser(self, parser: Parser, *, validate_only: bool = False) -> None:
        """Create a parser, which also applies to existing lines. It needs ALTER on all topics that
        it can select. Raises ResourceAlreadyExistsError."""
        await _parsers.apply_parsers(
            self._operation(), [parser], create_only=True, validate_only=validate_only
        )

    async def apply_parsers(
        self,
        parsers: Iterable[Parser],
        *,
        validate_only: bool = False,
        revisions: Mapping[str, int] | None = None,
    ) -> dict[str, str]:
        """Create and replace parsers atomically. Returns "created", "updated" or "unchanged" for
        each name.

        ``revisions`` detects concurrent changes, as in ``apply_policies``.
        """
        return await _parsers.apply_parsers(
            self._operation(),
            parsers,
            create_only=False,
            validate_only=validate_only,
            revisions=revisions,
        )

    async def list_parsers(self, *, topic: str = "") -> list[ParserInfo]:
        """Return the parsers that you may see, or those that apply to a topic, sorted by name."""
        return await _parsers.list_parsers(self._operation(), topic)

    async def describe_parser(self, name: str) -> ParserInfo:
        """Return a stored parser. Raises UnknownResourceError."""
        return await _parsers.describe_parser(self._operation(), name)

    async def test_parser(
        self,
        parser: Parser | str,
        *,
        since: Time | None = None,
        until: Time | None = None,
        lines: Iterable[str] | None = None,
    ) -> ParserTrial:
        """Try a definition, or the stored parser with this name, on the newest 1,000 lines that
        meet its condition, or else on up to 1,000 ``lines``. Nothing is stored."""
        return await _parsers.test_parser(self._operation(), parser, since, until, lines)

    async def preview_parsers(self, parsers: Iterable[Parser]) -> list[PolicyEffect]:
        """Return the policies whose result ``apply_parsers`` may change, with the effect on the
        newest 1,000 lines. Nothing is stored."""
        return await _parsers.preview_parsers(self._operation(), parsers)

    async def preview_parser_deletion(self, name: str) -> list[PolicyEffect]:
        """Like ``preview_parsers``, for ``delete_parser``."""
        return await _parsers.preview_parser_deletion(self._operation(), name)

    async def delete_parser(self, name: str, *, revision: int = 0) -> None:
        """Delete a parser. Raises UnknownResourceError."""
        await _parsers.delete_parser(self._operation(), name, revision)

    async def create_policy(
        self, policy: Policy, *, validate_only: bool = False, timeout: float | None = None
    ) -> PolicyChanges:
        """Create a policy, which applies to every line that is sent after this returns.

        It needs ALTER on all topics that it can select. Raises ResourceAlreadyExistsError.

        The call waits up to 20 seconds for a silent broker, so ``timeout``, in seconds, should be
        longer. After a TimedOutError, the policy may exist, and ``apply_policies`` waits again.
        """
        return await _policies.apply_policies(
            self._operation(timeout), [policy], create_only=True, validate_only=validate_only
        )

    async def apply_policies(
        self,
        policies: Iterable[Policy],
        *,
        validate_only: bool = False,
        confirm: bool = False,
        timeout: float | None = None,
        revisions: Mapping[str, int] | None = None,
    ) -> PolicyChanges:
        """Create and replace policies atomically, and wait as ``create_policy`` does. ``confirm``
        clears ``PolicyInfo.unconfirmed``, so first look at the effect with ``test_policy``.

        To edit a stored policy, pass ``revisions={info.name: info.revision}``. If it was changed or
        deleted since you read it, the call changes nothing and raises VersionConflictError.
        """
        return await _policies.apply_policies(
            self._operation(timeout),
            policies,
            create_only=False,
            validate_only=validate_only,
            confirm=confirm,
            revisions=revisions,
        )

    async def list_policies(self) -> list[PolicyInfo]:
        """Return the policies that you may see with their counts, sorted by name."""
        return await _policies.list_policies(self._operation())

    async def describe_policy(self, name: str) -> PolicyInfo:
        """Return a stored policy with its counts. Raises UnknownResourceError."""
        return await _policies.describe_policy(self._operation(), name)

    async def test_policy(
        self,
        policy: Policy | str,
        *,
        since: Time | None = None,
        until: Time | None = None,
        lines: Iterable[str] | None = None,
        timeout: float | None = None,
    ) -> PolicyTrial:
        """Preview a definition, or the stored policy with this name, on all stored lines of a time
        range, or else on up to 1,000 ``lines``. Nothing is changed.

        A preview takes as long as a search. ``timeout`` is in seconds, and defaults to
        default.api.timeout.ms. The hashes in the examples differ from those of a stored policy.
        """
        return await _policies.test_policy(self._operation(timeout), policy, since, until, lines)

    async def delete_policy(
        self, name: str, *, timeout: float | None = None, revision: int = 0
    ) -> None:
        """Delete a policy and the key of its hashes, and wait for the brokers like
        ``create_policy``. Raises UnknownResourceError."""
        await _policies.delete_policy(self._operation(timeout), name, revision)

    async def list_detectors(self) -> dict[str, str]:
        """Return the names that ``Policy.mask`` accepts, each with a description."""
        return await _policies.list_detectors(self._operation())

    async def hash_value(self, name: str, value: str) -> str:
        """Return the text with which a policy with ``hash`` replaces a value, to search for it. It
        needs READ on all topics that the policy can select. Raises UnknownResourceError."""
        return await _policies.hash_value(self._operation(), name, value)

    async def register_schema(
        self,
        subject: str,
        schema: Schema,
        *,
        normalize: bool = False,
        schema_id: int | None = None,
        version: int | None = None,
    ) -> SchemaRegistration:
        """Add a schema to a subject, such as ``orders-value``, unless the subject has it already.

        ``normalize`` ignores the order of properties, options and imports. Only the mode "IMPORT"
        allows a ``schema_id``, or a ``version`` other than the next. Raises InvalidSchemaError or
        IncompatibleSchemaError.
        """
        return await _schemas.register_schema(
            self._operation(),
            subject,
            schema,
            normalize=normalize,
            schema_id=schema_id,
            version=version,
        )

    async def look_up_schema(
        self,
        subject: str,
        schema: Schema,
        *,
        normalize: bool = False,
        include_deleted: bool = False,
    ) -> SchemaVersion:
        """Return the version of a subject that has a schema, regardless of its formatting. Raises
        UnknownResourceError."""
        return await _schemas.look_up_schema(
            self._operation(), subject, schema, normalize=normalize, include_deleted=include_deleted
        )

    async def check_schema(
        self,
        subject: str,
        schema: Schema,
        *,
        normalize: bool = False,
        version: int | None = None,
        compatibility: str | None = None,
    ) -> SchemaCheck:
        """Return the reasons why a subject would reject a schema. Nothing is stored.

        ``version`` compares the schema only with that version, and ``compatibility`` replaces the
        subject's level. Raises InvalidSchemaError.
        """
        return await _schemas.check_schema(
            self._operation(),
            subject,
            schema,
            normalize=normalize,
            version=version,
            compatibility=compatibility,
        )

    async def describe_schema(
        self,
        schema_id: int | str | UUID,
        *,
        serialized: bool = False,
        include_dependencies: bool = False,
        include_removed: bool = False,
    ) -> SchemaInfo:
        """Return the schema with an id or a GUID. Raises UnknownResourceError.

        With ``serialized``, the text of a Protobuf schema is its ``FileDescriptorProto`` in Base64.
        ``include_removed`` also finds a schema whose versions were all deleted permanently.
        """
        return await _schemas.describe_schema(
            self._operation(),
            schema_id,
            serialized=serialized,
            include_dependencies=include_dependencies,
            include_removed=include_removed,
        )

    async def describe_schema_version(
        self, subject: str, version: int | None = None, *, include_deleted: bool = False
    ) -> SchemaVersionInfo:
        """Return a version of a subject, by default the latest. Raises UnknownResourceError."""
        return await _schemas.describe_schema_version(
            self._operation(), subject, version, include_deleted=include_deleted
        )

    async def list_subjects(
        self,
        *,
        topic: str = "",
        prefix: str = "",
        include_deleted: bool = False,
        include_schemas: bool = False,
    ) -> list[SubjectInfo]:
        """Return the subjects that you may see with their versions, sorted by name."""
        return await _schemas.list_subjects(
            self._operation(),
            topic=topic,
            prefix=prefix,
            include_deleted=include_deleted,
            include_schemas=include_schemas,
        )

    async def describe_subject(
        self, subject: str, *, include_deleted: bool = False, include_schemas: bool = False
    ) -> SubjectInfo:
        """Return a subject with its versions. Raises UnknownResourceError."""
        return await _schemas.describe_subject(
            self._operation(),
            subject,
            include_deleted=include_deleted,
            include_schemas=include_schemas,
        )

    async def delete_schemas(
        self, subject: str, version: int | None = None, *, permanent: bool = False
    ) -> list[int]:
        """Delete one version of a subject, or by default all of them, and return their numbers.

        A soft delete hides a version, but clients can still look up its id. ``permanent`` removes
        versions after their soft delete. Raises UnknownResourceError.
        """
        return await _schemas.delete_schemas(self._operation(), subject, version, permanent)

    async def describe_schema_settings(self, subject: str = "") -> SchemaSettingsInfo:
        """Return the settings of a subject, which need not exist, or else of the registry."""
        return await _schemas.describe_schema_settings(self._operation(), subject)

    async def alter_schema_settings(
        self,
        subject: str = "",
        *,
        compatibility: str | None = None,
        mode: str | None = None,
        normalize: bool | None = None,
        reset_compatibility: bool = False,
        reset_mode: bool = False,
        force: bool = False,
    ) -> SchemaSettings:
        """Change the given settings of a subject, or else of the registry, and return the values
        that apply now. ``SchemaSettings`` lists the possible values.

        ``reset_compatibility`` removes the own values of ``compatibility`` and ``normalize``.
        ``force`` allows the mode "IMPORT" although there are versions.
        """
        return await _schemas.alter_schema_settings(
            self._operation(),
            subject,
            SchemaSettings(compatibility, mode, normalize),
            reset_compatibility=reset_compatibility,
            reset_mode=reset_mode,
            force=force,
        )

    async def import_schemas(
        self, versions: Iterable[SchemaVersion], *, validate_only: bool = False
    ) -> int:
        """Add versions from another registry with their ids, and return the number of new ones.

        The import is atomic, and each version must follow those that it refers to. Raises
        ResourceAlreadyExistsError if an id, a GUID or a version has another meaning here.
        """
        return await _schemas.import_schemas(self._operation(), versions, validate_only)
