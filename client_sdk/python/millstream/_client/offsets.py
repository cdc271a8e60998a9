"""The partition and offset types of the public API."""

from typing import NamedTuple


class TopicPartition(NamedTuple):
    """A partition of a topic."""

    # Name of the topic.
    topic: str
    # Number of the partition.
    partition: int


class OffsetAndMetadata(NamedTuple):
    """A committed offset. All records before ``offset`` have been processed."""

    # Offset of the next record to process.
    offset: int
    # Free text for the application; at most 4096 bytes.
    metadata: str = ""
    # Leader epoch of the last processed record; None if unknown.
    leader_epoch: int | None = None


class OffsetAndTimestamp(NamedTuple):
    """The offset and timestamp of the first record at or after a requested timestamp."""

    # Offset of that record.
    offset: int
    # Timestamp of that record, in milliseconds since the Unix epoch.
    timestamp_ms: int
    # Leader epoch of the broker that responded; None if unknown.
    leader_epoch: int | None = None


# Stored pickles refer to these classes by the module that they had in version 0.1.0.
for _public in (TopicPartition, OffsetAndMetadata, OffsetAndTimestamp):
    _public.__module__ = "millstream._consumer.record"
