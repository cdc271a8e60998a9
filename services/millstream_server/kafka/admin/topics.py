"""CreateTopics, DeleteTopics and CreatePartitions. Each topic succeeds or fails by itself."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from operator import attrgetter

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.image import TopicState
from millstream_metadata.topics import key_hash
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.node_retention import NodeRetention
from millstream_server.cluster.topic_lookup import topic_by_id, topic_by_name
from millstream_server.kafka.admin.changes import (
    Change,
    Changes,
    check_once,
    check_replica_ids,
    counted,
    errors_into,
)
from millstream_server.kafka.admin.config_entries import topic_entries
from millstream_server.kafka.admin.topic_writes import TopicWrite, TopicWrites
from millstream_server.kafka.protocol.encoding.wire import NO_UUID
from millstream_server.kafka.protocol.messages import create_partitions as grow
from millstream_server.kafka.protocol.messages import create_topics as create
from millstream_server.kafka.protocol.messages import delete_topics as delete
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.access import TOPIC, Operation

# This number of partitions or replicas means: use the default, or the explicit assignments.
_NOT_GIVEN = -1
# Older versions do not know THROTTLING_QUOTA_EXCEEDED, so they wait for the quota (KIP-599).
_CREATE_TOPICS_WITH_QUOTA_ERROR = 6
_CREATE_PARTITIONS_WITH_QUOTA_ERROR = 3


class Topics:
    """The handlers of the requests about topics."""

    def __init__(self, changes: Changes, config: ClusterConfig, retention: NodeRetention) -> None:
        self._changes = changes
        self._config = config
        self._retention = retention

    async def create_topics(
        self, request: create.CreateTopicsRequest, call: Call
    ) -> create.CreateTopicsResponse:
        """Serve CreateTopics."""
        change = await self._changes.begin(call, request.timeout_ms)
        waits = call.version < _CREATE_TOPICS_WITH_QUOTA_ERROR
        writes = TopicWrites(change, waits_for_quota=waits)
        results, added = [], []
        async for asked, count in _paced(counted(request.topics, attrgetter("name"))):
            result = create.CreatableTopicResult(name=asked.name)
            results.append(result)
            with errors_into(result):
                check_once(count, "the topic")
                added.append((result, _add_creation(writes, asked, request.validate_only)))
        await writes.execute()
        async for result, write in _paced(added):
            with errors_into(result):
                self._describe(write.response().create_topic.topic, result)
                if not call.caller.access.permits(TOPIC, result.name, Operation.DESCRIBE_CONFIGS):
                    result.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
                    result.num_partitions = result.replication_factor = _NOT_GIVEN
                    result.configs = []
        return create.CreateTopicsResponse(topics=results)

    def _describe(self, topic: public.Topic, result: create.CreatableTopicResult) -> None:
        result.topic_id = topic.topic_id or NO_UUID
        if not topic.partitions:  # it has already been deleted
            return
        result.num_partitions = len(topic.partitions)
        result.replication_factor = len(topic.partitions[0].replica_ids)
        defaults = {**self._config.topic_configs, **self._retention.topic_configs}
        configs = key_hash.with_hash(topic.configs, key_hash.NAMES[topic.key_partitioner])
        result.configs = [
            create.CreatableTopicConfigs(
                name=entry.name,
                value=entry.value,
                read_only=entry.read_only,
                config_source=entry.config_source,
            )
            for entry in topic_entries(
                configs,
                defaults,
                result.replication_factor,
                is_log_topic=self._config.log_topics.includes(topic.name),
            )
        ]

    async def delete_topics(
        self, request: delete.DeleteTopicsRequest, call: Call
    ) -> delete.DeleteTopicsResponse:
        """Serve DeleteTopics."""
        change = await self._changes.begin(call, request.timeout_ms)
        named = request.topics or [
            delete.DeleteTopicState(name=topic_name) for topic_name in request.topic_names
        ]
        writes = TopicWrites(change)
        results, added = [], []
        async for asked, count in _paced(counted(named, attrgetter("name", "topic_id"))):
            result = delete.DeletableTopicResult(name=asked.name, topic_id=asked.topic_id)
            results.append(result)
            with errors_into(result):
                check_once(count, "the topic")
                topic = _topic_to_delete(change, asked)
                added.append((result, topic, _add_deletion(writes, topic)))
        await writes.execute()
        for result, topic, write in added:
            with errors_into(result):
                write.response()
                result.name, result.topic_id = topic.name, topic.topic_id
        for result in results:
            if result.name is None and result.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                result.error_code = ErrorCode.UNKNOWN_TOPIC_ID
        return delete.DeleteTopicsResponse(responses=results)

    async def create_partitions(
        self, request: grow.CreatePartitionsRequest, call: Call
    ) -> grow.CreatePartitionsResponse:
        """Serve CreatePartitions."""
        change = await self._changes.begin(call, request.timeout_ms)
        waits = call.version < _CREATE_PARTITIONS_WITH_QUOTA_ERROR
        writes = TopicWrites(change, waits_for_quota=waits)
        results, added = [], []
        async for asked, count in _paced(counted(request.topics, attrgetter("name"))):
            result = grow.CreatePartitionsTopicResult(name=asked.name)
            results.append(result)
            with errors_into(result):
                check_once(count, "the topic")
                topic = topic_by_name(change.image, asked.name)
                added.append((result, _add_growth(writes, topic, asked, request.validate_only)))
        await writes.execute()
        for result, write in added:
            with errors_into(result):
                write.response()
        return grow.CreatePartitionsResponse(results=results)


async def _paced[T](parts: Iterable[T]) -> AsyncIterator[T]:
    """Yield the parts of a request, of which there may be thousands, and let other requests run."""
    for part in parts:
        await asyncio.sleep(0)
        yield part


def _add_creation(
    writes: TopicWrites, asked: create.CreatableTopic, validate_only: bool
) -> TopicWrite:
    chosen = sorted(asked.assignments, key=attrgetter("partition_index"))
    grpc_request = public.CreateTopicRequest(
        name=asked.name,
        partition_count=len(chosen) or max(0, asked.num_partitions),
        replication_factor=len(chosen[0].broker_ids)
        if chosen
        else max(0, asked.replication_factor),
        configs={config.name: config.value or "" for config in asked.configs},
        validate_only=validate_only,
    )

    def build() -> pb.ExecuteRequest:
        _check_numbers(asked)
        for config in asked.configs:
            if config.value is None:
                raise ServiceError(Reason.INVALID_CONFIG, f"{config.name} has no value")
        if not chosen:
            return pb.ExecuteRequest(create_topic=grpc_request)
        replicas = _assignments(assignment.broker_ids for assignment in chosen)
        assigned = pb.CreateAssignedTopic(request=grpc_request, assignments=replicas)
        return pb.ExecuteRequest(create_assigned_topic=assigned)

    return writes.add(grpc_request, build)


def _check_numbers(asked: create.CreatableTopic) -> None:
    for number, reason, what in (
        (asked.replication_factor, Reason.INVALID_REPLICATION_FACTOR, "replicas"),
        (asked.num_partitions, Reason.INVALID_PARTITION_COUNT, "partitions"),
    ):
        if number == _NOT_GIVEN:
            continue
        if asked.assignments:
            raise ServiceError(
                Reason.INVALID_REQUEST, f"with assignments, the number of {what} must be -1"
            )
        if number < 1:
            raise ServiceError(
                reason,
                f"the number of {what} must be at least 1, or -1 for the default, not {number}",
            )
    numbers = sorted(assignment.partition_index for assignment in asked.assignments)
    if numbers != list(range(len(numbers))):
        raise ServiceError(
            Reason.INVALID_REPLICA_ASSIGNMENT,
            "partitions must be numbered from 0, without gaps or duplicates",
        )


def _topic_to_delete(change: Change, asked: delete.DeleteTopicState) -> TopicState:
    if (asked.name is None) == (asked.topic_id == NO_UUID):
        raise ServiceError(Reason.INVALID_REQUEST, "specify either the name or the id of a topic")
    if asked.name is None:
        return topic_by_id(change.image, asked.topic_id)
    return topic_by_name(change.image, asked.name)


def _add_deletion(writes: TopicWrites, topic: TopicState) -> TopicWrite:
    grpc_request = public.DeleteTopicRequest(topic_id=topic.topic_id)
    return writes.add(grpc_request, lambda: pb.ExecuteRequest(delete_topic=grpc_request))


def _add_growth(
    writes: TopicWrites, topic: TopicState, asked: grow.CreatePartitionsTopic, validate_only: bool
) -> TopicWrite:
    grpc_request = public.CreatePartitionsRequest(
        topic_id=topic.topic_id,
        partition_count=max(0, asked.count),
        validate_only=validate_only,
    )
    write = pb.ExecuteRequest(create_partitions=grpc_request)
    if asked.assignments:
        replicas = _assignments(assignment.broker_ids for assignment in asked.assignments)
        assigned = pb.CreateAssignedPartitions(request=grpc_request, assignments=replicas)
        write = pb.ExecuteRequest(create_assigned_partitions=assigned)
    return writes.add(grpc_request, lambda: write)


def _assignments(chosen: Iterable[Sequence[int]]) -> list[command_pb.ReplicaAssignment]:
    assignments = []
    for node_ids in chosen:
        check_replica_ids(node_ids)
        assignments.append(command_pb.ReplicaAssignment(replica_ids=node_ids))
    return assignments
