"""The option ``remind_ms`` of a rule."""

from collections import Counter

import pytest

from millstream_server.alerts.decisions.announcer import ANNOUNCED_MAX
from millstream_server.alerts.evaluator.notifications import notification_of
from tests.fakes.alert_world import START_MS, STEP_MS, World


@pytest.fixture
def firing():
    world = World(window_ms=3_600_000, remind_ms=60_000)
    world.log(1)
    assert world.run(10) == [("firing", "group", 5)]
    return world


def times_of(sent):
    return [time_s for *_, time_s in sent]


def next_event(world):
    """Tick without delivering until there is an event, and return it."""
    while not world.ledger.events:
        world.now_ms += STEP_MS
        world.decide()
    [event] = world.ledger.events.values()
    return event


def test_a_reminder_is_the_same_alert_with_a_new_id_and_current_values():
    world = World(window_ms=100_000, remind_ms=60_000)
    world.log(1)
    world.log(50, count=2)
    first = notification_of(next_event(world), [], {}, "c", "")
    world.publish()
    event = next_event(world)
    reminder = notification_of(event, [], {}, "c", "")
    assert (first.is_reminder, reminder.is_reminder, reminder.status) == (False, True, "firing")
    assert (reminder.alert_id, reminder.started_ms) == (first.alert_id, first.started_ms)
    assert reminder.id != first.id
    assert (reminder.count, event.alert.samples[0].time_ms) == (3, START_MS + 50_000)


def test_reminders_keep_their_period_across_a_failover_and_stay_out_of_the_history(firing):
    assert times_of(firing.run(100)) == [65]
    firing.fail_over(compacts=True)
    assert times_of(firing.run(200)) == [125, 185]
    assert len({sent.id for sent in firing.sent}) == 4
    assert len(firing.history) == 1


def test_a_replay_sends_one_reminder(firing):
    firing.fail_over(595)
    assert times_of(firing.run(615)) == [610]


def test_a_replay_sends_no_reminder_of_an_alert_that_it_resolves():
    world = World(window_ms=100_000, remind_ms=60_000)
    world.log(1)
    world.run(10)
    world.fail_over(200)
    assert world.run(220) == [("resolved", "group", 105)]


def test_a_mute_suspends_reminders(firing):
    firing.mute(200)
    assert times_of(firing.run(270)) == [200, 260]


def test_the_first_reminder_counts_from_the_end_of_a_mute():
    world = World(window_ms=600_000, remind_ms=60_000)
    world.mute(100)
    world.log(1)
    assert times_of(world.run(170)) == [100, 160]


def test_an_unreachable_destination_collects_no_reminders(firing):
    while firing.now_ms < START_MS + 400_000:
        firing.now_ms += STEP_MS
        firing.decide()
    assert times_of(firing.run(430)) == [65, 425]


@pytest.mark.parametrize("kind", ["silence", "new_pattern"])
def test_silence_and_new_patterns_have_reminders(kind):
    world = World(kind, window_ms=120_000, baseline_ms=600_000, remind_ms=60_000)
    world.log(1, *(["Disk is full"] if kind == "new_pattern" else []))
    first, second = world.run(200)[:2]
    assert second == ("firing", first[1], first[2] + 60)


def test_a_failing_rule_has_reminders():
    world = World(remind_ms=60_000)
    world.run(10)
    world.readable.remove("logs.b")
    assert world.run(80) == [("firing", "failure", 15), ("firing", "failure", 75)]


def test_groups_beyond_the_limit_share_a_reminder():
    world = World(group_by=("path",), window_ms=600_000, remind_ms=60_000)
    for path in range(ANNOUNCED_MAX + 5):
        world.log(1, f"/{path}")
    first = world.run(10)
    assert sorted(world.run(70)) == sorted((status, subject, 65) for status, subject, _ in first)
    assert len({sent.id for sent in world.sent}) == 2 * (ANNOUNCED_MAX + 1)


def test_more_announced_groups_than_the_limit_take_turns():
    world = World(group_by=("path",), window_ms=3_600_000)
    for path in range(2 * ANNOUNCED_MAX):
        world.log(1 if path < ANNOUNCED_MAX else 310, f"/{path}")
    world.run(400)
    world.edit(remind_ms=60_000)
    sent = world.run(470)
    assert Counter(times_of(sent)) == {405: ANNOUNCED_MAX, 465: ANNOUNCED_MAX}
    assert len({subject for _, subject, _ in sent}) == 2 * ANNOUNCED_MAX
