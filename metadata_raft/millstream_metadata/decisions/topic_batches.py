"""Decides a ``TopicBatch``: writes that create, grow or delete topics, and share one entry.

Each write gets the decision that it would get alone. All are decided on the same image, so a batch
ends before a second write about the same topic. The writes then affect one another only through the
brokers' load and the number of partitions.
"""

from collections.abc import Callable, Mapping
from hashlib import blake2b
from typing import Any

from millstream_metadata.decisions import topics
from millstream_metadata.decisions.decision import ClusterDefaults, Decision
from millstream_metadata.image import Image
from millstream_metadata.partitions.placement import ClusterLoad
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb

#: Limits the request, and the commands and results, which must fit into one entry of the Raft log.
BATCH_BYTES_MAX = 256 * 1024

_GROWING: Mapping[str, Callable[..., Decision]] = {
    "create_topic": topics.create_topic,
    "create_assigned_topic": topics.create_assigned_topic,
    "create_partitions": topics.create_partitions,
    "create_assigned_partitions": topics.create_assigned_partitions,
}


def decide_batch(image: Image, body: Any, random_id: bytes, defaults: ClusterDefaults) -> Decision:
    """Decide the first write of a batch, and as many of the following writes as fit."""
    reply = pb.ExecuteResponse(topic_batch=pb.TopicBatchResponse())
    results = reply.topic_batch.results
    commands: list[command_pb.MetadataCommand] = []
    load = ClusterLoad(image)
    changed: set[str] = set()
    size = 0
    # A batch causes about as much work for the nodes as the largest topic.
    partitions_left = defaults.topic_partition_count_max
    partitions_left = min(partitions_left, body.partitions_max or partitions_left)
    for number, write in enumerate(body.writes):
        name = _topic_name(image, write)
        if name in changed or partitions_left <= 0:
            break
        topic_id = blake2b(number.to_bytes(4, "big"), key=random_id, digest_size=16).digest()
        result, own_commands = _decide_write(image, write, topic_id, defaults, load)
        size += result.ByteSize() + sum(command.ByteSize() for command in own_commands)
        if results and size > BATCH_BYTES_MAX:
            break
        results.append(result)
        if own_commands:
            changed.add(name)
            commands += own_commands
            change = load.apply(own_commands)
            partitions_left -= abs(change)
            reply.topic_batch.created_partition_count += max(0, change)
    return Decision(reply, tuple(commands))


def _decide_write(
    image: Image,
    write: pb.ExecuteRequest,
    topic_id: bytes,
    defaults: ClusterDefaults,
    load: ClusterLoad,
) -> tuple[pb.TopicWriteResult, tuple[command_pb.MetadataCommand, ...]]:
    kind = write.WhichOneof("kind") or ""
    try:
        if kind == "delete_topic":
            decision = topics.delete_topic(image, write.delete_topic, topic_id, defaults)
        elif kind in _GROWING:
            decision = _GROWING[kind](image, getattr(write, kind), topic_id, defaults, load=load)
        else:
            raise ServiceError(Reason.UNSUPPORTED, "a batch cannot contain this kind of request")
    except ServiceError as error:
        return pb.TopicWriteResult(reason=error.reason, message=error.message), ()
    return pb.TopicWriteResult(response=decision.reply), decision.commands


def _topic_name(image: Image, write: pb.ExecuteRequest) -> str:
    """Return the name of the topic that a write is about, or "" if there is no such topic."""
    kind = write.WhichOneof("kind")
    body = getattr(write, kind) if kind else None
    request = getattr(body, "request", body)
    topic = image.topics.get(getattr(request, "topic_id", b""))
    return getattr(request, "name", "") if topic is None else topic.name
