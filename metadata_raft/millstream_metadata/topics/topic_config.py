"""The settings of topics. They have Kafka's names where the meaning is the same.

Values are sent and stored as text. A value set on the topic overrides the node's configuration,
which overrides the default in this table.
"""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from types import MappingProxyType
from typing import NamedTuple

from msgspec import Struct

from millstream.shared.limits import RECORD_BYTES_DEFAULT, RECORD_BYTES_MAX
from millstream.shared.units import without_unit
from millstream.shared.wording import did_you_mean, shortened
from millstream_metadata.image import FLUSH_FSYNC, FLUSH_PAGE_CACHE
from millstream_metadata.topics import tiering
from millstream_metadata.topics.config_key import INT32_MAX, INT64_MAX, ConfigKey
from millstream_metadata.topics.dead_letter_sources import DEAD_LETTER_SOURCES_KEY
from millstream_metadata.topics.default_protection import (
    DEFAULT_RETENTION_MS,
    queues_before_default,
)
from millstream_metadata.topics.inert_configs import INERT_KEYS
from millstream_metadata.topics.key_hash import KEY_PARTITIONER_KEY, hash_of, with_hash
from millstream_metadata.topics.queue_retention import QUEUE_RETENTION_KEYS, protecting_queues
from millstream_metadata.topics.required_schemas import REQUIRED_SCHEMA_KEYS, required_parts
from millstream_metadata.topics.search_mode import SEARCH_MODE_KEY
from millstream_metadata.topics.stored_configs import (
    ORIGINAL_TIMESTAMP_TYPE,
    REGISTERED_QUEUES,
    TIERED,
    as_set,
)
from millstream_metadata.topics.tiering import TIERING_KEYS
from millstream_protocol.errors import Reason, ServiceError

VALUE_CHARACTERS_MAX = 1024
# Kafka's tools list every throttled replica of a topic in one value.
_LIST_CHARACTERS_MAX = 32_767
_TIMESTAMP_TYPE = "message.timestamp.type"
# Brokers check once a second which logs are due for a background sync.
_BACKGROUND_FLUSH_MS_MIN = 1000
MIN_INSYNC_REPLICAS = "min.insync.replicas"
SEAL_ENABLE = "seal.enable"


def _number(name: str, default: int, minimum: int, maximum: int, documentation: str) -> ConfigKey:
    return ConfigKey(name, str(default), documentation, minimum=minimum, maximum=maximum)


_DAY_MS = 86_400_000

