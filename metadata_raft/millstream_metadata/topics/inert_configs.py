"""Kafka's topic settings that have no effect here.

They are validated, stored and returned as they were set, because tools such as MirrorMaker copy
them and compare them. Ignoring any of them loses no data.
"""

from millstream_metadata.topics.config_key import INT32_MAX, INT64_MAX, ConfigKey

_FILES = "it applies only to Kafka's storage format"
_LEVELS = "brokers compress at the codec's default level"
_THROTTLE = "reassignments are throttled with 'millstream partition reassign --throttle'"
_FORMAT = "only message format 2 is supported"


def _text(name: str, default: str, reason: str, *, several: bool = False) -> ConfigKey:
    return ConfigKey(name, default, f"Has no effect: {reason}.", several=several, is_inert=True)


def _number(name: str, default: int, minimum: int, maximum: int, reason: str) -> ConfigKey:
    documentation = f"Has no effect: {reason}."
    return ConfigKey(name, str(default), documentation, minimum, maximum, is_inert=True)


def _flag(name: str, reason: str, default: str = "false") -> ConfigKey:
    return ConfigKey(name, default, f"Has no effect: {reason}.", is_flag=True, is_inert=True)


INERT_KEYS = (
    _number("compression.gzip.level", -1, -1, 9, _LEVELS),
    _number("compression.lz4.level", 9, 1, 17, _LEVELS),
    _number("compression.zstd.level", 3, -131072, 22, _LEVELS),
    _number("file.delete.delay.ms", 60_000, 0, INT64_MAX, _FILES),
    _text("follower.replication.throttled.replicas", "", _THROTTLE, several=True),
    _number("index.interval.bytes", 4096, 0, INT32_MAX, _FILES),
    _text("leader.replication.throttled.replicas", "", _THROTTLE, several=True),
    _flag("message.downconversion.enable", _FORMAT, "true"),
    _text("message.format.version", "3.0-IV1", _FORMAT),
    _flag("preallocate", _FILES),
    _number("segment.index.bytes", 10 * 1024 * 1024, 4, INT32_MAX, _FILES),
    _number("segment.jitter.ms", 0, 0, INT64_MAX, _FILES),
    _flag(
        "unclean.leader.election.enable",
        "a replica that may lack records becomes the leader only if an operator elects it",
    ),
)
