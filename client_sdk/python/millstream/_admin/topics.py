"""Admin operations on topics and their settings."""

from collections.abc import Iterable, Mapping

from millstream._admin.monitoring_types import PendingRetention, RetentionPreview, TopicDeletion
from millstream._admin.operation import Operation, for_each
from millstream._admin.types import (
    ConfigValue,
    NewTopic,
)
from millstream._client import methods
from millstream._client.cluster import TopicInfo, topic_from_proto
from millstream._errors import InvalidConfigError, UnknownTopicError
from millstream.shared.units import without_unit
from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import metadata_service_pb2 as pb
from millstream.v1 import monitoring_service_pb2 as monitoring_pb

LINEARIZABLE = pb.ReadConsistency(linearizable=True)
_PAGE_SIZE = 1_000
_POLL_MS = 50
_SOURCES = {
    pb.CONFIG_SOURCE_TOPIC: "topic",
    pb.CONFIG_SOURCE_CLUSTER: "cluster",
    pb.CONFIG_SOURCE_DEFAULT: "default",
}


async def create_topics(
    operation: Operation, topics: Iterable[NewTopic | str], validate_only: bool
) -> list[TopicInfo]:
    """Create topics."""

    async def create(topic: NewTopic) -> TopicInfo:
        response = await operation.write(
            methods.CREATE_TOPIC,
            lambda request_id: pb.CreateTopicRequest(
                request_id=request_id,
                name=topic.name,
                partition_count=topic.partitions,
                replication_factor=topic.replication_factor,
                configs={key: _config_text(value) for key, value in topic.configs.items()},
                validate_only=validate_only,
            ),
        )
        return topic_from_proto(response.topic)

    given = [NewTopic(topic) if isinstance(topic, str) else topic for topic in topics]
    return await for_each(given, create)


async def resolve(operation: Operation, name: str) -> TopicInfo:
    """Look up a topic with a linearizable read.

    A write resolves the name to an id once, so that a retry cannot affect a recreated topic.
    """
    response = await operation.call(
        methods.DESCRIBE_TOPICS,
        pb.DescribeTopicsRequest(names=[name], consistency=LINEARIZABLE),
    )
    return topic_from_proto(response.topics[0])


async def delete_topics(operation: Operation, names: Iterable[str]) -> None:
    """Delete topics."""

    async def delete(name: str) -> None:
        topic = await resolve(operation, name)
        await operation.write(
            methods.DELETE_TOPIC,
            lambda request_id: pb.DeleteTopicRequest(
                request_id=request_id, topic_id=topic.topic_id
            ),
        )

    await for_each(names, delete)


async def list_topics(operation: Operation, include_internal: bool) -> list[TopicInfo]:
    """Return all topics, sorted by name."""
    found: list[TopicInfo] = []
    token = ""
    while True:
        response = await operation.call(
            methods.LIST_TOPICS,
            pb.ListTopicsRequest(
                page_size=_PAGE_SIZE,
                page_token=token,
                include_internal=include_internal,
                consistency=LINEARIZABLE,
            ),
        )
        found += map(topic_from_proto, response.topics)
        token = response.next_page_token
        if not token:
            return found


async def describe_topics(operation: Operation, names: Iterable[str]) -> list[TopicInfo]:
    """Return the topics in the order given."""
    return await for_each(names, lambda name: resolve(operation, name))


async def create_partitions(
    operation: Operation, totals: Mapping[str, int], validate_only: bool
) -> list[TopicInfo]:
    """Add partitions to topics, up to these totals."""

    async def grow(name: str) -> TopicInfo:
        topic = await resolve(operation, name)
        response = await operation.write(
            methods.CREATE_PARTITIONS,
            lambda request_id: pb.CreatePartitionsRequest(
                request_id=request_id,
                topic_id=topic.topic_id,
                partition_count=totals[name],
                validate_only=validate_only,
            ),
        )
        return topic_from_proto(response.topic)

    return await for_each(totals, grow)


