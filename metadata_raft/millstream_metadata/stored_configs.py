"""How the settings of a topic are stored in the metadata, so that 0.2.0 can still read them.

Nodes of 0.2.0 store settings that they do not know, and otherwise ignore them. But they fail on a
known setting whose value is outside of their limits. Such a setting is therefore stored twice: with
the nearest value that 0.2.0 accepts, and with the exact value under an internal name.
"""

from collections.abc import Mapping

from millstream_metadata.config_key import INT32_MAX, INT64_MAX

_INTERNAL = "millstream."
_EXACT = _INTERNAL + "exact."
# The value that message.timestamp.type had before it was first changed.
ORIGINAL_TIMESTAMP_TYPE = _INTERNAL + "original.message.timestamp.type"

_RELEASED_LIMITS = {
    "max.message.bytes": (1024, 8 * 1024 * 1024),
    "segment.bytes": (64 * 1024, INT32_MAX),
    "segment.ms": (1000, INT64_MAX),
}


def is_internal(name: str) -> bool:
    """True for entries that users neither set nor see."""
    return name.startswith(_INTERNAL)


def to_stored(configs: Mapping[str, str]) -> dict[str, str]:
    """The stored form of validated settings."""
    stored = dict(configs)
    for name in _RELEASED_LIMITS.keys() & configs.keys():
        stored[name] = _within_released_limits(name, configs[name])
        if stored[name] != configs[name]:
            stored[_EXACT + name] = configs[name]
    return stored


def as_set(stored: Mapping[str, str]) -> dict[str, str]:
    """The settings as users set them."""
    configs = {name: value for name, value in stored.items() if not is_internal(name)}
    for name in _RELEASED_LIMITS:
        exact = stored.get(_EXACT + name)
        # A controller of 0.2.0 leaves the exact value behind when it changes the setting.
        if exact is not None and configs.get(name) == _within_released_limits(name, exact):
            configs[name] = exact
    return configs


def _within_released_limits(name: str, value: str) -> str:
    low, high = _RELEASED_LIMITS[name]
    return str(min(max(int(value), low), high))
