"""The configuration keys of topics. They have Kafka's names where the meaning is the same.

Values are sent and stored as text. A value set on the topic wins over one in the node's
configuration, and that one over the default in this table.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from types import MappingProxyType

from millstream_metadata.image import FLUSH_FSYNC, FLUSH_PAGE_CACHE
from millstream_metadata.refusal import Refused

_INT64_MAX = 2**63 - 1
VALUE_CHARACTERS_MAX = 1024
MIN_INSYNC_REPLICAS = "min.insync.replicas"


@dataclass(frozen=True, slots=True)
class ConfigKey:
    """One key. Its value is an integer within limits, a part of 1, or one or several of the allowed
    words."""

    name: str
    default: str
    documentation: str
    # Limits of an integer, both inclusive; ``minimum`` is None for words.
    minimum: int | None = None
    maximum: int = _INT64_MAX
    # Allowed words; empty for integers.
    words: tuple[str, ...] = ()
    # True if the value may have several words, separated by commas.
    several: bool = False
    # True for a number from 0 to 1.
    is_part: bool = False

    def parse(self, text: str) -> int | float | str:
        """Check and convert a value. Raises Refused INVALID_CONFIG."""
        if self.words:
            return self._parse_words(text)
        if self.is_part:
            return self._parse_part(text)
        try:
            number = int(text.strip())
        except ValueError:
            raise self._refusal(text, "is not an integer") from None
        assert self.minimum is not None
        if not self.minimum <= number <= self.maximum:
            raise self._refusal(text, f"is not from {self.minimum} to {self.maximum}")
        return number

    def _parse_words(self, text: str) -> str:
        chosen = [word.strip() for word in text.split(",")] if self.several else [text.strip()]
        for word in chosen:
            if word not in self.words:
                near = get_close_matches(word, self.words, 1)
                hint = f"; did you mean {near[0]}?" if near else ""
                raise self._refusal(text, f"is not one of {', '.join(self.words)}{hint}")
        return ",".join(sorted(set(chosen)))

    def _parse_part(self, text: str) -> float:
        try:
            part = float(text.strip())
        except ValueError:
            raise self._refusal(text, "is not a number") from None
        if not 0 <= part <= 1:  # also for NaN
            raise self._refusal(text, "is not from 0 to 1")
        return part

    def _refusal(self, text: str, problem: str) -> Refused:
        shown = text if len(text) <= 80 else text[:77] + "..."
        return Refused("INVALID_CONFIG", f"{self.name}={shown!r} {problem}")


def _number(name: str, default: int, minimum: int, maximum: int, documentation: str) -> ConfigKey:
    return ConfigKey(name, str(default), documentation, minimum=minimum, maximum=maximum)


_DAY_MS = 86_400_000

_KEYS = (
    ConfigKey(
        "cleanup.policy",
        "delete",
        "What happens to old records: delete drops whole segments by age and size; compact keeps "
        "the newest record of each key, and all records without a key.",
        words=("compact", "delete"),
        several=True,
    ),
    ConfigKey(
        "compression.type",
        "producer",
        "Codec of stored batches. producer: as the producer compressed them, which costs brokers "
        "nothing; any other: brokers compress what comes with another codec again.",
        words=("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"),
    ),
    _number(
        "delete.retention.ms",
        _DAY_MS,
        0,
        _INT64_MAX,
        "How long a record without a value, which deletes its key, is left once its segment was "
        "compacted. Whoever reads the topic from the start within that time misses no deletion.",
    ),
    ConfigKey(
        "flush.mode",
        FLUSH_FSYNC,
        "Where a record is when it is acknowledged: fsync, on the disks of the in-sync replicas; "
        "page_cache, in their memory.",
        words=(FLUSH_FSYNC, FLUSH_PAGE_CACHE),
    ),
    _number(
        "max.message.bytes",
        1024 * 1024,
        1024,
        8 * 1024 * 1024,
        "Largest record, with its key and headers, before compression.",
    ),
    ConfigKey(
        "message.timestamp.type",
        "CreateTime",
        "Which timestamp a record gets: CreateTime, from the producer; LogAppendTime, from the "
        "broker when it appends the record.",
        words=("CreateTime", "LogAppendTime"),
    ),
    ConfigKey(
        "min.cleanable.dirty.ratio",
        "0.5",
        "A partition is compacted when this part of its closed segments is new: less saves space, "
        "more saves work.",
        is_part=True,
    ),
    _number(
        "min.compaction.lag.ms",
        0,
        0,
        _INT64_MAX,
        "How long after its append a record is left by compaction in any case.",
    ),
    _number(
        MIN_INSYNC_REPLICAS,
        1,
        1,
        1000,
        "Writes with acks=all are refused while fewer replicas than this are in sync. If it is not "
        "set: 2 with three or more replicas, otherwise 1.",
    ),
    _number(
        "retention.bytes",
        -1,
        -1,
        _INT64_MAX,
        "Size of a partition above which its oldest segments are dropped; -1: no limit.",
    ),
    _number(
        "retention.ms",
        7 * _DAY_MS,
        -1,
        _INT64_MAX,
        "How long after its last append a segment is kept; -1: without limit.",
    ),
    _number(
        "segment.bytes",
        256 * 1024 * 1024,
        64 * 1024,
        2**31 - 1,
        "Size at which a segment is closed and the next one begun; with retention.bytes at most a "
        "quarter of that, or 1 MiB.",
    ),
    _number(
        "segment.ms",
        7 * _DAY_MS,
        1000,
        _INT64_MAX,
        "Age at which a segment is closed; at most retention.ms.",
    ),
)

TOPIC_CONFIG_KEYS: Mapping[str, ConfigKey] = MappingProxyType({key.name: key for key in _KEYS})


def config_key(name: str) -> ConfigKey:
    """The key with a name. Raises Refused INVALID_CONFIG, which suggests the nearest known key."""
    key = TOPIC_CONFIG_KEYS.get(name)
    if key is None:
        shown = name if len(name) <= 80 else name[:77] + "..."
        # Shortened, because a search for names like a text of megabytes would stop the controller
        # for seconds.
        near = get_close_matches(shown, TOPIC_CONFIG_KEYS, 1)
        hint = f"; did you mean {near[0]}?" if near else ""
        raise Refused("INVALID_CONFIG", f"there is no topic configuration {shown!r}{hint}")
    return key


def validate(configs: Mapping[str, str]) -> dict[str, str]:
    """The configuration with values in canonical form. Raises Refused INVALID_CONFIG for the first
    key (by name) that is unknown or has an invalid value."""
    checked = {}
    for name in sorted(configs):
        key = config_key(name)
        if len(configs[name]) > VALUE_CHARACTERS_MAX:
            raise Refused("INVALID_CONFIG", f"the value of {name} is too long")
        checked[name] = str(key.parse(configs[name]))
    return checked


@dataclass(frozen=True, slots=True)
class TopicSettings:
    """The effective configuration of a topic, parsed. A retention of -1 means no limit."""

    cleanup_delete: bool
    cleanup_compact: bool
    # "producer", "uncompressed" or a codec.
    compression_type: str
    delete_retention_ms: int
    dirty_ratio_min: float
    compaction_lag_ms: int
    flush_mode: str
    max_message_bytes: int
    log_append_time: bool
    retention_bytes: int
    retention_ms: int
    segment_bytes: int
    segment_ms: int


def effective(
    configs: Mapping[str, str], defaults: Mapping[str, str], *, replication_factor: int = 1
) -> dict[str, str]:
    """All keys with their effective values: of the topic, of the cluster, or built in."""
    values = {
        name: configs.get(name, defaults.get(name, key.default))
        for name, key in TOPIC_CONFIG_KEYS.items()
    }
    values[MIN_INSYNC_REPLICAS] = str(min_insync_replicas(configs, defaults, replication_factor))
    return values


def min_insync_replicas(
    configs: Mapping[str, str], defaults: Mapping[str, str], replication_factor: int
) -> int:
    """The effective min.insync.replicas of partitions with so many replicas, never more than these.
    If it is not set for the topic or the cluster, one replica of three or more may fail."""
    text = configs.get(MIN_INSYNC_REPLICAS, defaults.get(MIN_INSYNC_REPLICAS))
    if text is None:
        return 2 if replication_factor >= 3 else 1
    return min(int(config_key(MIN_INSYNC_REPLICAS).parse(text)), replication_factor)


def settings(configs: Mapping[str, str], defaults: Mapping[str, str]) -> TopicSettings:
    """The effective configuration of a topic with ``configs`` in a cluster with ``defaults``.
    Raises Refused INVALID_CONFIG if these were not validated before."""
    values = {
        name: config_key(name).parse(text) for name, text in effective(configs, defaults).items()
    }
    policy = str(values["cleanup.policy"]).split(",")
    return TopicSettings(
        cleanup_delete="delete" in policy,
        cleanup_compact="compact" in policy,
        compression_type=str(values["compression.type"]),
        delete_retention_ms=int(values["delete.retention.ms"]),
        dirty_ratio_min=float(values["min.cleanable.dirty.ratio"]),
        compaction_lag_ms=int(values["min.compaction.lag.ms"]),
        flush_mode=str(values["flush.mode"]),
        max_message_bytes=int(values["max.message.bytes"]),
        log_append_time=values["message.timestamp.type"] == "LogAppendTime",
        retention_bytes=int(values["retention.bytes"]),
        retention_ms=int(values["retention.ms"]),
        segment_bytes=int(values["segment.bytes"]),
        segment_ms=int(values["segment.ms"]),
    )
