"""The delays that a backtest suggests for a rule that flaps."""

from bisect import bisect_left
from random import Random

import pytest
from msgspec.structs import replace

from millstream_server.alerts.decisions.flapping import FlapDetector
from millstream_server.alerts.decisions.machine import RuleMachine, initial_state
from millstream_server.search.standing.windows.model import QueryWindow, WindowGroup
from tests.fakes.alert_world import START_MS, World

STEP_MS = 15_000
HOURS = 8
RULE = World(window_ms=300_000, above=10).rule


class PastLines:
    """Implements ``RuleValues`` for lines without groups, at times in seconds."""

    def __init__(self, times_s):
        self.times_ms = sorted(START_MS + int(time_s * 1000) for time_s in times_s)

    def window(self, end_ms):
        start_ms = end_ms - RULE.window_ms
        times = self.times_ms
        found = times[bisect_left(times, start_ms) : bisect_left(times, end_ms)]
        if not found:
            return QueryWindow(start_ms, end_ms, {}, ())
        group = WindowGroup((), len(found), len(found), found[0], found[-1])
        return QueryWindow(start_ms, end_ms, {(): group}, ())

    def newest_lines(self, window, key):
        return []


def run(rule, times_s):
    machine = RuleMachine(initial_state(rule), STEP_MS, past_step_ms=STEP_MS)
    detector = FlapDetector(rule, STEP_MS)
    for _ in machine.advance(PastLines(times_s), START_MS + HOURS * 3_600_000):
        detector.observe(machine.state)
    return detector


def noise(seed, per_minute=2):
    random = Random(seed)
    return [random.uniform(0, HOURS * 3600) for _ in range(HOURS * 60 * per_minute)]


@pytest.mark.parametrize("seed", range(3))
def test_errors_that_average_the_threshold_get_delays_that_end_the_flapping(seed):
    first = run(RULE, noise(seed))
    assert first.firings.is_flapping
    assert "consider raising it" in first.warning()
    second = run(first.calmer_rule(), noise(seed))
    assert second.improves_on(first)
    assert 0 < second.firings.total <= first.firings.total / 2
    assert not second.firings.is_flapping


@pytest.mark.parametrize("seed", range(3))
def test_a_suggestion_has_round_delays_and_is_nearly_as_calm_as_a_long_one(seed):
    random = Random(seed)
    minutes = (minute for minute in range(HOURS * 60) for _ in range(random.randint(0, 3)))
    lines = [60 * (minute + random.random()) for minute in minutes]
    first = run(RULE, lines)
    calmer = first.calmer_rule()
    assert calmer.for_ms % 60_000 == calmer.keep_firing_ms % 300_000 == 0
    patient = run(replace(RULE, keep_firing_ms=900_000), lines)
    second = run(calmer, lines)
    assert second.improves_on(first)
    assert second.firings.total <= patient.firings.total + 2


def test_separate_incidents_are_no_flapping():
    bursts = [hour * 3600 + 60 for hour in range(HOURS) for _ in range(30)]
    detector = run(RULE, bursts)
    assert (detector.firings.total, detector.firings.is_flapping) == (HOURS, False)


@pytest.mark.parametrize("change", [{"above": 0}, {"above": 0, "kind": "silence"}])
def test_a_rule_for_which_every_period_matters_is_only_kept_firing(change):
    rule = replace(RULE, **change)
    lines = range(1, HOURS * 3600, 400)
    first = run(rule, lines)
    calmer = first.calmer_rule()
    assert calmer.for_ms == 0 < calmer.keep_firing_ms
    assert run(calmer, lines).improves_on(first)


def test_delays_that_hide_an_incident_are_no_improvement():
    lines = [time_s for time_s in noise(0) if time_s < 6 * 3600] + [7 * 3600] * 50
    first = run(RULE, lines)
    hiding = run(replace(RULE, for_ms=360_000), lines)
    assert hiding.firings.total < first.firings.total / 2
    assert not hiding.improves_on(first)
    assert run(first.calmer_rule(), lines).improves_on(first)


def test_a_suggestion_never_shortens_a_delay():
    calmer = run(replace(RULE, for_ms=45_000, keep_firing_ms=20_000), noise(0)).calmer_rule()
    assert calmer.for_ms >= 45_000
    assert calmer.keep_firing_ms > 20_000
