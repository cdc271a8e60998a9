"""Runs a threshold rule with ``for_ms`` through late lines, stalled reads and failovers, and
compares its alerts with a naive model of the lines."""

from collections import defaultdict
from dataclasses import dataclass
from itertools import groupby
from random import Random
from typing import NamedTuple

from millstream_server.alerts.decisions.backlogs import BacklogReplay, ReplayOutcome, may_matter
from millstream_server.alerts.storage.records import EVENT
from millstream_server.search.standing.arrivals.ranges import FAR_MS, LATE_MS, ArrivalRange
from millstream_server.search.standing.windows.model import QueryWindow, WindowGap, WindowGroup
from tests.fakes.alert_world import START_MS, STEP_MS, World

_PARTITIONS = (0, 1)
_LINES_S = 300
_FAULTS_S = 400


@dataclass
class _Line:
    time_ms: int
    arrival_ms: int
    key: tuple[str, ...]
    partition: int
    number: int
    #: When an evaluator first read the line.
    read_ms: int = FAR_MS


class _Stall(NamedTuple):
    """Only the lines that arrived before ``since_ms`` have been read."""

    since_ms: int
    until_ms: int
    kind: str


class Mistakes(NamedTuple):
    """Groups, with seconds since the start."""

    alert_count: int
    false: list[tuple[tuple[str, ...], int]]
    missed: list[tuple[tuple[str, ...], int]]


def _value(rule, lines):
    return sum(line.number for line in lines) / len(lines) if rule.statistic else len(lines)


def _lines_of(rule, lines, end_ms):
    return [line for line in lines if end_ms - rule.window_ms <= line.time_ms < end_ms]


class _Values:
    """Implements ``RuleValues`` for some lines, which are all readable."""

    def __init__(self, rule, lines):
        self.rule, self.lines = rule, lines

    def window(self, end_ms, gaps=()):
        found = defaultdict(list)
        for line in _lines_of(self.rule, self.lines, end_ms):
            found[line.key].append(line)
        groups = {
            key: WindowGroup(key, len(lines), _value(self.rule, lines), end_ms - 1, end_ms - 1)
            for key, lines in found.items()
        }
        return QueryWindow(end_ms - self.rule.window_ms, end_ms, groups, gaps)

    def newest_lines(self, window, key):
        return []


