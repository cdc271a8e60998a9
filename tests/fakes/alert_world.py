"""Runs the evaluator's decisions over lines in memory, with a simulated clock and state topic."""

from collections import defaultdict
from typing import NamedTuple

from msgspec.structs import replace

from millstream.v1.alert_service_pb2 import AlertState
from millstream_server.alerts.decisions.failed_requests import traces_query
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.status import status_of
from millstream_server.alerts.storage.history_lines import history_line
from millstream_server.alerts.storage.ledger import AlertLedger
from millstream_server.logs.patterns.novelty import pattern_id
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.search.standing.arrivals.ranges import FAR_MS
from millstream_server.search.standing.windows.model import (
    LineRef,
    QueryWindow,
    WindowGap,
    WindowGroup,
)
from millstream_server.search.standing.windows.tallies import GROUPS_MAX

START_MS = 1_800_000_000_000
STEP_MS = 5000


class Crash(Exception):
    """The evaluator was killed."""


class Sent(NamedTuple):
    status: str
    #: The labels of a group, or else the alert's role.
    subject: str
    #: Seconds since the start.
    time_s: int
    destination: str
    id: str


def _groups(lines, times_ms, now_ms):
    found = defaultdict(list)
    for time_ms, arrival_ms, key, labels in lines:
        if times_ms.start <= time_ms < times_ms.stop and arrival_ms <= now_ms:
            found[key, labels].append(time_ms)
    return {
        key: WindowGroup(labels, len(times), float(len(times)), min(times), max(times))
        for (key, labels), times in found.items()
    }


class Traces:
    """The values of ``traces_query`` for the lines of a world."""

    def __init__(self, world):
        self._world = world
        self.lines, self.gaps = [], ()
        #: Like a real window, one with more groups keeps the oldest.
        self.groups_max = GROUPS_MAX

    def window(self, end_ms):
        start_ms = end_ms - traces_query(self._world.rule, STEP_MS).window_ms
        groups = _groups(self.lines, range(start_ms, end_ms), self._world.now_ms)
        kept = dict(sorted(groups.items(), key=lambda item: item[1].first_ms)[: self.groups_max])
        cut = (WindowGap("cut", "there are too many groups"),) if kept != groups else ()
        return QueryWindow(start_ms, end_ms, kept, (*self.gaps, *cut))

    def newest_lines(self, window, key):
        """The offset of a line is its index."""
        found = (
            LineRef(time_ms, "logs.a", bytes(16), 0, offset)
            for offset, (time_ms, _, own_key, _) in enumerate(self.lines)
            if own_key == key and time_ms == window.groups[key].last_ms
        )
        return [next(found)]


class World:
    """One rule, which is created at second 0. Also implements ``RuleValues``."""

    def __init__(self, kind="threshold", **fields):
        defaults = {"window_ms": 30_000, "destinations": ("hook",), "topics": ("logs.*",)}
        self.rule = EvaluatedRule(
            rule_id="1", name="r", kind=kind, updated_ms=START_MS, **defaults | fields
        )
        self.now_ms, self.up_since_ms = START_MS, 0
        self.readable, self.existing = {"logs.a", "logs.b"}, {"logs.a", "logs.b"}
        self.lines, self.gaps, self.rejection = [], (), ""
        self.traces = Traces(self)
        #: Later windows wait for new lines, and earlier windows lack their stored lines.
        self.read_ms = range(FAR_MS)
        self.parser_fields = set()
        self.unseen_fields = set()
        self.parsers_checksum = 0
        self.suppliers_checksum = 0
        self.stored, self.sent, self.history = [], [], []
        self.ledger = AlertLedger(STEP_MS)
        #: Called before each step that has an effect. It may raise ``Crash``.
        self.before_step = lambda: None

    def log(
        self, time_s, *labels, count=1, late_s=0, level="ERROR", trace_id="", span="", status=""
    ):
        time_ms, key = START_MS + round(time_s * 1000), labels
        if self.rule.kind == "new_pattern":
            labels = (level, *labels)
            key = (pattern_id(Signature(*labels)),)
            fields = span, status, trace_id
            traced = time_ms, time_ms + late_s * 1000, (*fields, *key), (*fields, *labels)
            self.traces.lines += [traced] * count
        self.lines += [(time_ms, time_ms + late_s * 1000, key, labels)] * count

    def window(self, end_ms, baseline_ms=0):
        start_ms = end_ms - self.rule.window_ms - baseline_ms
        if end_ms < self.read_ms.start:
            return QueryWindow(start_ms, end_ms, {}, (WindowGap("loading", "lines are loading"),))
        groups = _groups(self.lines, range(start_ms, end_ms), self.now_ms)
        unread = () if end_ms in self.read_ms else (WindowGap("behind", "lines are unread"),)
        return QueryWindow(start_ms, end_ms, groups, (*self.gaps, *unread))

    def lookback(self, end_ms):
        return self.window(end_ms, self.rule.baseline_ms)

    def newest_lines(self, window, key):
        return [LineRef(window.groups[key].last_ms, "logs.a", bytes(16), 0, 7)]

    def edit(self, **fields):
        self.rule = replace(self.rule, updated_ms=self.now_ms, **fields)

    def mute(self, until_s):
        self.rule = replace(self.rule, muted_until_ms=START_MS + until_s * 1000)

    def run(self, until_s):
        """Tick until a time, and return the status, subject and time of the new notifications."""
        before = len(self.sent)
        while self.now_ms < START_MS + until_s * 1000:
            self.now_ms += STEP_MS
            self.decide()
            self.publish()
        return [sent[:3] for sent in self.sent[before:]]

    def fail_over(self, after_s=0, *, compacts=False):
        if compacts:
            newest = dict(self.stored)
            keys = reversed(dict.fromkeys(key for key, _ in reversed(self.stored)))
            self.stored = [(key, newest[key]) for key in keys if newest[key] is not None]
        self.now_ms += after_s * 1000
        self.ledger = AlertLedger(STEP_MS)
        self.ledger.restore(self.stored)

    def decide(self):
        self.ledger.follow(
            filter(None, [self.rule]), self.now_ms, lambda rule: rule.owner == "User:admin"
        )
        for machine in self.ledger.machines.values():
            machine.resume(self.now_ms, self.up_since_ms)
            machine.check_topics(self.readable, self.existing)
            machine.note_rejection(self.rejection, self.now_ms)
            machine.check_fields(
                self.parser_fields,
                self.unseen_fields,
                self.parsers_checksum,
                self.suppliers_checksum,
            )
            for _ in machine.advance(self, self.now_ms, machine.traces_query and self.traces):
                if machine.events:
                    self._store()
        self._store()

    def publish(self):
        for number, event in sorted(self.ledger.events.items()):
            subject = "/".join(event.alert.labels) or event.alert.role
            time_s = (event.time_ms - START_MS) // 1000
            for name in event.destinations:
                self.before_step()
                self.sent.append(Sent(event.status, subject, time_s, name, event.id))
                self.ledger.note_delivery(number, name)
            if event.needs_history:
                self.before_step()
                self.history.append(history_line(event))
                self.ledger.note_in_history(number)
        self._store()

    @property
    def machine(self):
        [machine] = self.ledger.machines.values()
        return machine

    def status(self, *, is_doubtful=False):
        return status_of(self.machine, [], 10, is_doubtful=is_doubtful)

    def state(self, *, is_doubtful=False):
        status = self.status(is_doubtful=is_doubtful)
        return AlertState.Name(status.state).removeprefix("ALERT_STATE_")

    def _store(self):
        for batch in self.ledger.take_write().batches:
            self.before_step()
            self.stored += batch
