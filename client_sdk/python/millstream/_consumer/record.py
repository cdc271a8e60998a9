"""The module that these classes had in version 0.1.0. Stored pickles still refer to it."""

from millstream._client.offsets import OffsetAndMetadata, OffsetAndTimestamp, TopicPartition
from millstream._fetch.records import ConsumerBatch, ConsumerRecord

__all__ = [
    "ConsumerBatch",
    "ConsumerRecord",
    "OffsetAndMetadata",
    "OffsetAndTimestamp",
    "TopicPartition",
]
