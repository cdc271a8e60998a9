"""Admin operations on queues."""

from collections.abc import Iterable, Mapping
from dataclasses import fields
from typing import Any

from google.protobuf.message import Message

from millstream._admin.alerts.messages import build
from millstream._admin.catalog_calls import call_for
from millstream._admin.offsets import check_reset_position, position_of
from millstream._admin.operation import Operation, raise_failures
from millstream._admin.queue_types import (
    DeadLetterBacklog,
    QueueInfo,
    QueueMemberInfo,
    QueuePartitionInfo,
    QueueReport,
    QueueSetting,
)
from millstream._admin.types import OffsetSpec
from millstream._client import methods
from millstream._client.moments import Time
from millstream._client.offsets import TopicPartition
from millstream._errors.status import from_reason
from millstream.shared.rpc_method import Method
from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import queue_service_pb2 as pb


async def list_queues(operation: Operation) -> QueueReport:
    """Return the queues of all coordinators."""
    response = await call_for(operation, methods.LIST_QUEUES)
    return QueueReport(tuple(map(_queue, response.queues)), tuple(response.problems))


async def describe_queue(operation: Operation, group_id: str) -> QueueInfo:
    """Return a queue with its members and settings."""
    return _queue((await _call(operation, methods.DESCRIBE_QUEUE, group_id)).queue)


async def alter_queue(
    operation: Operation,
    group_id: str,
    settings: Mapping[str, object | None],
    dead_letter_topics: Mapping[str, str | None],
    *,
    validate_only: bool,
) -> list[QueueSetting]:
    """Change a queue, and return all its settings."""
    response = await _call(
        operation,
        methods.CONFIGURE_QUEUE,
        group_id,
        settings={name: str(value) for name, value in settings.items() if value is not None},
        unset=[name for name, value in settings.items() if value is None],
        dead_letter_topics={topic: name or "" for topic, name in dead_letter_topics.items()},
        validate_only=validate_only,
    )
    return [_converted(QueueSetting, setting) for setting in response.settings]


async def mark_dead_letters_retried(
    operation: Operation,
    group_id: str,
    partition: TopicPartition,
    next_offset: int,
    count: int,
    source_topic: str | None,
) -> None:
    """Store how far the dead letters in a partition were sent again."""
    progress: dict[str, Any] = {"next_offset": next_offset}
    if source_topic is not None:
        progress = {"source_topic": source_topic, "source_next_offset": next_offset}
    retried = build(
        pb.RetriedDeadLetters,
        topic=partition.topic,
        partition=partition.partition,
        count=count,
        **progress,
    )
    await _call(operation, methods.CONFIGURE_QUEUE, group_id, retried=[retried])


async def reset_queue(
    operation: Operation,
    group_id: str,
    positions: Mapping[Any, OffsetSpec | Time],
    *,
    validate_only: bool,
) -> dict[TopicPartition, int]:
    """Move a queue, and return its new offsets."""
    for position in positions.values():
        check_reset_position(position)
    wanted = [
        build(
            pb.QueuePosition,
            **({"topic": place} if isinstance(place, str) else TopicPartition(*place)._asdict()),
            to=build(broker_pb.Position, offset=to) if isinstance(to, int) else position_of(to),
        )
        for place, to in positions.items()
    ]
    response = await _call(
        operation,
        methods.RESET_QUEUE,
        group_id,
        positions=wanted,
        dry_run=validate_only,
    )
    return {place: result.offset for place, result in _reset_results(response).items()}


async def purge_queue(operation: Operation, group_id: str, topics: Iterable[str]) -> int:
    """Discard the waiting and the delayed records, and return their number."""
    end = position_of(OffsetSpec.latest())
    names = [topics] if isinstance(topics, str) else topics
    positions = [build(pb.QueuePosition, topic=name, to=end) for name in names]
    response = await _call(
        operation, methods.RESET_QUEUE, group_id, positions=positions, purge=True
    )
    return sum(result.purged for result in _reset_results(response).values())


def _reset_results(response: pb.ResetQueueResponse) -> dict[TopicPartition, pb.QueueResetResult]:
    """Return the result for each partition, or raise their errors."""
    results = {TopicPartition(one.topic, one.partition): one for one in response.results}
    raise_failures(
        {
            place: from_reason(result.error, result.error_message)
            for place, result in results.items()
            if result.error
        }
    )
    return results


async def delete_queue(operation: Operation, group_id: str, topics: Iterable[str]) -> None:
    """Delete a queue, or its state in some topics."""
    names = [topics] if isinstance(topics, str) else list(topics)
    await _call(operation, methods.DELETE_QUEUE, group_id, topics=names)


async def _call[Q: Message, R: Message](
    operation: Operation, method: Method[Q, R], group_id: str, **values: Any
) -> R:
    return await call_for(operation, method, group_id, group_id=group_id, **values)


def _queue(queue: pb.Queue) -> QueueInfo:
    partitions = tuple(_converted(QueuePartitionInfo, one) for one in queue.partitions)
    ages_ms = (one.oldest_age_ms for one in partitions if one.oldest_age_ms is not None)
    return QueueInfo(
        group_id=queue.group_id,
        coordinator_id=queue.coordinator_id,
        topics=tuple(dict.fromkeys(one.topic for one in partitions)),
        depth=sum(one.depth for one in partitions),
        oldest_age_ms=max(ages_ms, default=None),
        in_progress=sum(one.in_progress for one in partitions),
        delayed=sum(one.delayed for one in partitions),
        dead_letters_waiting=sum(one.waiting for one in queue.dead_letter_backlogs),
        member_count=queue.member_count,
        partitions=partitions,
        members=tuple(_converted(QueueMemberInfo, one) for one in queue.members),
        settings=tuple(_converted(QueueSetting, one) for one in queue.settings),
        dead_letter_topics={
            topic: name for topic, name in sorted(queue.dead_letter_topics.items()) if name
        },
        dead_letter_backlogs=tuple(map(_backlog, queue.dead_letter_backlogs)),
    )


def _backlog(backlog: pb.DeadLetterBacklog) -> DeadLetterBacklog:
    sources = {one.topic: tuple(one.next_offsets) for one in backlog.sources}
    return DeadLetterBacklog(backlog.topic, backlog.waiting, tuple(backlog.next_offsets), sources)


def _converted[T: (QueueMemberInfo, QueuePartitionInfo, QueueSetting)](
    kind: type[T], message: Any
) -> T:
    """Copy the fields with equal names. An unset optional field becomes None."""

    def value_of(name: str) -> Any:
        if message.DESCRIPTOR.fields_by_name[name].has_presence and not message.HasField(name):
            return None
        value = getattr(message, name)
        return value if isinstance(value, int | str) else tuple(value)

    return kind(*(value_of(field.name) for field in fields(kind)))