async def describe_configs(
    operation: Operation, names: Iterable[str]
) -> dict[str, dict[str, ConfigValue]]:
    """Return the settings of each topic, by name."""

    async def describe(name: str) -> tuple[str, dict[str, ConfigValue]]:
        response = await operation.call(
            methods.DESCRIBE_CONFIGS,
            pb.DescribeConfigsRequest(topic=name, consistency=LINEARIZABLE),
        )
        return name, {
            entry.key: ConfigValue(
                entry.key, entry.value, _SOURCES.get(entry.source, ""), entry.documentation
            )
            for entry in response.entries
        }

    return dict(await for_each(names, describe))


async def preview_retention(
    operation: Operation, topic: str, changes: Mapping[str, object | None]
) -> RetentionPreview:
    """Estimate what a change of a topic's settings, or the pending defaults, would delete."""
    request = monitoring_pb.PreviewRetentionRequest(
        topic=topic,
        set={key: _config_text(value) for key, value in changes.items() if value is not None},
        unset=[key for key, value in changes.items() if value is None],
    )
    response = await operation.call(methods.PREVIEW_RETENTION, request)
    return RetentionPreview(
        tuple(
            TopicDeletion(
                lost.topic, lost.record_count, lost.size_bytes, lost.missing_partition_count
            )
            for lost in response.topics
        ),
        tuple(
            PendingRetention(change.setting, change.applied, change.configured)
            for change in response.pending
        ),
        response.hidden_topic_count,
    )


async def confirm_retention(operation: Operation, settings: Mapping[str, int | str]) -> None:
    """Apply the lower default retention of the nodes."""
    numbers = {}
    for setting, value in settings.items():
        try:
            numbers[setting] = int(without_unit(setting, str(value)))
        except ValueError:
            raise InvalidConfigError(
                f"{setting}: {value!r} is not a valid value; write for example 1d or 50GB"
            ) from None
    await operation.call(methods.CONFIRM_RETENTION, pb.ConfirmRetentionRequest(settings=numbers))


async def accept_clock(
    operation: Operation, keep_ages: bool, validate_only: bool, expected_jump_ms: int | None
) -> int:
    """Let retention count a jump of the clock, and return that jump."""
    request = pb.AcceptClockRequest(
        keep_ages=keep_ages, validate_only=validate_only, expected_jump_ms=expected_jump_ms
    )
    return (await operation.call(methods.ACCEPT_CLOCK, request)).jump_ms


async def resume_archiving(
    operation: Operation, topic: str, partition: int, archive_is_lost: bool
) -> str:
    """Resume the stopped uploads of a partition."""
    request = broker_pb.ResumeArchivingRequest(
        topic=topic, partition=partition, archive_is_lost=archive_is_lost
    )
    return (await operation.call(methods.RESUME_ARCHIVING, request)).outcome


async def alter_configs(
    operation: Operation,
    changes: Mapping[str, Mapping[str, object | None]],
    validate_only: bool,
) -> None:
    """Change the settings of each topic atomically. A value of None restores the default."""

    async def alter(name: str) -> None:
        wanted = changes[name]
        await operation.write(
            methods.ALTER_CONFIGS,
            lambda request_id: pb.AlterConfigsRequest(
                request_id=request_id,
                topic=name,
                set={
                    key: _config_text(value) for key, value in wanted.items() if value is not None
                },
                unset=[key for key, value in wanted.items() if value is None],
                validate_only=validate_only,
            ),
        )

    await for_each(changes, alter)


def _config_text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


async def wait_for_topics(operation: Operation, names: Iterable[str]) -> list[TopicInfo]:
    """Wait until the topics exist and all their partitions have leaders."""
    wanted = list(names)
    while True:
        try:
            response = await operation.call(
                methods.DESCRIBE_TOPICS, pb.DescribeTopicsRequest(names=wanted)
            )
        except UnknownTopicError:
            await operation.sleep(_POLL_MS)
            continue
        found = [topic_from_proto(topic) for topic in response.topics]
        if all(p.leader_id is not None for topic in found for p in topic.partitions):
            return found
        await operation.sleep(_POLL_MS)
