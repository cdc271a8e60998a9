"""Registers queues with their topics; see ``topics/default_protection.py``. This module is pure."""

from collections.abc import Iterable, Mapping
from typing import Any

from millstream.shared.limits import RECORD_BYTES_MAX
from millstream_metadata.decisions.decision import ClusterDefaults, Decision
from millstream_metadata.default_retention import LOG_RETENTION_MS, highest
from millstream_metadata.image import Image, TopicState
from millstream_metadata.metadata_version import QUEUE_REGISTRATION_VERSION, check_allowed
from millstream_metadata.topics import topic_config
from millstream_metadata.topics.dead_letter_sources import DEAD_LETTER_SOURCES_KEY
from millstream_metadata.topics.default_protection import DEFAULT_RETENTION_MS, with_registrations
from millstream_metadata.topics.queue_retention import DEAD_LETTER_QUEUES
from millstream_metadata.topics.stored_configs import REGISTERED_QUEUES
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb

# Up to release 0.7.0, the server created each dead-letter topic with these settings and a size.
_GENERATED = {
    "cleanup.policy": "delete",
    "retention.bytes": "-1",
    "retention.ms": str(DEFAULT_RETENTION_MS),
}
_GENERATED_HEADROOM_BYTES = 4096
_IGNORED = (DEAD_LETTER_QUEUES, DEAD_LETTER_SOURCES_KEY.name, REGISTERED_QUEUES)


def register_queues(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    """Change the queues of a topic, unless the topic was deleted."""
    check_allowed("registered queues", QUEUE_REGISTRATION_VERSION, image.metadata_version)
    topic = image.topics.get(body.topic_id)
    if topic is None:
        return Decision(pb.ExecuteResponse())
    configs = with_registrations(topic.configs, body.added, body.removed)
    if configs == topic.configs:
        return Decision(pb.ExecuteResponse())
    if _has_generated_retention(image, topic, body.dead_letter_sources, defaults):
        del configs["retention.ms"]
    return Decision(pb.ExecuteResponse(), (_change_of(topic, configs),))


def _has_generated_retention(
    image: Image, topic: TopicState, sources: Iterable[str], defaults: ClusterDefaults
) -> bool:
    """Return True for a dead-letter topic whose retention.ms is only the copy of the default that
    release 0.7.0 made, if removing that setting cannot shorten its retention."""
    sizes = [
        topic_config.settings(source.configs, defaults.topic_configs).max_message_bytes
        for source in map(image.topic, sources)
        if source is not None
    ]
    default_ms = image.retention.applied().get(LOG_RETENTION_MS, DEFAULT_RETENTION_MS)
    if not sizes or highest((default_ms, DEFAULT_RETENTION_MS)) != default_ms:
        return False
    size = min(max(sizes) + _GENERATED_HEADROOM_BYTES, RECORD_BYTES_MAX)
    stored = {name: value for name, value in topic.configs.items() if name not in _IGNORED}
    return stored == {**_GENERATED, "max.message.bytes": str(size)}


def _change_of(topic: TopicState, configs: Mapping[str, str]) -> command_pb.MetadataCommand:
    """Unlike a user's change of settings, this one applies no new defaults to the partitions."""
    first = topic.partitions[0]
    command = command_pb.ChangeTopicConfigs(
        topic_id=topic.topic_id,
        set={name: configs[name] for name in configs.keys() & {REGISTERED_QUEUES}},
        unset=sorted(topic.configs.keys() - configs.keys()),
        min_isr=first.min_isr,
        flush_mode=first.flush_mode,
    )
    for partition in topic.partitions:
        move = partition.reassignment
        if partition.min_isr != first.min_isr or move is not None:
            command.exceptions.add(
                partition=partition.number,
                min_isr=partition.min_isr,
                target_min_isr=0 if move is None else move.min_isr,
            )
    return command_pb.MetadataCommand(change_topic_configs=command)