class _StallingWorld(World):
    """Reads two partitions, and has the gaps that ``Coverage`` would report."""

    def __init__(self, random):
        statistic = random.choice(["", "", "", "avg(number)"])
        super().__init__(
            window_ms=random.choice([10_000, 10_000, 30_000]),
            for_ms=random.choice([2_000, 15_000, 30_000, 80_000, 120_000]),
            keep_firing_ms=random.choice([0, 0, 20_000]),
            above=random.choice([0, 0, 1, 2]),
            statistic=statistic,
            group_by=random.choice([(), ("service",)]),
        )
        self.stalls = {}
        self.backlog = None
        #: The times at which every window was decided.
        self.settled_ms = []
        self._values = _Values(self.rule, [])
        self._loaded_ms = 0

    @property
    def is_finished(self):
        """True once the faults are over, and the rule has worked for a minute."""
        calm_ms = [ms for ms in self.settled_ms if ms > START_MS + _FAULTS_S * 1000]
        return self.backlog is None and len(calm_ms) * STEP_MS > LATE_MS

    def window(self, end_ms):
        if end_ms < self.read_ms.start:
            return super().window(end_ms)
        kinds = {stall.kind for stall in self.stalls.values() if stall.since_ms < end_ms}
        return self._values.window(end_ms, tuple(WindowGap(kind, kind) for kind in sorted(kinds)))

    def stall(self, partitions, duration_s, kind):
        for partition in partitions:
            stall = _Stall(self.now_ms, self.now_ms + duration_s * 1000, kind)
            self.stalls.setdefault(partition, stall)

    def reload(self, after_s, loading_s, loaded_s):
        """Fail over. The next evaluator has no line of a stalled partition."""
        self.fail_over(after_s)
        for partition, stall in self.stalls.items():
            self.stalls[partition] = _Stall(0, stall.until_ms, "unavailable")
        self.read_ms = range(self.now_ms - loaded_s * 1000, FAR_MS)
        self._loaded_ms = self.now_ms + loading_s * 1000

    def decide(self):
        now_ms = self.now_ms
        self.stalls = {key: stall for key, stall in self.stalls.items() if stall.until_ms > now_ms}
        if self._loaded_ms <= now_ms:
            self.read_ms = range(FAR_MS)
        limits_ms = {partition: stall.since_ms for partition, stall in self.stalls.items()}
        self._values.lines = [
            line for line in self.lines if line.arrival_ms <= limits_ms.get(line.partition, now_ms)
        ]
        for line in self._values.lines:
            line.read_ms = min(line.read_ms, now_ms)
        super().decide()
        if not self.stalls and not self.read_ms.start:
            self.settled_ms.append(now_ms)
            if self.backlog and self.backlog.last_arrival_ms + 8000 <= now_ms:
                self._judge_backlog()

    def _judge_backlog(self):
        backlog, self.backlog = self.backlog, None
        if not may_matter(backlog, self.machine):
            return
        lines = self._values.lines
        timely = [line for line in lines if line.arrival_ms - line.time_ms <= LATE_MS]
        replay = BacklogReplay(self.rule, backlog, backlog.times_ms, STEP_MS)
        with_backlog, without = ReplayOutcome(), ReplayOutcome()
        list(replay.run(_Values(self.rule, lines), with_backlog))
        list(replay.run(_Values(self.rule, timely), without))
        alerts = replay.missed(with_backlog, without, self.machine.state)
        self.machine.fire_late(alerts, {}, self.now_ms)
        self.machine.note_late_periods(with_backlog.pending)
        self._store()


def _add_lines(world, random):
    rule = world.rule
    least_late_s, late_share = random.choice([(0, 0), (0, 0.3), (0, 0.3), (0, 1), (25, 1)])
    for key in [("a",), ("b",)] if rule.group_by else [()]:
        per_window = random.choice([0.7, 1.5, 3]) + (0 if rule.statistic else 1.3 * rule.above)
        for _ in range(int(per_window * _LINES_S * 1000 / rule.window_ms)):
            time_ms = START_MS + random.randrange(_LINES_S * 1000)
            late_s = random.randrange(least_late_s, 55) if random.random() < late_share else 0
            partition, number = random.choice(_PARTITIONS), random.randrange(6)
            world.lines.append(_Line(time_ms, time_ms + late_s * 1000, key, partition, number))


def _add_backlog(world, random):
    """Let the lines of one partition in some period arrive together, over a minute after it."""
    first_ms = START_MS + random.randrange(_LINES_S * 1000)
    times_ms = range(first_ms, first_ms + random.choice([20_000, 100_000]))
    arrival_ms = times_ms.stop + LATE_MS + random.randrange(60_000)
    lines = [line for line in world.lines if line.partition and line.time_ms in times_ms]
    for line in lines:
        line.arrival_ms = arrival_ms
    if lags_ms := [arrival_ms - line.time_ms for line in lines]:
        world.backlog = ArrivalRange(
            first_arrival_ms=arrival_ms,
            last_arrival_ms=arrival_ms,
            lag_min_ms=min(lags_ms),
            lag_max_ms=max(lags_ms),
        )


