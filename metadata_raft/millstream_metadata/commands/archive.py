"""Applies the commands about the archive, for ``apply_entry``."""

from collections.abc import Sequence

from msgspec.structs import replace

from millstream_metadata.archive import ArchivePointer, ArchiveState
from millstream_metadata.commands.image_builder import ImageBuilder
from millstream_metadata.image import PartitionState, TopicState
from millstream_metadata.mappings import updated
from millstream_metadata.topics import tiering
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import metadata_command_pb2 as pb


def apply_bind_archive(builder: ImageBuilder, command: pb.BindArchive) -> None:
    """Bind the cluster to an archive, which starts the tiering of the topics that ask for it."""
    if builder.archive.archive_id != command.replaced_id:
        raise ServiceError(Reason.VERSION_CONFLICT, "the cluster already has an archive")
    builder.archive = ArchiveState(command.archive_id)
    builder.backups = replace(builder.backups, commit=None)
    for topic in builder.base.topics.values():
        if (configs := tiering.marked(topic.configs)) != topic.configs:
            builder.put_topic(replace(topic, configs=configs))


def apply_commit_pointers(builder: ImageBuilder, command: pb.CommitArchivePointers) -> None:
    """Replace the pointers of some partitions."""
    pointers = {}
    for commit in command.commits:
        topic_id = commit.pointer.topic_id
        topic, partitions = builder.topic(topic_id), builder.partitions(topic_id)
        try:
            check_commit(builder.archive, topic, partitions, command.node_id, commit)
        except ServiceError as error:
            raise ServiceError(Reason.VERSION_CONFLICT, error.message) from None
        pointers[topic_id, commit.pointer.partition] = ArchivePointer.of(commit.pointer)
    builder.put_pointers(pointers)


def apply_forget_deleted_topics(builder: ImageBuilder, command: pb.ForgetDeletedTopics) -> None:
    """Remove the tombstones of topics whose objects have been deleted."""
    remaining = updated(builder.archive.deleted_topics, command.topic_ids, {})
    builder.archive = replace(builder.archive, deleted_topics=remaining)


def check_commit(
    archive: ArchiveState,
    topic: TopicState | None,
    partitions: Sequence[PartitionState],
    node_id: int,
    commit: pb.ArchivePointerCommit,
) -> None:
    """Raise ServiceError unless the current leader commits a successor of the current pointer."""
    pointer = commit.pointer
    if topic is None:
        raise ServiceError(Reason.UNKNOWN_TOPIC, "the topic was deleted")
    if pointer.partition >= len(partitions):
        raise ServiceError(Reason.UNKNOWN_PARTITION, "the partition does not exist")
    partition = partitions[pointer.partition]
    if (partition.leader_id, partition.leader_epoch) != (node_id, pointer.leader_epoch):
        raise ServiceError(
            Reason.NOT_LEADER,
            f"node {node_id} does not lead the partition in epoch {pointer.leader_epoch} any more",
        )
    if commit.archive_id not in ("", archive.archive_id):
        raise ServiceError(Reason.VERSION_CONFLICT, "the archive has been replaced")
    current = archive.pointer(topic.topic_id, partition.number)
    if commit.previous_head != (current.head if current else ""):
        raise ServiceError(Reason.VERSION_CONFLICT, "another manifest has been committed")
    if not tiering.is_tiered(topic.configs) and (current is None or pointer.segment_count):
        raise ServiceError(Reason.INVALID_CONFIG, f"{topic.name} is not tiered")
    if not _follows(current, commit):
        raise ServiceError(Reason.INVALID_REQUEST, "the manifest does not follow the committed one")


def _follows(current: ArchivePointer | None, commit: pb.ArchivePointerCommit) -> bool:
    pointer, sequence = commit.pointer, current.sequence if current else 0
    if not pointer.head or pointer.start_offset > pointer.end_offset:
        return False
    if commit.resumes:
        return pointer.sequence > sequence
    # Replicas may have deleted their segments below the committed end.
    keeps_end = not current or not current.segment_count or pointer.end_offset >= current.end_offset
    return pointer.sequence == sequence + 1 and keeps_end
