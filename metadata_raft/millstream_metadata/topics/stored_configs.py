"""How the settings of a topic are stored in the metadata.

Besides the settings that users have made, a topic has internal entries. Releases 0.3.0 to 0.7.0
stored a value that 0.2.0 could not parse twice: as the nearest value that 0.2.0 accepted, and
exactly, under an internal name. The next change of the topic's settings removes that substitute.
"""

from collections.abc import Mapping

from millstream_metadata.topics.config_key import INT32_MAX, INT64_MAX

_INTERNAL = "millstream."
_EXACT = _INTERNAL + "exact."
# The value that message.timestamp.type had before it was first changed.
ORIGINAL_TIMESTAMP_TYPE = _INTERNAL + "original.message.timestamp.type"
# "true" while the topic uses the archive, and "false" afterwards; see ``tiering.py``.
TIERED = _INTERNAL + "tiered"
# The hash of the topic's keys, unless it is CRC-32; see ``key_hash.py``.
KEY_HASH = _INTERNAL + "key.partitioner"
# The queues with jobs or dead letters in the topic, as a JSON list; see ``default_protection.py``.
REGISTERED_QUEUES = _INTERNAL + "queues"
# Only among the cluster's defaults: an operator has set log.retention.ms.
IS_RETENTION_CHOSEN = _INTERNAL + "chosen.retention.ms"

_RELEASED_LIMITS = {
    "max.message.bytes": (1024, 8 * 1024 * 1024),
    "segment.bytes": (64 * 1024, INT32_MAX),
    "segment.ms": (1000, INT64_MAX),
}
# Has the effect of an empty cleanup.policy.
_KEEP_EVERYTHING = {"cleanup.policy": "delete", "retention.bytes": "-1", "retention.ms": "-1"}


def is_internal(name: str) -> bool:
    """True for entries that users neither set nor see."""
    return name.startswith(_INTERNAL)


def as_set(stored: Mapping[str, str]) -> dict[str, str]:
    """The settings as users set them."""
    configs = {name: value for name, value in stored.items() if not is_internal(name)}
    # A controller of 0.2.0 left the exact value behind when it changed a setting. So an exact
    # value counts only while its substitutes are in place.
    for name in (*_RELEASED_LIMITS, "cleanup.policy"):
        if _EXACT + name not in stored:
            continue
        substitutes = _substitutes({name: stored[_EXACT + name]})
        if substitutes.items() <= configs.items():
            for replaced in substitutes:
                del configs[replaced]
                if _EXACT + replaced in stored:
                    configs[replaced] = stored[_EXACT + replaced]
    return configs


def _substitutes(configs: Mapping[str, str]) -> dict[str, str]:
    """Return the substitutes that were stored for the values that 0.2.0 could not parse."""
    substitutes = dict(_KEEP_EVERYTHING) if configs.get("cleanup.policy") == "" else {}
    for name, (low, high) in _RELEASED_LIMITS.items():
        if name in configs and not low <= int(configs[name]) <= high:
            substitutes[name] = str(min(max(int(configs[name]), low), high))
    return substitutes
