"""Chooses the hash with which a producer maps the keys of a topic to partitions."""

from millstream._client.cluster import TopicInfo
from millstream._errors import UnsupportedError
from millstream.record.key_hashes import (
    TOPIC_PARTITIONERS,
    Partitioner,
    consistent_random,
    murmur2_random,
)

_EXPLICIT = {"consistent_random": consistent_random, "murmur2_random": murmur2_random}


def partitioner_of(setting: str, topic: TopicInfo) -> Partitioner:
    """Return the partitioner that the producer's setting names, or else that of the topic.

    Raises UnsupportedError if this version does not implement it.
    """
    partitioner = _EXPLICIT.get(setting) or TOPIC_PARTITIONERS.get(topic.key_partitioner)
    if partitioner is None:
        raise UnsupportedError(
            f"this version does not know how the topic {topic.name!r} maps keys to partitions: "
            "upgrade the client, or pass the partition of each record"
        )
    return partitioner
