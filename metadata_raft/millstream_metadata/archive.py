"""The archive in the metadata: its id, and one pointer for each partition.

Pointers are separate from the partitions, so a commit changes no epoch and notifies no client. A
snapshot stores this state as an ``ArchiveRecord``.
"""

from collections.abc import Mapping

from msgspec import Struct, field
from msgspec.structs import asdict, replace

from millstream_metadata.mappings import updated
from millstream_protocol.v1 import metadata_command_pb2 as pb


class ArchivePointer(Struct, frozen=True, kw_only=True, gc=False):
    """A partition's committed manifest. ``ArchivePointerRecord`` documents the fields."""

    head: str
    head_bytes: int
    head_crc32c: int
    sequence: int
    leader_epoch: int
    start_offset: int
    end_offset: int
    last_epoch: int
    segment_count: int
    size_bytes: int
    record_bytes: int
    max_timestamp_ms: int
    append_timestamp_ms: int
    oldest_ms: int | None

    @classmethod
    def of(cls, record: pb.ArchivePointerRecord) -> "ArchivePointer":
        """Return the pointer in a message."""
        pointer = cls(**{name: getattr(record, name) for name in cls.__struct_fields__})
        return pointer if record.HasField("oldest_ms") else replace(pointer, oldest_ms=None)

    def record(self, topic_id: bytes, partition: int) -> pb.ArchivePointerRecord:
        """Return the pointer as a message."""
        return pb.ArchivePointerRecord(topic_id=topic_id, partition=partition, **asdict(self))


class DeletedTopic(Struct, frozen=True):
    """A tombstone: the evidence that allows brokers to delete a topic's objects."""

    name: str
    #: The last committed head of each partition, or an empty string.
    heads: tuple[str, ...]


class ArchiveState(Struct, frozen=True):
    """The cluster's archive."""

    #: The id in the archive's marker. Empty until the cluster is *bound* to an archive.
    archive_id: str = ""
    #: By topic id and partition number.
    pointers: Mapping[tuple[bytes, int], ArchivePointer] = field(default_factory=dict)
    #: The deleted topics that may still have objects, by id.
    deleted_topics: Mapping[bytes, DeletedTopic] = field(default_factory=dict)

    @classmethod
    def of(cls, record: pb.ArchiveRecord) -> "ArchiveState":
        """Return the state in a snapshot."""
        return cls(
            record.archive_id,
            {(item.topic_id, item.partition): ArchivePointer.of(item) for item in record.pointers},
            {
                item.topic_id: DeletedTopic(item.name, tuple(item.heads))
                for item in record.deleted_topics
            },
        )

    def record(self) -> pb.ArchiveRecord:
        """Return the state as a message. Equal states give equal messages."""
        return pb.ArchiveRecord(
            archive_id=self.archive_id,
            pointers=[self.pointers[key].record(*key) for key in sorted(self.pointers)],
            deleted_topics=[
                pb.DeletedTopicRecord(topic_id=topic_id, **asdict(self.deleted_topics[topic_id]))
                for topic_id in sorted(self.deleted_topics)
            ],
        )

    def pointer(self, topic_id: bytes, partition: int) -> ArchivePointer | None:
        """Return a partition's pointer, or None before its first commit."""
        return self.pointers.get((topic_id, partition))

    def has_segments(self, topic_id: bytes, partition_count: int) -> bool:
        """Return True if any partition of a topic has an archived segment."""
        pointers = (self.pointer(topic_id, number) for number in range(partition_count))
        return any(pointer.segment_count for pointer in pointers if pointer)

    def without_topic(self, topic_id: bytes, name: str, partition_count: int) -> "ArchiveState":
        """Return the state in which a tombstone replaces a topic's pointers."""
        keys = [(topic_id, number) for number in range(partition_count)]
        heads = tuple(self.pointers[key].head if key in self.pointers else "" for key in keys)
        return ArchiveState(
            self.archive_id,
            updated(self.pointers, keys, {}),
            updated(self.deleted_topics, (), {topic_id: DeletedTopic(name, heads)}),
        )
