"""The two ways in which Kafka's clients map a key to a partition. Brokers use them too."""

from collections.abc import Callable, Mapping
from zlib import crc32

from millstream.v1 import metadata_service_pb2 as pb

# Takes a key and the number of partitions. Returns a partition, or None if any will do.
Partitioner = Callable[[bytes, int], int | None]

_M = 0x5BD1E995
_MASK = 0xFFFFFFFF


def murmurhash2(data: bytes, seed: int) -> int:
    """MurmurHash2, as an unsigned 32-bit number."""
    length = len(data)
    h = (seed ^ length) & _MASK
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
    """librdkafka's default: the CRC-32 of the key, or None for an empty key."""
    return crc32(key) % count if key else None


def murmur2_random(key: bytes, count: int) -> int | None:
    """The default of Kafka's Java client: murmur2 with Kafka's seed, without the sign bit."""
    return (murmurhash2(key, 0x9747B28C) & 0x7FFFFFFF) % count


#: The partitioner for each value of a topic's ``key_partitioner``.
TOPIC_PARTITIONERS: Mapping[int, Partitioner] = {
    pb.KEY_PARTITIONER_UNSPECIFIED: consistent_random,
    pb.KEY_PARTITIONER_CRC32: consistent_random,
    pb.KEY_PARTITIONER_MURMUR2: murmur2_random,
}