_KEYS = (
    ConfigKey(
        "cleanup.policy",
        "delete",
        "How old records are removed. delete: whole segments are deleted by age and size. "
        "compact: the newest record of each key is kept, and so are all records without a key. "
        "Empty: every record is kept.",
        words=("compact", "delete"),
        several=True,
    ),
    ConfigKey(
        "compression.type",
        "producer",
        "Codec of stored batches. producer: batches are stored as the producer compressed them, "
        "at no cost to the broker. With any other value, the broker recompresses batches that use "
        "a different codec.",
        words=("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"),
    ),
    _number(
        "delete.retention.ms",
        _DAY_MS,
        0,
        INT64_MAX,
        "How long a tombstone (a record without a value, which deletes its key) is kept after its "
        "segment was compacted. A consumer that reads the whole topic within this time sees every "
        "deletion.",
    ),
    _number(
        "flush.messages",
        INT64_MAX,
        1,
        INT64_MAX,
        "With flush.mode=page_cache, a log is synced when this many records are unsynced; 1 is the "
        "same as flush.mode=fsync.",
    ),
    ConfigKey(
        "flush.mode",
        FLUSH_FSYNC,
        "When a write is acknowledged. fsync: when the in-sync replicas have synced it to disk. "
        "page_cache: when they have it in memory.",
        words=(FLUSH_FSYNC, FLUSH_PAGE_CACHE),
    ),
    _number(
        "flush.ms",
        INT64_MAX,
        0,
        INT64_MAX,
        "With flush.mode=page_cache, a record is synced within this time; less than 1000 is the "
        "same as flush.mode=fsync.",
    ),
    _number(
        "max.compaction.lag.ms",
        INT64_MAX,
        1,
        INT64_MAX,
        "A partition is compacted when a record has been uncompacted for this long, regardless of "
        "min.cleanable.dirty.ratio and segment.ms.",
    ),
    _number(
        "max.message.bytes",
        RECORD_BYTES_DEFAULT,
        0,
        INT32_MAX,
        "Maximum size of a record with its key and headers, before compression. Records above 15 "
        "MiB are always rejected.",
    ),
    _number(
        "message.timestamp.after.max.ms",
        INT64_MAX,
        0,
        INT64_MAX,
        "With CreateTime, a batch is rejected if a timestamp is further ahead of the broker's "
        "clock than this.",
    ),
    _number(
        "message.timestamp.before.max.ms",
        INT64_MAX,
        0,
        INT64_MAX,
        "With CreateTime, a batch is rejected if a timestamp is further behind the broker's clock "
        "than this.",
    ),
    _number(
        "message.timestamp.difference.max.ms",
        INT64_MAX,
        0,
        INT64_MAX,
        "The default for message.timestamp.after.max.ms and message.timestamp.before.max.ms, as "
        "in Kafka 3.",
    ),
    ConfigKey(
        _TIMESTAMP_TYPE,
        "CreateTime",
        "Which timestamp a record gets: CreateTime, from the producer; LogAppendTime, from the "
        "broker when it appends the record. A change applies to new records only.",
        words=("CreateTime", "LogAppendTime"),
    ),
    ConfigKey(
        "min.cleanable.dirty.ratio",
        "0.5",
        "A partition is compacted when this fraction of its rolled segments is uncompacted. A "
        "lower value saves disk space, and a higher value saves work.",
        is_part=True,
    ),
    _number(
        "min.compaction.lag.ms",
        0,
        0,
        INT64_MAX,
        "Minimum time after its append before compaction may remove a record.",
    ),
    _number(
        MIN_INSYNC_REPLICAS,
        1,
        1,
        1000,
        "Writes with acks=all are rejected while the ISR has fewer replicas than this. If unset, "
        "it is 2 for topics with three or more replicas, and otherwise 1. A value above the "
        "replication factor counts as the replication factor.",
    ),
    _number(
        "retention.bytes",
        -1,
        -1,
        INT64_MAX,
        "Stored size of a partition above which its oldest segments are deleted; -1: no limit. A "
        "segment that is both on disk and in the archive counts once.",
    ),
    _number(
        "retention.ms",
        DEFAULT_RETENTION_MS,
        -1,
        INT64_MAX,
        "How long a segment is kept after its last append; -1: no limit. Unless the topic or the "
        "brokers set this time, queues keep their unfinished jobs and waiting dead letters longer.",
    ),
    ConfigKey(
        SEAL_ENABLE,
        "false",
        "Whether brokers rewrite committed records as compressed, indexed Parquet files. If unset, "
        "it is true for log topics (log.topics) and tiered topics. With false, sealed segments "
        "stay sealed. "
        "Compacted topics cannot be sealed: enabling compaction unseals a topic's segments, which "
        "then take their uncompressed size.",
        is_flag=True,
    ),
    _number(
        "segment.bytes",
        256 * 1024 * 1024,
        14,
        INT32_MAX,
        "Size at which a segment is rolled. Values below 64 KiB count as 64 KiB. With "
        "retention.bytes, a segment is rolled earlier if it reaches both 1 MiB and a quarter of "
        "retention.bytes.",
    ),
    _number(
        "segment.ms",
        7 * _DAY_MS,
        1,
        INT64_MAX,
        "Age at which a segment is rolled. If retention.ms is shorter, that time applies instead.",
    ),
)

TOPIC_CONFIG_KEYS: Mapping[str, ConfigKey] = MappingProxyType(
    {
        key.name: key
        for key in (
            *_KEYS,
            DEAD_LETTER_SOURCES_KEY,
            KEY_PARTITIONER_KEY,
            *QUEUE_RETENTION_KEYS,
            *REQUIRED_SCHEMA_KEYS,
            SEARCH_MODE_KEY,
            *TIERING_KEYS.values(),
            *INERT_KEYS,
        )
    }
)


def config_key(name: str) -> ConfigKey:
    """Return the setting with this name. Raises ServiceError INVALID_CONFIG, which suggests the
    nearest known name."""
    key = TOPIC_CONFIG_KEYS.get(name)
    if key is None:
        shown = shortened(name, 80)
        # Use the shortened name, because a fuzzy search for a name of several megabytes would stall
        # the controller for seconds.
        hint = did_you_mean(shown, TOPIC_CONFIG_KEYS)
        raise ServiceError(
            Reason.INVALID_CONFIG, f"there is no topic configuration {shown!r}{hint}"
        )
    return key


