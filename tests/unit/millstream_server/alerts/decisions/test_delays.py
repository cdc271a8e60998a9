"""The options ``for_ms`` and ``keep_firing_ms`` of a rule."""

from random import Random

import pytest

from millstream_server.alerts.decisions.announcer import ANNOUNCED_MAX
from millstream_server.alerts.storage.history_lines import event_in
from millstream_server.alerts.storage.records import CHECKPOINT
from millstream_server.search.standing.arrivals.ranges import FAR_MS
from millstream_server.search.standing.windows.model import WindowGap
from tests.fakes.alert_world import START_MS, STEP_MS, World
from tests.fakes.delay_oracle import mistakes_of


def log_steadily(world, start_s, stop_s, *labels, late_s=0):
    for time_s in range(start_s, stop_s, 5):
        world.log(time_s, *labels, late_s=late_s)


def prometheus_transitions(world, until_s):
    """Apply Prometheus' description of ``for`` and ``keep_firing_for`` to the windows."""
    rule = world.rule
    transitions = []
    is_firing = False
    had_held = False
    since_ms = START_MS
    for end_ms in range(START_MS + STEP_MS, START_MS + until_s * 1000 + 1, STEP_MS):
        holds = any(group.count > rule.above for group in world.window(end_ms).groups.values())
        if holds != had_held:
            had_held = holds
            since_ms = end_ms
        delay_ms = rule.for_ms if holds else rule.keep_firing_ms
        if holds != is_firing and end_ms - since_ms >= delay_ms:
            is_firing = holds
            status = "firing" if holds else "resolved"
            transitions.append((status, "group", (end_ms - START_MS) // 1000))
    return transitions


@pytest.mark.parametrize("seed", range(12))
def test_the_transitions_are_those_of_prometheus_in_spite_of_failovers(seed):
    random = Random(seed)
    world = World(
        above=2,
        for_ms=random.choice([0, 12_000, 30_000]),
        keep_firing_ms=random.choice([0, 7_000, 30_000]),
    )
    for _ in range(60):
        world.log(random.randrange(600))
    while world.now_ms < START_MS + 700_000:
        world.run((world.now_ms - START_MS) // 1000 + random.randrange(5, 60))
        world.fail_over(random.choice([0, 5, 90]), compacts=random.random() < 0.5)
    world.run(900)
    expected = prometheus_transitions(world, 900)
    assert expected
    assert [sent[:3] for sent in world.sent] == expected


def has_fired(world):
    return any(sent.subject == "group" for sent in world.sent)


def test_no_period_is_missed_in_whatever_order_its_windows_are_judged():
    missed = []
    for seed in range(200):
        random = Random(seed)
        world = World(window_ms=10_000, for_ms=random.choice([0, 2_000, 10_000, 15_000]))
        for _ in range(random.randint(1, 5)):
            world.log(random.randrange(20, 80), late_s=random.choice([0, random.randrange(55)]))
        while world.now_ms < START_MS + 150_000:
            if random.random() < 0.3:
                world.fail_over(random.choice([0, 10, 40, 65]))
            edge_ms = world.now_ms - random.choice([0, 10_000, 40_000, 90_000])
            world.read_ms = random.choice([range(FAR_MS), range(edge_ms), range(edge_ms, FAR_MS)])
            world.run((world.now_ms - START_MS) // 1000 + random.choice([5, 5, 20]))
        world.read_ms = range(FAR_MS)
        world.run(250)
        if prometheus_transitions(world, 250) and not has_fired(world):
            missed.append(seed)
    assert missed == []


def test_a_period_fires_although_its_last_window_was_judged_first():
    world = World(window_ms=10_000, for_ms=2_000)
    world.log(21)
    world.run(10)
    world.fail_over(75)
    world.read_ms = range(START_MS + 15_000)
    assert (world.run(90), world.status().pending_total) == ([], 1)
    world.read_ms = range(FAR_MS)
    assert world.run(95) == [("firing", "group", 30), ("resolved", "group", 35)]


def test_a_pending_group_is_listed_while_its_rule_is_ok():
    world = World(group_by=("service",), for_ms=60_000)
    world.log(1, "shop", count=3)
    assert (world.run(20), world.state()) == ([], "OK")
    [pending] = world.status().pending
    assert (dict(pending.group), pending.value) == ({"service": "shop"}, 3)
    assert (pending.since_ms, world.status().pending_total) == (START_MS + 5000, 1)
    assert (world.run(40), world.status().pending_total, world.history) == ([], 0, [])
    world.run(120)
    assert not world.machine.state.pending


def test_a_delayed_firing_has_the_values_and_samples_of_its_own_window():
    world = World(for_ms=60_000)
    log_steadily(world, 1, 100)
    assert world.run(65) == [("firing", "group", 65)]
    [alert] = world.machine.state.alerts.values()
    assert (alert.count, alert.samples[0].time_ms) == (6, START_MS + 61_000)


def test_a_sender_that_flushes_rarely_does_not_interrupt_the_period():
    world = World(window_ms=10_000, for_ms=130_000)
    for time_s in range(1, 200, 5):
        world.log(time_s, late_s=-time_s % 30)
    assert world.run(150) == [("firing", "group", 150)]


def test_a_period_that_late_lines_have_continued_survives_a_failover():
    world = World(for_ms=200_000)
    world.log(1)
    world.log(31, late_s=10)
    log_steadily(world, 51, 300)
    world.run(180)
    world.fail_over()
    assert world.run(300) == [("firing", "group", 205)]


@pytest.mark.parametrize(("late_s", "firing_s"), [(0, 45), (25, 45), (50, 55), (55, 60)])
def test_late_lines_just_before_a_period_extend_it(late_s, firing_s):
    world = World(for_ms=40_000)
    world.log(1, late_s=late_s)
    world.log(21)
    firing, resolution = world.run(200)
    assert (firing, resolution[0]) == (("firing", "group", firing_s), "resolved")


@pytest.mark.parametrize("late_s", [25, 55])
def test_a_period_that_late_lines_extend_too_little_fires_nothing(late_s):
    world = World(for_ms=50_000)
    world.log(1, late_s=late_s)
    world.log(21)
    assert (world.run(200), world.machine.state.pending) == ([], {})


def test_late_lines_do_not_extend_a_period_across_an_interruption():
    world = World(for_ms=30_000)
    world.log(1, late_s=45)
    world.log(36)
    assert world.run(200) == []


def test_an_extended_period_that_has_ended_does_not_join_the_next():
    world = World(for_ms=30_000, window_ms=10_000)
    world.log(20, late_s=29)
    world.log(26)
    world.log(47, late_s=4)
    assert world.run(200) == []


def test_a_sender_that_is_behind_fires_once_its_own_windows_have_lasted():
    world = World(for_ms=60_000)
    log_steadily(world, 1, 200, late_s=40)
    assert world.run(200) == [("firing", "group", 80)]
    assert world.machine.state.alerts[()].since_ms == START_MS + 65_000


def test_waiting_for_further_late_lines_does_not_count_as_lasting():
    world = World(for_ms=40_000)
    world.log(1, late_s=55)
    assert world.run(300) == []


def test_incomplete_windows_interrupt_no_pending_group_and_fire_only_with_evidence():
    world = World(for_ms=60_000)
    world.log(1)
    world.log(101)
    world.run(10)
    world.gaps = (WindowGap("unobserved", "some values are missing"),)
    assert world.run(110) == [("firing", "group", 105)]


def test_only_a_complete_window_resolves_an_alert_that_is_kept_firing():
    world = World(keep_firing_ms=60_000)
    world.log(1)
    world.run(40)
    world.gaps = (WindowGap("unobserved", "some values are missing"),)
    assert world.run(200) == []
    world.gaps = ()
    assert world.run(205) == [("resolved", "group", 205)]


def test_late_lines_keep_an_alert_firing():
    world = World(keep_firing_ms=60_000)
    world.log(1)
    world.log(45, late_s=45)
    assert [status for status, *_ in world.run(130)] == ["firing"]
    assert [status for status, *_ in world.run(300)] == ["resolved"]


def test_a_period_does_not_continue_across_windows_that_are_never_replayed():
    world = World(for_ms=60_000)
    world.log(1)
    world.run(10)
    world.log(3605)
    world.fail_over(7195)
    assert world.run(7210) == []


def test_silence_fires_after_its_delay_and_is_kept_firing():
    world = World("silence", window_ms=120_000, for_ms=60_000, keep_firing_ms=150_000)
    for time_s in (1, 151, 401, 701):
        world.log(time_s)
    log_steadily(world, 706, 900)
    assert world.run(900) == [("firing", "group", 335), ("resolved", "group", 855)]


def test_an_outage_does_not_count_for_pending_silence():
    world = World("silence", window_ms=120_000, for_ms=120_000)
    world.log(1)
    world.run(130)
    assert world.status().pending_total == 1
    world.fail_over(595)
    assert world.run(900) == [("firing", "group", 845)]


def test_a_new_pattern_that_returns_keeps_its_alert():
    world = World("new_pattern", baseline_ms=600_000, keep_firing_ms=60_000)
    world.log(1, "Disk is full")
    world.log(81, "Disk is full")
    world.run(60)
    world.fail_over()
    world.run(300)
    assert [(sent.status, sent.time_s) for sent in world.sent] == [("firing", 5), ("resolved", 175)]


def test_the_end_of_a_mute_announces_an_alert_that_is_kept_firing_with_a_true_summary():
    world = World(keep_firing_ms=120_000)
    world.mute(60)
    world.log(1)
    assert world.run(60) == [("firing", "group", 60)]
    assert event_in(world.history[-1]).message == (
        "0 lines in 30s, no longer above 0, but the alert keeps firing until that has lasted 2m"
    )


def test_pending_groups_do_not_use_up_the_limit_on_notifications():
    world = World(group_by=("user",), for_ms=60_000)
    for user in range(2 * ANNOUNCED_MAX):
        world.log(1, f"u{user}")
    log_steadily(world, 1, 100, "lasting")
    assert world.run(100) == [("firing", "lasting", 65)]


def test_pending_groups_that_exceed_the_state_fail_the_rule():
    world = World(group_by=("user",), for_ms=60_000)
    for user in range(1500):
        world.log(1, f"{user:01000}")
    assert world.run(5) == [("firing", "failure", 5)]


def test_a_change_of_the_options_resolves_no_alert():
    world = World(window_ms=100_000)
    world.log(1)
    world.run(10)
    world.edit(for_ms=600_000, keep_firing_ms=600_000, remind_ms=3_600_000)
    assert (world.run(200), world.state()) == ([], "FIRING")
    world.edit(keep_firing_ms=0)
    assert world.run(205) == [("resolved", "group", 205)]


@pytest.mark.parametrize(
    ("change", "time_s"), [({"for_ms": 0}, 35), ({"for_ms": 40_000}, 45), ({"above": 1}, 95)]
)
def test_only_a_change_of_the_condition_restarts_a_pending_group(change, time_s):
    world = World(for_ms=60_000)
    log_steadily(world, 1, 100)
    world.run(30)
    world.edit(**change)
    assert world.run(100) == [("firing", "group", time_s)]


def test_the_wait_for_late_lines_does_not_bridge_empty_windows():
    world = World(window_ms=10_000, for_ms=15_000)
    world.log(38, late_s=27)
    world.log(67)
    assert world.run(200) == []


def test_late_lines_that_arrive_together_do_not_bridge_empty_windows():
    world = World(window_ms=10_000, for_ms=10_000)
    world.log(26, late_s=50)
    world.log(70, late_s=10)
    assert world.run(200) == []


@pytest.mark.parametrize("fails_over", [False, True])
def test_an_overtaken_line_restores_a_period_whose_first_windows_have_expired(fails_over):
    world = World(window_ms=10_000, for_ms=120_000)
    for time_s in range(1, 170, 10):
        world.log(time_s, late_s=45 if time_s == 91 else 30)
    assert world.run(135) == []
    if fails_over:
        world.fail_over()
    assert world.run(160) == [("firing", "group", 155)]


@pytest.mark.parametrize("seed", range(20))
def test_late_lines_in_any_order_fire_only_if_timely_ones_would(seed):
    random = Random(seed)
    for_ms = random.choice((30_000, 80_000, 120_000))
    timely, late = (World(window_ms=10_000, for_ms=for_ms) for _ in range(2))
    least_late_s = random.choice((0, 25))
    for time_s in range(1, 170, 10):
        if random.random() > 12_000 / for_ms:
            timely.log(time_s)
            late.log(time_s, late_s=random.randrange(least_late_s, 55))
    assert bool(late.run(240)) == bool(timely.run(240))


@pytest.mark.parametrize("seed", [*range(30), 41, 167, 184, 223, 230, 706])
def test_late_lines_stalls_and_failovers_cause_no_false_alert_and_hide_none(seed):
    mistakes = mistakes_of(seed)
    assert (mistakes.false, mistakes.missed) == ([], [])


def stall(world, start_s):
    """Let the windows after a time wait for a partition that has no lines."""
    world.run(start_s)
    world.read_ms = range(START_MS + start_s * 1000 + 1)


def group_transitions(world, until_s):
    return [(status, s) for status, subject, s in world.run(until_s) if subject == "group"]


def test_windows_that_wait_for_a_stalled_read_do_not_join_two_periods():
    world = World(window_ms=10_000, for_ms=30_000)
    world.log(1)
    world.log(31)
    stall(world, 10)
    assert world.run(50) == []
    world.read_ms = range(FAR_MS)
    assert (world.run(200), world.machine.state.pending) == ([], {})


@pytest.mark.parametrize("fails_over", [False, True])
def test_the_lines_of_a_stalled_read_join_two_periods(fails_over):
    world = World(window_ms=10_000, for_ms=130_000)
    for time_s in range(1, 140, 10):
        world.log(time_s, late_s=200 - time_s if time_s in (91, 111) else 0)
    stall(world, 85)
    assert group_transitions(world, 195) == []
    if fails_over:
        world.fail_over()
    world.read_ms = range(FAR_MS)
    assert group_transitions(world, 200) == [("firing", 135), ("resolved", 145)]


def test_the_available_lines_fire_on_time_while_a_read_stalls():
    world = World(window_ms=10_000, for_ms=400_000)
    log_steadily(world, 1, 500)
    stall(world, 10)
    assert group_transitions(world, 500) == [("firing", 405)]


def test_windows_that_have_yet_to_be_replayed_do_not_join_two_periods():
    world = World(window_ms=10_000, for_ms=100_000)
    world.log(1)
    log_steadily(world, 101, 180)
    stall(world, 10)
    world.fail_over(160)
    assert group_transitions(world, 180) == []


def test_windows_that_are_loading_do_not_join_two_periods():
    world = World(window_ms=10_000, for_ms=30_000)
    world.log(1, late_s=15)
    world.log(31)
    world.run(30)
    world.fail_over()
    world.read_ms = range(START_MS + 35_000, FAR_MS)
    assert world.run(60) == []


def test_the_windows_that_a_failing_rule_skips_do_not_join_two_periods():
    world = World(for_ms=60_000)
    log_steadily(world, 1, 10)
    world.gaps = (WindowGap("cut", "there are too many groups"),)
    assert world.run(10) == [("firing", "failure", 5)]
    world.gaps = ()
    world.log(701)
    world.fail_over(1000)
    assert group_transitions(world, 1100) == []


def test_a_long_stall_with_many_periods_keeps_the_state_small():
    world = World(window_ms=10_000, for_ms=60_000)
    for time_s in range(1, 280, 15):
        world.log(time_s)
    stall(world, 10)
    assert group_transitions(world, 280) == []
    assert len(world.machine.state.pending[()].between_ms) <= 4


def test_a_period_that_continues_needs_no_write():
    world = World(for_ms=600_000)
    log_steadily(world, 1, 300)
    world.run(5)
    world.stored.clear()
    world.run(300)
    assert {key for key, _ in world.stored} == {CHECKPOINT}
