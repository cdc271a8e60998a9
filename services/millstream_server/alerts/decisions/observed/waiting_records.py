"""The four conditions on the records that wait for a consumer: lag, backlog, stuck and retention.

The coordinators judge the partitions. These conditions only compare their results with a rule.
"""

from abc import ABC, abstractmethod
from collections.abc import Container, Iterable, Sequence

from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted
from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_server.alerts.decisions.observed.consumers import (
    Backlogs,
    ConsumerKey,
    PartitionBacklog,
)
from millstream_server.alerts.decisions.reading import (
    UNKNOWN,
    Observation,
    Reading,
    unobserved,
)
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.state import Alert, RuleState
from millstream_server.cluster.health_rules import is_near_deletion
from millstream_server.search.standing.windows.model import Key

_Partitions = Sequence[PartitionBacklog]
_ADVANCING = frozenset(
    {
        pb.CONSUMPTION_STATUS_KEEPING_UP,
        pb.CONSUMPTION_STATUS_CATCHING_UP,
        pb.CONSUMPTION_STATUS_FALLING_BEHIND,
    }
)


class _Test(ABC):
    """One kind of rule, applied to the partitions of a consumer in one topic."""

    def __init__(self, rule: EvaluatedRule) -> None:
        self._rule = rule

    @abstractmethod
    def at_fault(self, partitions: _Partitions) -> _Partitions:
        """Return the partitions because of which the condition holds, if it does."""

    def is_known(self, partition: PartitionBacklog) -> bool:
        """True if a partition that is not at fault is known to be in order."""
        return partition.records is not None and partition.waited_ms is not None

    def is_over(self, partitions: _Partitions, alert: Alert) -> bool:
        """True if the problem is known to be over, given that no partition is at fault. A
        partition that the group may never commit in does not keep the alert of another open."""
        return all(
            self.is_known(one)
            or (one.has_only_older_records and one.number not in alert.uncommitted_partitions)
            for one in partitions
        )

    def stuck_offsets(self, at_fault: _Partitions) -> tuple[tuple[int, int | None], ...]:
        """Return the value of ``Alert.stuck_offsets``."""
        return ()

    def value(self, partitions: _Partitions) -> float:
        """Return the value of the alert."""
        return _records(self.at_fault(partitions))

    @abstractmethod
    def firing(self, key: ConsumerKey, at_fault: _Partitions) -> str:
        """Describe the problem."""

    @abstractmethod
    def resolved(self, key: ConsumerKey) -> str:
        """Say that the problem is over."""


class _Lag(_Test):
    def at_fault(self, partitions: _Partitions) -> _Partitions:
        return [one for one in partitions if (one.waited_ms or 0) > self._rule.window_ms]

    def is_known(self, partition: PartitionBacklog) -> bool:
        return super().is_known(partition) and not partition.is_unjudged

    def value(self, partitions: _Partitions) -> float:
        return max(one.waited_ms or 0 for one in partitions) // 1000

    def firing(self, key: ConsumerKey, at_fault: _Partitions) -> str:
        worst = _longest_waiting(at_fault)
        return (
            f"The {key.subject} is {format_duration(worst.waited_ms or 0)} behind "
            f"{_place(key, worst, at_fault)}, more than {format_duration(self._rule.window_ms)}"
        )

    def resolved(self, key: ConsumerKey) -> str:
        limit = format_duration(self._rule.window_ms)
        return f"The {key.subject} is no longer more than {limit} behind in {key.topic}"


class _Backlog(_Test):
    def at_fault(self, partitions: _Partitions) -> _Partitions:
        is_above = _records(partitions) > self._rule.above
        return [one for one in partitions if one.records] if is_above else []

    def value(self, partitions: _Partitions) -> float:
        return _records(partitions)

    def firing(self, key: ConsumerKey, at_fault: _Partitions) -> str:
        return (
            f"The {key.subject} has a backlog of {counted(_records(at_fault), 'record')} in "
            f"{key.topic}, above {self._rule.above:,.0f}"
        )

    def resolved(self, key: ConsumerKey) -> str:
        limit = f"{self._rule.above:,.0f}"
        return f"The backlog of the {key.subject} in {key.topic} is no longer above {limit}"