def validate(configs: Mapping[str, str]) -> dict[str, str]:
    """Return the configuration with its values in canonical form. Settings without effect keep
    their values as they are, except for a unit. Raises ServiceError INVALID_CONFIG for the first
    setting, by name, that is unknown or has an invalid value."""
    checked = {}
    for name in sorted(configs):
        key, text = config_key(name), configs[name]
        if len(text) > (_LIST_CHARACTERS_MAX if key.several else VALUE_CHARACTERS_MAX):
            raise ServiceError(Reason.INVALID_CONFIG, f"the value of {name} is too long")
        value = key.parse(text)
        checked[name] = without_unit(name, text) if _may_be_inert(key) else str(value)
    return checked


def _may_be_inert(key: ConfigKey) -> bool:
    return key.is_inert or key.name in TIERING_KEYS


def created(configs: Mapping[str, str]) -> dict[str, str]:
    """Return the stored form of a new topic's settings. Raises ServiceError INVALID_CONFIG."""
    return _checked_together(validate(configs))


def altered(
    stored: Mapping[str, str],
    to_set: Mapping[str, str],
    to_unset: Iterable[str],
    defaults: Mapping[str, str],
) -> dict[str, str]:
    """Return the stored form of a topic's settings after a change. Raises ServiceError
    INVALID_CONFIG."""
    changes = validate(to_set)
    configs = as_set(stored)
    for name in to_unset:
        config_key(name)
        if name in changes:
            raise ServiceError(Reason.INVALID_CONFIG, f"{name} is both set and unset")
        configs.pop(name, None)
    after = with_hash(_checked_together(configs | changes), hash_of(stored))
    before_type = effective(stored, defaults)[_TIMESTAMP_TYPE]
    is_retyped = effective(after, defaults)[_TIMESTAMP_TYPE] != before_type
    if is_retyped or ORIGINAL_TIMESTAMP_TYPE in stored:
        after[ORIGINAL_TIMESTAMP_TYPE] = stored.get(ORIGINAL_TIMESTAMP_TYPE, before_type)
    return after | {name: stored[name] for name in (REGISTERED_QUEUES, TIERED) if name in stored}


def check_tiering(
    before: Mapping[str, str], after: Mapping[str, str], defaults: Mapping[str, str]
) -> None:
    """Check a change of a topic's settings in a cluster with an archive. Raises ServiceError
    INVALID_CONFIG."""
    values = effective(after, defaults)
    retention = {name: values[name] for name in ("retention.bytes", "retention.ms")}
    tiering.check_consistent(before, {**retention, **after})


def _checked_together(configs: Mapping[str, str]) -> dict[str, str]:
    """Check individually valid settings against each other, and return their stored form."""
    lag_ms_min = int(configs.get("min.compaction.lag.ms", 0))
    lag_ms_max = int(configs.get("max.compaction.lag.ms", INT64_MAX))
    if lag_ms_min > lag_ms_max:
        raise ServiceError(
            Reason.INVALID_CONFIG,
            f"min.compaction.lag.ms={lag_ms_min} exceeds max.compaction.lag.ms={lag_ms_max}",
        )
    if configs.get(SEAL_ENABLE) == "true" and _is_compacted(configs):
        raise ServiceError(
            Reason.INVALID_CONFIG,
            f"{SEAL_ENABLE}=true conflicts with cleanup.policy=compact, because compacted topics "
            f"cannot be sealed: unset {SEAL_ENABLE}, or use cleanup.policy=delete",
        )
    return dict(configs)


def _is_compacted(configs: Mapping[str, str]) -> bool:
    return "compact" in configs.get("cleanup.policy", "").split(",")


class TimestampBounds(NamedTuple):
    """How far the timestamp of a new record may be from the broker's clock (KIP-937)."""

    before_ms: int
    after_ms: int

    def violation(self, timestamp_ms: int, now_ms: int) -> str:
        """Why a record with this timestamp is rejected; empty if it is accepted."""
        if now_ms - timestamp_ms > self.before_ms:
            side, relation, limit_ms = "before", "behind", self.before_ms
        elif timestamp_ms - now_ms > self.after_ms:
            side, relation, limit_ms = "after", "ahead of", self.after_ms
        else:
            return ""
        return (
            f"timestamp {timestamp_ms} is {abs(now_ms - timestamp_ms)} ms {relation} the broker's "
            f"clock, which exceeds message.timestamp.{side}.max.ms={limit_ms}"
        )


