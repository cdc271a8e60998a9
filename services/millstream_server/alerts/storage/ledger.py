"""The rules and the pending events of an evaluator, and the writes that store them. No I/O."""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import NamedTuple

from millstream_server.alerts.decisions.erased_groups import ErasedGroups
from millstream_server.alerts.decisions.machine import RuleMachine, initial_state
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.state import RuleState, TransitionEvent
from millstream_server.alerts.storage import records
from millstream_server.alerts.storage.records import (
    CHECKPOINT,
    EVENT,
    RULE,
    EvaluationCheckpoint,
    StateRecord,
)
from millstream_server.search.standing.arrivals.topic import TopicArrivalState

# Beyond this many pending events, new ones are left out of the history.
_EVENTS_MAX = 20_000
_BATCH_BYTES = 512 * 1024


class StateWrite(NamedTuple):
    """Batches to append in order. Every prefix of them leaves a consistent state."""

    batches: list[list[StateRecord]]
    #: The numbers of the events that may be delivered once all batches are committed.
    released: list[int]


class AlertLedger:
    """A rule's state and its notifications share a batch, so a failover keeps both or neither."""

    def __init__(self, interval_ms: int) -> None:
        self._interval_ms = interval_ms
        self.machines: dict[str, RuleMachine] = {}
        #: The numbers give the order of the events.
        self.events: dict[int, TransitionEvent] = {}
        #: How many events the history lacks, and the time of the last one.
        self.dropped_events = 0
        self.dropped_ms = 0
        #: The caller replaces this before a write.
        self.arrivals: dict[bytes, TopicArrivalState] = {}
        self._next_number = 0
        self._retired: list[RuleMachine] = []
        self._changed_events: set[int] = set()

    def restore(self, stored: Iterable[StateRecord]) -> None:
        """Apply the next records of the topic. Raises ServiceError."""
        for key, value in stored:
            if key.startswith(RULE):
                rule_id = key.removeprefix(RULE).decode()
                self.machines.pop(rule_id, None)
                if value is not None:
                    state = records.decode(value, RuleState)
                    self.machines[rule_id] = RuleMachine(state, self._interval_ms)
            elif key.startswith(EVENT):
                number = int(key.removeprefix(EVENT))
                self._next_number = max(self._next_number, number + 1)
                self.events.pop(number, None)
                if value is not None:
                    self.events[number] = records.decode(value, TransitionEvent)
            elif key == CHECKPOINT and value is not None:
                checkpoint = records.decode(value, EvaluationCheckpoint)
                self.arrivals = checkpoint.arrivals
                for rule_id, machine in self.machines.items():
                    time_ms = checkpoint.exceptions.get(rule_id, checkpoint.evaluated_ms)
                    machine.state.evaluated_ms = time_ms

    def follow(
        self,
        rules: Iterable[EvaluatedRule],
        now_ms: int,
        owner_reads_all: Callable[[EvaluatedRule], bool],
    ) -> list[str]:
        """Adopt the rules of the metadata. Return the ids of those that have changed or gone."""
        current = {rule.rule_id: rule for rule in rules}
        changed = [rule_id for rule_id in self.machines if rule_id not in current]
        for rule_id in changed:
            deleted = self.machines.pop(rule_id)
            self._retired.append(deleted)
            deleted.retire("The rule was deleted", now_ms)
        for rule_id, rule in current.items():
            machine = self.machines.get(rule_id)
            if machine is None:
                self.machines[rule_id] = RuleMachine(initial_state(rule), self._interval_ms)
                self.machines[rule_id].has_changed = True
            elif machine.state.rule != rule:
                machine.edit(rule, owner_reads_all=owner_reads_all(rule))
                changed.append(rule_id)
        return changed

    def forget(self, groups: ErasedGroups) -> None:
        """Drop erased groups from a restored ledger, and put all of it into the next write."""
        for machine in self.machines.values():
            groups.remove_from(machine.state)
            machine.has_changed = True
        self._changed_events.update(self.events)
        for number, event in list(self.events.items()):
            if groups.has_alert(event.rule, event.alert):
                del self.events[number]

    def note_delivery(self, number: int, destination: str) -> None:
        """Record that an event needs no further attempt for a destination."""
        event = self.events[number]
        event.destinations = tuple(name for name in event.destinations if name != destination)
        self._note_progress(number)

    def note_in_history(self, number: int) -> None:
        """Record that an event is in the history."""
        self.events[number].needs_history = False
        self._note_progress(number)

    def _note_progress(self, number: int) -> None:
        self._changed_events.add(number)
        if not (self.events[number].destinations or self.events[number].needs_history):
            del self.events[number]

    def take_write(self) -> StateWrite:
        """Return the changes since the last call. A failed write must be repeated as it is."""
        first_number = self._next_number
        units = [[self._event_record(number)] for number in sorted(self._changed_events)]
        for machine in self._retired:
            units += self._rule_units(machine, None)
        self._changed_events = set()
        self._retired = []
        for machine in self.machines.values():
            if machine.has_changed or machine.events:
                units += self._rule_units(machine, records.encode(machine.state))
        units.append([(CHECKPOINT, records.encode(self._checkpoint()))])
        return StateWrite(_packed(units), list(range(first_number, self._next_number)))

    def _rule_units(self, machine: RuleMachine, value: bytes | None) -> list[list[StateRecord]]:
        """Return groups of records that must share a batch. Events that notify nobody may be too
        many for one batch. They precede the state, so a failover can only duplicate them."""
        quiet: list[list[StateRecord]] = []
        atomic: list[StateRecord] = [(RULE + machine.state.rule.rule_id.encode(), value)]
        self._skip_needless_reminders(machine.events)
        for event in machine.events:
            if len(self.events) >= _EVENTS_MAX and event.needs_history:
                event.needs_history = False
                self.dropped_events += 1
                self.dropped_ms = max(self.dropped_ms, event.time_ms)
            if event.destinations:
                atomic.append(self._add(event))
            elif event.needs_history:
                quiet.append([self._add(event)])
        machine.events.clear()
        machine.has_changed = False
        return [*quiet, atomic]

    def _skip_needless_reminders(self, events: Iterable[TransitionEvent]) -> None:
        """Remind no destination that has yet to receive a firing of the same alert. It would
        otherwise receive all the reminders of its downtime at once."""
        reminders = [event for event in events if event.is_reminder]
        if not reminders:
            return
        undelivered = {
            (_alert_key(event), name)
            for event in self.events.values()
            if event.status == "firing"
            for name in event.destinations
        }
        for event in reminders:
            key = _alert_key(event)
            names = (name for name in event.destinations if (key, name) not in undelivered)
            event.destinations = tuple(names)

    def _add(self, event: TransitionEvent) -> StateRecord:
        self.events[self._next_number] = event
        self._next_number += 1
        return self._event_record(self._next_number - 1)

    def _event_record(self, number: int) -> StateRecord:
        event = self.events.get(number)
        return b"%s%d" % (EVENT, number), None if event is None else records.encode(event)

    def _checkpoint(self) -> EvaluationCheckpoint:
        times = {rule_id: machine.state.evaluated_ms for rule_id, machine in self.machines.items()}
        counts = Counter(times.values())
        usual_ms = max(counts, key=counts.__getitem__, default=0)
        others = {rule_id: time_ms for rule_id, time_ms in times.items() if time_ms != usual_ms}
        return EvaluationCheckpoint(usual_ms, others, self.arrivals)


def _alert_key(event: TransitionEvent) -> tuple[object, ...]:
    return event.rule.rule_id, event.alert.role, event.alert.labels


def _packed(units: list[list[StateRecord]]) -> list[list[StateRecord]]:
    batches: list[list[StateRecord]] = []
    free_bytes = 0
    for unit in units:
        size_bytes = sum(len(key) + len(value or b"") for key, value in unit)
        if size_bytes > free_bytes:
            batches.append([])
            free_bytes = _BATCH_BYTES
        batches[-1] += unit
        free_bytes -= size_bytes
    return batches
