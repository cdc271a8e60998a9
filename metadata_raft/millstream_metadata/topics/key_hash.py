"""The hash that maps a topic's keys to its partitions.

The hash is stored apart from the settings that users have made, and only an explicit
``key.partitioner`` changes it. So neither a reset of that setting nor a new default of the brokers
moves a key, and tools that copy or reconcile settings see no override that Kafka lacks.
"""

from collections.abc import Mapping

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.metadata_version import KEY_HASH_VERSION, check_allowed
from millstream_metadata.topics.config_key import ConfigKey
from millstream_metadata.topics.stored_configs import KEY_HASH

CRC32, MURMUR2 = "crc32", "murmur2"
#: The hash for each value of ``Topic.key_partitioner``.
NAMES: Mapping[int, str] = {
    public.KEY_PARTITIONER_UNSPECIFIED: CRC32,
    public.KEY_PARTITIONER_CRC32: CRC32,
    public.KEY_PARTITIONER_MURMUR2: MURMUR2,
}

KEY_PARTITIONER_KEY = ConfigKey(
    "key.partitioner",
    MURMUR2,
    "The hash with which the SDKs and brokers map a key to a partition: murmur2 as in Kafka's Java "
    "client, or crc32 as in librdkafka. A new topic gets default.key.partitioner, and a topic from "
    "before version 0.8.0 has crc32. Resetting the setting keeps the hash. Setting another hash "
    "moves most keys to other partitions, and stored records stay where they are.",
    words=(MURMUR2, CRC32),
)


def hash_of(stored: Mapping[str, str]) -> str:
    """Return the hash of a topic with these stored settings."""
    return stored.get(KEY_HASH, CRC32)


def partitioner_of(stored: Mapping[str, str]) -> public.KeyPartitioner.ValueType:
    """Return the hash as the API names it."""
    is_crc32 = hash_of(stored) == CRC32
    return public.KEY_PARTITIONER_CRC32 if is_crc32 else public.KEY_PARTITIONER_MURMUR2


def with_hash(configs: Mapping[str, str], otherwise: str) -> dict[str, str]:
    """Add the stored form of the hash that the settings name, or else of ``otherwise``."""
    chosen = configs.get(KEY_PARTITIONER_KEY.name, otherwise)
    return dict(configs) if chosen == CRC32 else {**configs, KEY_HASH: chosen}


def check_settings(stored: Mapping[str, str], metadata_version: int) -> None:
    """Raise ServiceError UNSUPPORTED if some broker might not know the setting or the hash."""
    if KEY_HASH in stored or KEY_PARTITIONER_KEY.name in stored:
        check_allowed(f"topics with {KEY_PARTITIONER_KEY.name}", KEY_HASH_VERSION, metadata_version)
