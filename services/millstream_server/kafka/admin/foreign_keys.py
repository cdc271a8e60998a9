"""Kafka's topic settings that Millstream does not have.

Programs pass them out of habit, so those that ask for nothing new are accepted. One that would
change what clients can observe is refused. None of them is stored.
"""

from collections.abc import Mapping
from typing import NamedTuple

import structlog

from millstream_server.runtime.errors import ServiceError
from millstream_server.runtime.shortening import shortened

_log = structlog.get_logger()
_NEVER = 2**63 - 1


class Fixed(NamedTuple):
    """The only value of a key, and why there is no other."""

    value: bool | int | str
    reason: str


_NO_TIERS = "there is no tiered storage"
_FLUSH = Fixed(_NEVER, "flush.mode=fsync, the default, syncs each record before it is acknowledged")
_ANY_TIME = Fixed(_NEVER, "timestamps are not compared with the broker's clock")
_THROTTLE = Fixed("", "moves are throttled by 'millstream partition reassign --throttle'")

FIXED: Mapping[str, Fixed] = {
    "flush.messages": _FLUSH,
    "flush.ms": _FLUSH,
    "follower.replication.throttled.replicas": _THROTTLE,
    "leader.replication.throttled.replicas": _THROTTLE,
    "local.retention.bytes": Fixed(-2, _NO_TIERS),
    "local.retention.ms": Fixed(-2, _NO_TIERS),
    "max.compaction.lag.ms": Fixed(
        _NEVER, "compaction follows segment.ms and min.cleanable.dirty.ratio only"
    ),
    "message.timestamp.after.max.ms": _ANY_TIME,
    "message.timestamp.before.max.ms": _ANY_TIME,
    "message.timestamp.difference.max.ms": _ANY_TIME,
    "remote.log.copy.disable": Fixed(False, _NO_TIERS),
    "remote.log.delete.on.disable": Fixed(False, _NO_TIERS),
    "remote.storage.enable": Fixed(False, _NO_TIERS),
    "unclean.leader.election.enable": Fixed(
        False, "a replica that may lack records leads only if an operator elects it"
    ),
}
# These tune how Kafka keeps its files. Clients read the same records with any value.
_TUNING = frozenset(
    {
        "compression.gzip.level",
        "compression.lz4.level",
        "compression.zstd.level",
        "file.delete.delay.ms",
        "index.interval.bytes",
        "message.downconversion.enable",
        "message.format.version",
        "preallocate",
        "segment.index.bytes",
        "segment.jitter.ms",
    }
)


def is_foreign(key: str) -> bool:
    """True for the keys that this module is about."""
    return key in FIXED or key in _TUNING


def as_text(value: bool | int | str) -> str:
    """A value as Kafka writes it."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def own_configs(topic: str, given: Mapping[str, str | None]) -> dict[str, str]:
    """The settings that are left for the controller to check and store. Raises ServiceError
    INVALID_CONFIG."""
    own = {}
    for key, value in given.items():
        if value is None:
            raise ServiceError("INVALID_CONFIG", f"{key} has no value")
        if key in FIXED and value.strip().lower() != as_text(FIXED[key].value):
            raise ServiceError(
                "INVALID_CONFIG", f"{key}={value} is not supported: {FIXED[key].reason}"
            )
        if not is_foreign(key):
            own[key] = value
    if ignored := sorted(_TUNING.intersection(given)):
        _log.warning(
            "ignoring topic settings that only tune Kafka's files",
            topic=shortened(topic),
            keys=ignored,
        )
    return own
