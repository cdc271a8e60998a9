"""Registers queues with the topics of their jobs and dead letters, so that the default retention
keeps the unfinished records; see ``millstream_metadata/topics/default_protection.py``."""

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress

from millstream_metadata.image import Image
from millstream_metadata.metadata_version import QUEUE_REGISTRATION_VERSION
from millstream_metadata.topics.default_protection import registered_queues
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.queues.coordinator.runtime import QueueRuntime
from millstream_server.queues.state.group import ShareGroup

# The next round repeats a change that has failed.
_TIMEOUT_MS = 4_000


def dead_letter_topic_ids(group: ShareGroup, image: Image) -> set[bytes]:
    """Return the topics to which a queue has written dead letters, or is about to. A queue that has
    never failed must not keep the letters of the queues with which it shares a topic."""
    names = set(group.backlogs.values)
    for (topic_id, _), state in group.partitions.items():
        if state.dead_count and (source := image.topics.get(topic_id)) is not None:
            names.add(group.dead_letter_topics.get(source.name, ""))
    return {image.topic_ids[name] for name in names if name in image.topic_ids}


def due_changes(
    groups: Mapping[str, ShareGroup], shard: int, image: Image
) -> Iterator[pb.RegisterQueues]:
    """Yield the changes after which exactly the topics that a shard's queues use name them. During
    a restore, the queues may not have their states yet."""
    if image.metadata_version < QUEUE_REGISTRATION_VERSION or image.backups.is_importing:
        return
    wanted: dict[bytes, set[str]] = {}
    for group_id, group in groups.items():
        if not group.is_only_adopted:  # Its protection must end with the topic's setting.
            for topic_id in dead_letter_topic_ids(group, image).union(group.topics):
                wanted.setdefault(topic_id, set()).add(group_id)
    for topic_id, topic in image.topics.items():
        registered = registered_queues(topic.configs)
        if not registered and topic_id not in wanted:
            continue
        own = {group_id for group_id in registered if image.shard_of_group(group_id) == shard}
        if own != (needed := wanted.get(topic_id, set())):
            added = sorted(needed - own)
            routes = (route for one in added for route in groups[one].dead_letter_topics.items())
            yield pb.RegisterQueues(
                topic_id=topic_id,
                added=added,
                removed=sorted(own - needed),
                dead_letter_sources=sorted({one for one, name in routes if name == topic.name}),
            )


async def update_registrations(runtime: QueueRuntime, plane: MetadataPlane) -> None:
    """Apply the due changes of a shard, until one fails."""
    with suppress(ServiceError, TimeoutError):
        changes = list(due_changes(runtime.groups(), runtime.lease.shard, plane.image))
        if any(change.removed for change in changes):
            async with asyncio.timeout(_TIMEOUT_MS / 1000):
                await runtime.stored()  # Otherwise the next coordinator could still have the queue.
        for change in changes:
            await plane.execute(pb.ExecuteRequest(register_queues=change), timeout_ms=_TIMEOUT_MS)
