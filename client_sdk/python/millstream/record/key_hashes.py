"""The two ways in which Kafka's clients map a key to a partition. Brokers use them too."""

from collections.abc import Callable, Mapping
from ctypes import PyDLL
from zlib import crc32

from murmurhash import mrmr

from millstream.v1 import metadata_service_pb2 as pb

# Takes a key and the number of partitions. Returns a partition, or None if any will do.
Partitioner = Callable[[bytes, int], int | None]

_KAFKA_SEED = 0x9747B28C - (1 << 32)  # as a C int
_M = 0x5BD1E995
_MASK = 0xFFFFFFFF


def _portable_murmur2(key: bytes, length: int, seed: int) -> int:
    """MurmurHash2 for a platform on which the library does not export it, such as Windows."""
    h = (seed ^ length) & _MASK
    whole = length & ~3
    for start in range(0, whole, 4):
        k = int.from_bytes(key[start : start + 4], "little") * _M & _MASK
        k = (k ^ (k >> 24)) * _M & _MASK
        h = (h * _M & _MASK) ^ k
    if length & 3:
        h = (h ^ int.from_bytes(key[whole:], "little")) * _M & _MASK
    h = (h ^ (h >> 13)) * _M & _MASK
    return h ^ (h >> 15)


# `MurmurHash2` of the library's MurmurHash2.h has no Python binding. PyDLL keeps the GIL, whereas a
# binding that releases it makes every key wait for any busy thread. `argtypes` would be slow.
_murmur2: Callable[[bytes, int, int], int] = getattr(
    PyDLL(mrmr.__file__), "_Z11MurmurHash2PKvij", _portable_murmur2
)


def consistent_random(key: bytes, count: int) -> int | None:
    """librdkafka's default: the CRC-32 of the key, or None for an empty key."""
    return crc32(key) % count if key else None


def murmur2_random(key: bytes, count: int) -> int | None:
    """The default of Kafka's Java client: murmur2 with Kafka's seed, without the sign bit."""
    return (_murmur2(key, len(key), _KAFKA_SEED) & 0x7FFFFFFF) % count


#: The partitioner for each value of a topic's ``key_partitioner``.
TOPIC_PARTITIONERS: Mapping[int, Partitioner] = {
    pb.KEY_PARTITIONER_UNSPECIFIED: consistent_random,
    pb.KEY_PARTITIONER_CRC32: consistent_random,
    pb.KEY_PARTITIONER_MURMUR2: murmur2_random,
}
