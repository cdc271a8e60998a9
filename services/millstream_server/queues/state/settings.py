"""The settings of a queue, with Kafka's names, and the node's defaults for them."""

import re
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import queue_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError

AUTO_OFFSET_RESET = "share.auto.offset.reset"
ISOLATION_LEVEL = "share.isolation.level"
LOCKS_MAX = "share.partition.max.record.locks"
#: The most locks of a partition without a fixed limit. All its ready records fit into one record.
LOCKS_CAPACITY = 64_000
_BY_DURATION = re.compile(
    r"by_duration:P(?=.*\d)(?:(\d{1,6})D)?"
    r"(?:T(?:(\d{1,9})H)?(?:(\d{1,9})M)?(?:(\d{1,12}(?:\.\d{1,9})?)S)?)?",
    re.IGNORECASE | re.ASCII,
)
_UNIT_MS = (86_400_000, 3_600_000, 60_000, 1_000)


class QueueSettings(Struct, frozen=True):
    """The settings in effect for one queue. The default values are Kafka's, except that a queue
    does not skip the jobs that were sent before its first worker started."""

    auto_offset_reset: str = "earliest"
    delivery_count_limit: int = 5
    heartbeat_interval_ms: int = 5_000
    isolation: str = "read_uncommitted"
    # A partition delivers no new records while this many are dead or ready.
    locks_max: int = 2_000
    # True if ``locks_max`` was chosen, and then also limits the locks of each partition.
    has_fixed_locks: bool = False
    lock_duration_ms: int = 30_000
    renewals_enabled: bool = True
    session_timeout_ms: int = 45_000

    @property
    def locks_capacity(self) -> int:
        """The most records of one partition that are locked at the same time."""
        return self.locks_max if self.has_fixed_locks else LOCKS_CAPACITY

    @property
    def isolation_level(self) -> "broker_pb.IsolationLevel.ValueType":
        """The isolation level as the brokers name it."""
        if self.isolation == "read_committed":
            return broker_pb.ISOLATION_LEVEL_READ_COMMITTED
        return broker_pb.ISOLATION_LEVEL_READ_UNCOMMITTED

    def start(self, now_ms: int) -> broker_pb.Position:
        """Return the position at which the queue begins to read a topic."""
        if duration := _BY_DURATION.fullmatch(self.auto_offset_reset):
            parts = zip(duration.groups("0"), _UNIT_MS, strict=True)
            age_ms = round(sum(float(number) * unit_ms for number, unit_ms in parts))
            return broker_pb.Position(timestamp_ms=max(0, now_ms - age_ms))
        if self.auto_offset_reset == "earliest":
            return broker_pb.Position(earliest=True)
        return broker_pb.Position(latest=True)


class QueueConfig(Struct, frozen=True):
    """The configuration of a coordinator's queues."""

    defaults: QueueSettings = QueueSettings()
    # For each shard.
    groups_max: int = 1_000
    # For each group.
    members_max: int = 1_000
    # The setting metrics.level.
    metrics_level: str = "partition"


class _Row(NamedTuple):
    attribute: str
    # Raises a ValueError that describes the allowed values.
    parse: Callable[[str], Any]


def _number(lowest: int, highest: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not (re.fullmatch("[0-9]{1,20}", text) and lowest <= int(text) <= highest):
            raise ValueError(f"a whole number from {lowest} to {highest}")
        return int(text)

    return parse


def _choice(values: Mapping[str, Any]) -> Callable[[str], Any]:
    def parse(text: str) -> Any:
        if text.lower() not in values:
            raise ValueError(" or ".join(values))
        return values[text.lower()]

    return parse


def _offset_reset(text: str) -> str:
    if text not in ("earliest", "latest") and not _BY_DURATION.fullmatch(text):
        raise ValueError("earliest, latest, or a duration such as by_duration:PT2H")
    return text


_ROWS = {
    AUTO_OFFSET_RESET: _Row("auto_offset_reset", _offset_reset),
    "share.delivery.count.limit": _Row("delivery_count_limit", _number(1, 1_000)),
    "share.heartbeat.interval.ms": _Row("heartbeat_interval_ms", _number(100, 60_000)),
    ISOLATION_LEVEL: _Row(
        "isolation", _choice({name: name for name in ("read_committed", "read_uncommitted")})
    ),
    LOCKS_MAX: _Row("locks_max", _number(1, 4_000)),
    "share.record.lock.duration.ms": _Row("lock_duration_ms", _number(1_000, 3_600_000)),
    "share.renew.acknowledge.enable": _Row(
        "renewals_enabled", _choice({"true": True, "false": False})
    ),
    "share.session.timeout.ms": _Row("session_timeout_ms", _number(1_000, 3_600_000)),
}
SETTING_NAMES = tuple(_ROWS)
# The settings behind the arguments of `QueueConsumer`.
_ARGUMENTS = {
    "max_attempts": "share.delivery.count.limit",
    "lock_duration": "share.record.lock.duration.ms",
}


def check_setting_name(name: str) -> None:
    """Raise ServiceError INVALID_CONFIG unless queues have this setting."""
    if name not in _ROWS:
        meant = _ARGUMENTS.get(name)
        advice = f"use {meant}" if meant else f"its settings are {', '.join(_ROWS)}"
        raise ServiceError(Reason.INVALID_CONFIG, f"a queue has no setting {name!r}: {advice}")


def settings_of(own: Mapping[str, str], defaults: QueueSettings) -> QueueSettings:
    """Combine a queue's own settings with the defaults. Raises ServiceError INVALID_CONFIG."""
    values = {}
    for name, text in own.items():
        check_setting_name(name)
        try:
            values[_ROWS[name].attribute] = _ROWS[name].parse(text)
        except ValueError as allowed:
            raise ServiceError(
                Reason.INVALID_CONFIG, f"{name} is {text!r}, but must be {allowed}"
            ) from None
    has_fixed_locks = LOCKS_MAX in own or defaults.has_fixed_locks
    return replace(defaults, has_fixed_locks=has_fixed_locks, **values)


def list_settings(
    own: Mapping[str, str], settings: QueueSettings, *, was_joined: bool
) -> list[pb.QueueSetting]:
    """Describe the settings of a queue, except an isolation level that the protocol of its first
    member has yet to decide."""
    listed = []
    for name, row in _ROWS.items():
        if name == ISOLATION_LEVEL and name not in own and not was_joined:
            continue
        value = settings.locks_capacity if name == LOCKS_MAX else getattr(settings, row.attribute)
        text = str(value).lower() if isinstance(value, bool) else str(value)
        listed.append(pb.QueueSetting(name=name, value=text, is_default=name not in own))
    return listed