class TopicSettings(Struct, frozen=True):
    """The effective configuration of a topic, parsed. A retention of -1 means no limit."""

    cleanup_delete: bool
    cleanup_compact: bool
    # "producer", "uncompressed" or a codec.
    compression_type: str
    delete_retention_ms: int
    dirty_ratio_min: float
    compaction_lag_ms: int
    # For this limit and the limits below, None means no limit.
    compaction_lag_ms_max: int | None
    flush_mode: str
    flush_messages: int | None
    flush_ms: int | None
    max_message_bytes: int
    timestamp_bounds: TimestampBounds | None
    # True if new records get the time of their append.
    log_append_time: bool
    # True if message.timestamp.type was ever changed, and what ``log_append_time`` was before that.
    was_retyped: bool
    original_log_append_time: bool
    retention_bytes: int
    retention_ms: int
    # Retention deletes only the records that all of these queues have finished.
    protecting_queues: frozenset[str]
    # The same for the default retention time alone, and only while the disk has space.
    default_protecting_queues: frozenset[str]
    # The parts of a record that must name a schema: its key, its value, or both.
    required_schemas: tuple[str, ...]
    sealing: bool
    segment_bytes: int
    segment_ms: int
    # True if the topic uses the archive, even while its uploads are paused.
    tiering: bool
    uploads_paused: bool
    # A negative value leaves only the limit for both tiers.
    local_retention_bytes: int
    local_retention_ms: int

    @property
    def retention_limits(self) -> tuple[int | None, int | None]:
        """The age in milliseconds and the size in bytes above which retention deletes records."""
        return (
            self.retention_ms if self.cleanup_delete and self.retention_ms >= 0 else None,
            self.retention_bytes if self.cleanup_delete and self.retention_bytes >= 0 else None,
        )

    def is_protected_by(self, group_id: str) -> bool:
        """Return True if this queue keeps its unfinished records beyond the retention time."""
        return group_id in self.protecting_queues or group_id in self.default_protecting_queues

    def age_limit_ms(self, group_id: str) -> int | None:
        """Return the age at which retention deletes a record that this queue has not finished."""
        return None if self.is_protected_by(group_id) else self.retention_limits[0]

    @property
    def local_retention_limits(self) -> tuple[int | None, int | None]:
        """The age and the size above which a broker deletes archived segments from its disk."""
        if not self.tiering:
            return None, None
        age_ms, size = self.retention_limits
        return _lower(self.local_retention_ms, age_ms), _lower(self.local_retention_bytes, size)


def _lower(local: int, total: int | None) -> int | None:
    return min(
        (limit for limit in (local, total) if limit is not None and limit >= 0), default=None
    )


def effective(
    configs: Mapping[str, str],
    defaults: Mapping[str, str],
    *,
    replication_factor: int = 1,
    is_log_topic: bool = False,
) -> dict[str, str]:
    """The effective values for a topic's stored ``configs``: those of the topic, of the cluster,
    or built in. Settings without effect are included only if they are set. The topic's own
    min.insync.replicas is returned as it was set, because tools such as MirrorMaker compare it."""
    own, is_tiered = as_set(configs), tiering.is_tiered(configs)
    chosen = {**defaults, **own}
    values = {
        name: chosen.get(name, key.default)
        for name, key in TOPIC_CONFIG_KEYS.items()
        if name in own or not _may_be_inert(key) or (is_tiered and name in TIERING_KEYS)
    }
    values[KEY_PARTITIONER_KEY.name] = hash_of(configs)
    if MIN_INSYNC_REPLICAS not in configs:
        values[MIN_INSYNC_REPLICAS] = str(min_insync_replicas({}, defaults, replication_factor))
    # The internal topics are compacted, so this also excludes them.
    if _is_compacted(values):
        values[SEAL_ENABLE] = "false"
    elif is_tiered or (is_log_topic and SEAL_ENABLE not in chosen):
        values[SEAL_ENABLE] = "true"
    return values