def _run(world, random):
    """Return the transitions of the groups."""
    stall_share, failover_share = random.choice([0, 0.03, 0.1]), random.choice([0, 0.02, 0.06])
    events = []
    while not world.is_finished:
        if world.now_ms < START_MS + _FAULTS_S * 1000:
            if random.random() < stall_share:
                partitions = random.choice([[0], [1], _PARTITIONS])
                duration_s = random.choice([10, 10, 25, 25, 50, 50, 90, 150])
                world.stall(partitions, duration_s, random.choice(["behind", "unavailable"]))
            if random.random() < failover_share:
                after_s, loading_s = random.choice([0, 10, 40, 90]), random.choice([0, 10, 30])
                world.reload(after_s, loading_s, loaded_s=random.choice([0, 20, 70]))
        world.now_ms += STEP_MS
        world.decide()
        events += [event for event in world.ledger.events.values() if event.alert.role == "group"]
        world.ledger.events.clear()
        world.stored = [record for record in world.stored if not record[0].startswith(EVENT)]
    return events


def _lasting_periods(rule, holds):
    """Return the first and the last window of each period that lasts for the rule's delay."""
    ends_ms = range(START_MS + STEP_MS, START_MS + _FAULTS_S * 1000, STEP_MS)
    runs = (list(run) for is_above, run in groupby(ends_ms, holds) if is_above)
    return [(run[0], run[-1]) for run in runs if run[-1] - run[0] >= rule.for_ms]


def _compare(world, key, events):
    """Return the times of a group's false alerts, and of the periods that it has missed."""
    rule = world.rule
    lines = [line for line in world.lines if line.key == key]

    def holds(end_ms, read_ms=FAR_MS):
        found = [line for line in _lines_of(rule, lines, end_ms) if line.read_ms <= read_ms]
        return bool(found) and _value(rule, found) > rule.above

    def has_ever_held(end_ms):
        """Unlike a count, an average can fall when a late line arrives."""
        reads_ms = {max(end_ms, line.read_ms) for line in _lines_of(rule, lines, end_ms)}
        return any(holds(end_ms, read_ms) for read_ms in reads_ms)

    justified = _lasting_periods(rule, has_ever_held)
    firings = [event.alert for event in events if event.status == "firing"]
    resolutions_ms = [event.time_ms for event in events if event.status == "resolved"]
    false_ms = [
        end_ms
        for end_ms in (alert.past_ms or alert.since_ms for alert in firings)
        if not any(first_ms + rule.for_ms <= end_ms <= last_ms for first_ms, last_ms in justified)
    ]
    missed_ms = []
    alerts = list(zip(firings, [*resolutions_ms, FAR_MS], strict=False))
    incident_ms = absent_ms = 0
    for first_ms, last_ms in _lasting_periods(rule, holds):
        if first_ms - absent_ms > rule.keep_firing_ms:
            incident_ms = first_ms
        absent_ms = last_ms + STEP_MS
        # An alert reports an incident if it is open at some time until the lines have been read.
        counted = (line for line in lines if first_ms - rule.window_ms <= line.time_ms < last_ms)
        read_ms = max(last_ms, *(line.read_ms for line in counted)) + 2 * STEP_MS
        due_ms = min((ms for ms in world.settled_ms if ms >= read_ms), default=FAR_MS)
        if not any(alert.since_ms <= due_ms and incident_ms <= end_ms for alert, end_ms in alerts):
            missed_ms.append(first_ms)
    return false_ms, missed_ms


def mistakes_of(seed):
    """Run one random history. An alert is false unless its condition held in every window of the
    delay before it. A period is missed if it lasts on all lines, and no alert reports it."""
    random = Random(seed)
    world = _StallingWorld(random)
    _add_lines(world, random)
    if random.random() < 0.25:
        _add_backlog(world, random)
    events = _run(world, random)
    mistakes = Mistakes(sum(event.status == "firing" for event in events), [], [])
    for key in sorted({line.key for line in world.lines}):
        false_ms, missed_ms = _compare(world, key, [e for e in events if e.alert.labels == key])
        mistakes.false.extend((key, (ms - START_MS) // 1000) for ms in false_ms)
        mistakes.missed.extend((key, (ms - START_MS) // 1000) for ms in missed_ms)
    return mistakes
