"""How the settings of a topic are stored in the metadata, so that 0.2.0 can still read them.

Nodes of 0.2.0 store settings that they do not know, and otherwise ignore them. But they fail on a
known setting whose value is outside of their limits. Such a setting is therefore stored twice: with
the nearest value that 0.2.0 accepts, and with the exact value under an internal name.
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


def to_stored(configs: Mapping[str, str]) -> dict[str, str]:
    """The stored form of validated settings."""
    substitutes = _substitutes(configs)
    exact = {_EXACT + name: configs[name] for name in substitutes if name in configs}
    return {**configs, **substitutes, **exact}


def as_set(stored: Mapping[str, str]) -> dict[str, str]:
    """The settings as users set them."""
    configs = {name: value for name, value in stored.items() if not is_internal(name)}
    # A controller of 0.2.0 leaves the exact value behind when it changes a setting. So an exact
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
    """Return the substitutes that are stored for the values that 0.2.0 cannot parse."""
    substitutes = dict(_KEEP_EVERYTHING) if configs.get("cleanup.policy") == "" else {}
    for name, (low, high) in _RELEASED_LIMITS.items():
        if name in configs and not low <= int(configs[name]) <= high:
            substitutes[name] = str(min(max(int(configs[name]), low), high))
    return substitutes