def min_insync_replicas(
    configs: Mapping[str, str], defaults: Mapping[str, str], replication_factor: int
) -> int:
    """Return the effective min.insync.replicas for this replication factor, which it never exceeds.
    If neither the topic nor the cluster sets it, it is 2 for three or more replicas, and otherwise
    1."""
    text = configs.get(MIN_INSYNC_REPLICAS, defaults.get(MIN_INSYNC_REPLICAS))
    if text is None:
        return 2 if replication_factor >= 3 else 1
    return min(int(config_key(MIN_INSYNC_REPLICAS).parse(text)), replication_factor)


_Items = tuple[tuple[str, str], ...]


def check_record_size(size: int, record_bytes_max: int) -> None:
    """Raise ServiceError if the total size of a record's key, value and headers is too large."""
    if size > record_bytes_max:
        raise ServiceError(
            Reason.RECORD_TOO_LARGE,
            f"a record of {size} bytes exceeds max.message.bytes={record_bytes_max}",
        )


def settings(
    configs: Mapping[str, str], defaults: Mapping[str, str], *, is_log_topic: bool = False
) -> TopicSettings:
    """The effective configuration of a topic with ``configs`` in a cluster with ``defaults``.
    Raises ServiceError INVALID_CONFIG if these were not validated before."""
    return _settings(tuple(configs.items()), tuple(defaults.items()), is_log_topic)


# A broker needs the settings for every partition that it opens, and for every OTLP export.
@lru_cache(maxsize=256)
def _settings(own: _Items, defaults: _Items, is_log_topic: bool) -> TopicSettings:
    configs = dict(own)
    texts = effective(configs, dict(defaults), is_log_topic=is_log_topic)
    values = {name: config_key(name).parse(text) for name, text in texts.items()}
    policy = str(values["cleanup.policy"]).split(",")
    flush_messages, flush_ms = int(values["flush.messages"]), int(values["flush.ms"])
    syncs_always = flush_messages == 1 or flush_ms < _BACKGROUND_FLUSH_MS_MIN
    log_append_time = values[_TIMESTAMP_TYPE] == "LogAppendTime"
    original_type = configs.get(ORIGINAL_TIMESTAMP_TYPE, values[_TIMESTAMP_TYPE])
    return TopicSettings(
        cleanup_delete="delete" in policy,
        cleanup_compact="compact" in policy,
        compression_type=str(values["compression.type"]),
        delete_retention_ms=int(values["delete.retention.ms"]),
        dirty_ratio_min=float(values["min.cleanable.dirty.ratio"]),
        compaction_lag_ms=int(values["min.compaction.lag.ms"]),
        compaction_lag_ms_max=_limit(int(values["max.compaction.lag.ms"])),
        flush_mode=FLUSH_FSYNC if syncs_always else str(values["flush.mode"]),
        flush_messages=_limit(flush_messages),
        flush_ms=_limit(flush_ms),
        max_message_bytes=min(int(values["max.message.bytes"]), RECORD_BYTES_MAX),
        timestamp_bounds=None if log_append_time else _timestamp_bounds(values),
        log_append_time=log_append_time,
        was_retyped=ORIGINAL_TIMESTAMP_TYPE in configs,
        original_log_append_time=original_type == "LogAppendTime",
        retention_bytes=int(values["retention.bytes"]),
        retention_ms=int(values["retention.ms"]),
        protecting_queues=protecting_queues(configs),
        default_protecting_queues=queues_before_default(configs, dict(defaults)),
        required_schemas=required_parts(configs),
        sealing=values[SEAL_ENABLE] == "true",
        segment_bytes=int(values["segment.bytes"]),
        segment_ms=int(values["segment.ms"]),
        tiering=tiering.is_tiered(configs),
        uploads_paused=values.get(tiering.COPY_DISABLE) == "true",
        local_retention_bytes=int(values.get(tiering.LOCAL_RETENTION_BYTES, -1)),
        local_retention_ms=int(values.get(tiering.LOCAL_RETENTION_MS, -1)),
    )


def _limit(value: int) -> int | None:
    return None if value == INT64_MAX else value


def _timestamp_bounds(values: Mapping[str, int | float | str]) -> TimestampBounds | None:
    before_ms, after_ms, either_ms = (
        int(values[f"message.timestamp.{side}.max.ms"])
        for side in ("before", "after", "difference")
    )
    bounds = TimestampBounds(
        *(either_ms if ms == INT64_MAX else ms for ms in (before_ms, after_ms))
    )
    return None if min(bounds) == INT64_MAX else bounds
