"""Maps keys to partitions as Kafka's clients do, so keys keep their partition after a migration.

``consistent_random`` is librdkafka's default, and uses the key's CRC-32. ``murmur2_random`` is the
Java client's default, and uses murmur2. Records with a null key can go to any partition. They fill
a batch for one partition, and then move on to another. ``consistent_random`` treats empty keys in
the same way.
"""

import zlib
from collections.abc import Callable

from millstream._client.cluster import TopicInfo
from millstream._errors import UnsupportedError
from millstream.v1 import metadata_service_pb2 as pb

# Takes a key and the number of partitions. Returns a partition, or None if any will do.
Partitioner = Callable[[bytes, int], int | None]

_SEED = 0x9747B28C
_M = 0x5BD1E995
_MASK = 0xFFFFFFFF


def murmur2(data: bytes) -> int:
    """MurmurHash2 with Kafka's seed, as an unsigned 32-bit number."""
    length = len(data)
    h = (_SEED ^ length) & _MASK
    whole = length & ~3
    for start in range(0, whole, 4):
        k = int.from_bytes(data[start : start + 4], "little") * _M & _MASK
        k = (k ^ (k >> 24)) * _M & _MASK
        h = (h * _M & _MASK) ^ k
    if length & 3:
        h = (h ^ int.from_bytes(data[whole:], "little")) * _M & _MASK
    h = (h ^ (h >> 13)) * _M & _MASK
    return h ^ (h >> 15)


def consistent_random(key: bytes, count: int) -> int | None:
    """CRC-32 of the key; None for an empty key."""
    return zlib.crc32(key) % count if key else None


def murmur2_random(key: bytes, count: int) -> int | None:
    """Murmur2 of the key, made positive as the Java client does it."""
    return (murmur2(key) & 0x7FFFFFFF) % count


def partitioner_of(name: str, topic: TopicInfo) -> Partitioner:
    """Return the partitioner for a topic. The default is the one that the topic specifies.

    Raises UnsupportedError if this version does not implement it.
    """
    if name == "consistent_random" and topic.key_partitioner not in _AS_CONSISTENT_RANDOM:
        raise UnsupportedError(
            f"this version does not know how the topic {topic.name!r} maps keys to partitions: "
            "upgrade the client, or pass the partition of each record"
        )
    return PARTITIONERS[name]


_AS_CONSISTENT_RANDOM = (pb.KEY_PARTITIONER_UNSPECIFIED, pb.KEY_PARTITIONER_CRC32)
PARTITIONERS: dict[str, Partitioner] = {
    "consistent_random": consistent_random,
    "murmur2_random": murmur2_random,
}