class _Stuck(_Test):
    def at_fault(self, partitions: _Partitions) -> _Partitions:
        return [one for one in partitions if one.status == pb.CONSUMPTION_STATUS_STUCK]

    def is_over(self, partitions: _Partitions, alert: Alert) -> bool:
        """A new coordinator does not know that a partition was stuck, so the alert remembers the
        offsets. A consumer that has exited for good has not been repaired."""
        offsets = dict(alert.stuck_offsets)
        return all(
            one.status in _ADVANCING
            or one.records == 0
            or one.offset not in (None, offsets[one.number])
            for one in partitions
            if one.number in offsets
        )

    def stuck_offsets(self, at_fault: _Partitions) -> tuple[tuple[int, int | None], ...]:
        return tuple(sorted((one.number, one.offset) for one in at_fault))

    def firing(self, key: ConsumerKey, at_fault: _Partitions) -> str:
        worst = _longest_waiting(at_fault)
        text = f"The {key.subject} is stuck {_place(key, worst, at_fault)}"
        if not worst.waited_ms:
            return text
        records = counted(_records(at_fault), "record")
        return f"{text}, with {records} waiting for up to {format_duration(worst.waited_ms)}"

    def resolved(self, key: ConsumerKey) -> str:
        return f"The {key.subject} is no longer stuck in {key.topic}"


class _Retention(_Test):
    def at_fault(self, partitions: _Partitions) -> _Partitions:
        """In a topic whose whole retention is shorter than the window, any lag would fire. So a
        record must also have used up most of its time, as in the health check."""
        return [
            one
            for one in partitions
            if one.deleted_records
            or (
                one.deletion_in_ms is not None
                and one.deletion_in_ms <= self._rule.window_ms
                and is_near_deletion(one.waited_ms or 0, one.deletion_in_ms)
            )
        ]

    def is_known(self, partition: PartitionBacklog) -> bool:
        return super().is_known(partition) and (
            partition.deletion_in_ms is not None or not partition.is_unjudged
        )

    def firing(self, key: ConsumerKey, at_fault: _Partitions) -> str:
        if deleted := sum(one.deleted_records for one in at_fault):
            records = counted(deleted, "record")
            return f"The {key.subject} has lost {records} of {key.topic} to retention or a trim"
        worst = min(at_fault, key=lambda one: one.deletion_in_ms or 0)
        left_ms = worst.deletion_in_ms
        when = f"In {format_duration(left_ms)}" if left_ms else "At any time"
        return (
            f"{when}, retention may delete records that the {key.subject} has not read, beginning "
            f"{_place(key, worst, at_fault)}"
        )

    def resolved(self, key: ConsumerKey) -> str:
        records = f"records of {key.topic} that the {key.subject} has not read"
        return f"Retention is no longer about to delete {records}"


_TESTS: dict[str, type[_Test]] = {
    "lag": _Lag,
    "backlog": _Backlog,
    "stuck": _Stuck,
    "retention": _Retention,
}


def waiting_reading(
    state: RuleState, backlogs: Backlogs, topics: Container[str], problems: Sequence[str]
) -> Reading:
    """Apply a rule to the consumers that it watches. ``topics`` are those that exist, and
    ``problems`` say why consumers may be missing."""
    test = _TESTS[state.rule.kind](state.rule)
    alerts = state.open_alerts()
    observations: dict[Key, Observation] = {}
    for key, partitions in backlogs.items():
        if at_fault := test.at_fault(partitions):
            observations[tuple(key)] = Observation(
                "holds",
                test.firing(key, at_fault),
                test.value(partitions),
                _records(at_fault),
                tuple(sorted(one.number for one in at_fault if one.is_uncommitted)),
                test.stuck_offsets(at_fault),
            )
    for labels in alerts.keys() - observations.keys():
        key = ConsumerKey._make(labels)
        if key.topic in topics:
            observations[labels] = _without_fault(test, key, backlogs.get(key, ()), alerts[labels])
        else:
            observations[labels] = Observation("absent", f"The topic {key.topic} was deleted")
    value = max(map(test.value, backlogs.values()), default=None)
    return Reading(observations, value, unobserved(problems))


def _without_fault(
    test: _Test, key: ConsumerKey, partitions: _Partitions, alert: Alert
) -> Observation:
    """Observe a consumer that has an alert, although no partition is at fault now."""
    suspects = set(alert.uncommitted_partitions)
    if not partitions or not suspects <= {one.number for one in partitions}:
        return Observation("missing", f"The {key.subject} no longer reads {key.topic}")
    if test.is_over(partitions, alert):
        return Observation("absent", test.resolved(key), test.value(partitions))
    return UNKNOWN


def _records(partitions: Iterable[PartitionBacklog]) -> int:
    return sum(one.records or 0 for one in partitions)


def _longest_waiting(partitions: _Partitions) -> PartitionBacklog:
    return max(partitions, key=lambda one: one.waited_ms or 0)


def _place(key: ConsumerKey, worst: PartitionBacklog, at_fault: _Partitions) -> str:
    offset = "" if worst.offset is None else f"at offset {worst.offset} "
    others = f" (and {counted(len(at_fault) - 1, 'more partition')})" if len(at_fault) > 1 else ""
    return f"{offset}in partition {worst.number} of {key.topic}{others}"
