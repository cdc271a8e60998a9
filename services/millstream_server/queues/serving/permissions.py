"""The resources that the calls of `QueueService` touch, their audit lines, and the parts of their
responses that a caller may see. This module does no I/O."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from millstream.record.queue_headers import HIDDEN_TOPIC
from millstream.v1 import queue_service_pb2 as pb
from millstream_server.runtime.rpc.access import (
    ANY_TOPIC,
    TOPIC,
    Access,
    Operation,
    Resource,
    one_group,
    topics,
)
from millstream_server.runtime.rpc.audit import Names, listed, position_text

# Resources


def configured_resources(request: pb.ConfigureQueueRequest) -> list[Resource]:
    """A dead-letter topic makes the cluster copy records, which the caller must be allowed to do
    itself."""
    routes = sorted(request.dead_letter_topics.items())
    return [
        *one_group(request),
        *topics(source for source, _ in routes),
        *topics((name for _, name in routes if name), Operation.WRITE),
        *topics((one.topic for one in request.retried), Operation.DESCRIBE),
        *topics(filter(None, (one.source_topic for one in request.retried)), Operation.DESCRIBE),
    ]


def received_resources(request: pb.ReceiveRequest) -> list[Resource]:
    """Return the group and the topics of a `Receive`."""
    return [*one_group(request), *topics(request.topics), *_topics_of(request.partitions)]


def acknowledged_resources(request: pb.AcknowledgeRequest) -> list[Resource]:
    """Return the group and the topics of an `Acknowledge`."""
    return [*one_group(request), *_topics_of(request.acknowledgements)]


def described_resources(request: pb.DescribeQueueRequest) -> list[Resource]:
    """Return the group of a `DescribeQueue`, whose response omits hidden topics."""
    return [*one_group(request), ANY_TOPIC]


def reset_resources(request: pb.ResetQueueRequest) -> list[Resource]:
    """Return the group and the topics of a `ResetQueue`."""
    return [*one_group(request), *_topics_of(request.positions)]


def deleted_resources(request: pb.DeleteQueueRequest) -> list[Resource]:
    """Return the group and the topics of a `DeleteQueue`."""
    return [*one_group(request), *topics(request.topics, Operation.READ)]


def _topics_of(entries: Iterable[Any]) -> list[Resource]:
    return topics(entry.topic for entry in entries)


# Audit lines


def configured_details(request: pb.ConfigureQueueRequest, _names: Names) -> dict[str, Any]:
    """Return the changes of a `ConfigureQueue`."""
    routes = sorted(request.dead_letter_topics.items())
    return {
        "set": listed(f"{name}={value}" for name, value in sorted(request.settings.items())),
        "unset": listed(request.unset),
        "dead_letter_topics": listed(f"{source}={name}" for source, name in routes),
        "retried": listed(map(_retried_text, request.retried)),
    }


def _retried_text(one: pb.RetriedDeadLetters) -> str:
    place = f"{one.topic}-{one.partition}"
    if one.source_topic:
        return f"{place} from {one.source_topic} before {one.source_next_offset}"
    return f"{place} before {one.next_offset}"


def reset_details(request: pb.ResetQueueRequest, _names: Names) -> dict[str, Any]:
    """Return the new positions of a `ResetQueue`."""

    def resets() -> Iterator[str]:
        for position in request.positions:
            number = f"-{position.partition}" if position.HasField("partition") else ""
            yield f"{position.topic}{number} to {position_text(position.to)}"

    return {"partitions": listed(resets()), **({"purge": True} if request.purge else {})}


def deleted_details(request: pb.DeleteQueueRequest, _names: Names) -> dict[str, Any]:
    """Return the topics of a `DeleteQueue`."""
    return {"topics": listed(request.topics)}


# Responses


def hide_topics(queue: pb.Queue, access: Access) -> None:
    """Remove the topics that the caller may not describe from the description of a queue."""
    if not access.enforced:
        return

    def is_visible(topic: str) -> bool:
        return access.permits(TOPIC, topic, Operation.DESCRIBE)

    hidden_count = sum(
        one.waiting for one in queue.dead_letter_backlogs if not is_visible(one.topic)
    )
    sources: list[Any] = [backlog.sources for backlog in queue.dead_letter_backlogs]
    for entries in (*sources, queue.partitions, queue.dead_letter_backlogs):
        for index in reversed(range(len(entries))):
            if not is_visible(entries[index].topic):
                del entries[index]
    if hidden_count:  # The count belongs to the queue, and zero would be wrong.
        queue.dead_letter_backlogs.add(topic=HIDDEN_TOPIC, waiting=hidden_count)
    for partition in queue.partitions:
        partition.problem = without_hidden(partition.problem, queue.dead_letter_topics, access)
    for member in queue.members:
        member.topics[:] = list(filter(is_visible, member.topics))
    for source, name in list(queue.dead_letter_topics.items()):
        if not is_visible(source):
            del queue.dead_letter_topics[source]
        elif name and not is_visible(name):
            # Without an entry, a starting worker would replace the topic with its default.
            queue.dead_letter_topics[source] = HIDDEN_TOPIC


def without_hidden(problem: str, dead_letter_topics: Mapping[str, str], access: Access) -> str:
    """Return the problem of a partition without the names of hidden dead-letter topics."""
    for name in sorted(dead_letter_topics.values(), key=len, reverse=True):
        if name and name in problem and not access.permits(TOPIC, name, Operation.DESCRIBE):
            problem = problem.replace(name, HIDDEN_TOPIC)
    return problem
