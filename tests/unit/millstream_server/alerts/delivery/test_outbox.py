"""The order, retries and limits of a destination's notifications."""

from random import Random

import pytest

from millstream.shared.backoff import Backoff
from millstream_server.alerts.delivery.failures import RETRY_AFTER_MS_MAX, failure_of
from millstream_server.alerts.delivery.outbox import (
    AGE_MS_MAX,
    DROP_REPORT_MS,
    PENDING_MAX,
    NotificationOutbox,
)
from tests.fakes.notifications import TIME_MS, notification

FIRING, RESOLVED, OTHER = notification(), notification(status="resolved"), notification("other")


def outbox_with(*notifications):
    outbox = NotificationOutbox("team", Backoff(1000, 30_000, Random(1)))
    for queued in notifications:
        assert outbox.add(queued, 0) == []
    return outbox


def attempt(outbox, now_ms, status=200, retry_after=""):
    taken = outbox.take(4, now_ms)
    for sent in taken:
        outbox.finish(sent.id, failure_of(status, retry_after, TIME_MS), now_ms)
    return taken


def test_a_failing_message_delays_only_its_own_alert():
    outbox = outbox_with(FIRING, FIRING, RESOLVED)
    assert attempt(outbox, 0, 500) == [FIRING]
    outbox.add(OTHER, 1)
    assert attempt(outbox, 1) == [OTHER]
    status = outbox.status(1, TIME_MS)
    assert (status.error, status.failing_since_ms) == ("the HTTP status is 500", TIME_MS - 1)
    assert [attempt(outbox, 1000) for _ in range(3)] == [[FIRING], [RESOLVED], []]
    assert outbox.status(1000, TIME_MS).error == ""


@pytest.mark.parametrize("lasted_ms", [5000, 600_000])
def test_an_alertmanager_gets_time_to_forward_a_short_or_late_firing(lasted_ms):
    resolved = notification(status="resolved", at_ms=TIME_MS + lasted_ms)
    outbox = outbox_with(FIRING, resolved)
    attempt(outbox, 0)
    assert outbox.take(4, 34_999, lambda _: 35_000) == []
    assert outbox.take(4, 35_000, lambda _: 35_000) == [resolved]


def test_a_resolution_is_also_held_if_the_previous_evaluator_sent_the_firing():
    outbox = outbox_with(RESOLVED)
    assert outbox.take(4, 29_999, lambda _: 35_000) == []
    assert outbox.take(4, 30_000, lambda _: 35_000) == [RESOLVED]


def attempts_of_a_day(outbox, status):
    times_ms = [*range(0, 3_600_000, 1000), *range(3_600_000, AGE_MS_MAX, 60_000)]
    return [sent for now_ms in times_ms for sent in attempt(outbox, now_ms, status)]


@pytest.mark.parametrize(("status", "copies"), [(302, 3), (303, 3), (301, 7), (504, 7)])
def test_a_receiver_that_may_have_acted_gets_few_copies_and_the_resolution(status, copies):
    outbox = outbox_with(FIRING, RESOLVED)
    assert attempts_of_a_day(outbox, status) == [FIRING] * 3 + [RESOLVED] * copies
    assert f"{copies} attempts may have arrived" in outbox.status(0, 0).error


@pytest.mark.parametrize("status", [404, 500, 502, 503])
def test_a_firing_waits_for_a_receiver_that_has_not_acted(status):
    outbox = outbox_with(FIRING, RESOLVED)
    assert RESOLVED not in attempts_of_a_day(outbox, status)
    assert outbox.status(0, 0).dropped == 0


def unconfirmed_three_times():
    outbox = outbox_with(FIRING)
    assert [attempt(outbox, ms, 504) for ms in (0, 5000, 20_000, 60_000)] == [[FIRING]] * 3 + [[]]
    return outbox


def test_a_resolution_does_not_wait_for_the_next_copy_of_its_firing():
    outbox = unconfirmed_three_times()
    (dropped,) = outbox.add(RESOLVED, 60_000)
    assert (dropped.notification, attempt(outbox, 60_000)) == (FIRING, [RESOLVED])


@pytest.mark.parametrize("is_in_flight", [False, True])
def test_a_new_firing_waits_for_no_retry_of_an_unconfirmed_resolution(is_in_flight):
    outbox, again = outbox_with(RESOLVED), notification(id="again")
    assert outbox.take(4, 0) == [RESOLVED]
    ended = outbox.add(again, 1) if is_in_flight else []
    ended += outbox.finish(RESOLVED.id, failure_of(504, "", TIME_MS), 2)
    ended += [] if is_in_flight else outbox.add(again, 2)
    assert [outcome.notification for outcome in ended] == [RESOLVED]
    assert attempt(outbox, 2) == [again]


def test_a_new_firing_lets_each_earlier_message_have_one_unconfirmed_attempt():
    outbox, again = outbox_with(FIRING), notification(id="again")
    assert attempt(outbox, 0, 504) + attempt(outbox, 5000, 504) == [FIRING] * 2
    assert outbox.add(RESOLVED, 5000) == []
    outbox.add(again, 5000)
    assert [attempt(outbox, 5000, 504) for _ in range(2)] == [[RESOLVED], [again]]


def test_an_unconfirmed_firing_is_retried_as_soon_as_the_receiver_works():
    outbox = unconfirmed_three_times()
    outbox.add(OTHER, 60_000)
    assert [attempt(outbox, 60_000) for _ in range(2)] == [[OTHER], [FIRING]]


def test_a_reminder_is_skipped_while_its_alert_has_a_pending_message():
    outbox, reminder = outbox_with(FIRING), notification(id="again", is_reminder=True)
    (skipped,) = outbox.add(reminder, 0)
    assert (skipped.notification, skipped.error, attempt(outbox, 0)) == (reminder, "", [FIRING])
    assert (outbox.add(reminder, 0), attempt(outbox, 0)) == ([], [reminder])


def test_retries_take_turns_and_slow_down():
    outbox = outbox_with(FIRING, OTHER)
    tried = [sent for now_ms in range(0, 120_000, 100) for sent in attempt(outbox, now_ms, 404)]
    assert tried[:8] == [FIRING, OTHER] * 4
    assert len(tried) < 15


@pytest.mark.parametrize(
    ("header", "pause_ms"),
    [
        ("120", 120_000),
        ("2.5", 2500),
        ("Tue, 14 Nov 2023 22:14:20 GMT", 60_000),
        ("9" * 400, RETRY_AFTER_MS_MAX),
        ("-5", 1000),
        ("", 1000),
    ],
)
def test_retry_after_pauses_the_whole_destination(header, pause_ms):
    outbox = outbox_with(FIRING)
    attempt(outbox, 0, 429, header)
    outbox.add(OTHER, 0)
    assert attempt(outbox, pause_ms - 1) == []
    assert attempt(outbox, pause_ms) == [FIRING]


def test_a_rejected_message_is_tried_without_samples_and_then_dropped_and_reported():
    outbox = outbox_with(FIRING, RESOLVED)
    assert [len(attempt(outbox, ms, 413)[0].samples) for ms in (0, 5000, 10_000)] == [1, 1, 0]
    assert attempt(outbox, 10_000) == [RESOLVED]
    assert "dropped: the HTTP status is 413" in outbox.status(10_000, 0).error
    assert outbox.status(10_000 + DROP_REPORT_MS, 0).error == ""


def test_a_rejected_summary_is_tried_without_its_list_of_patterns():
    outbox = outbox_with(notification(kind="new_pattern", patterns=("Disk is full",)))
    assert [len(attempt(outbox, ms, 413)[0].patterns) for ms in (0, 5000, 10_000)] == [1, 1, 0]


def test_a_message_is_dropped_after_a_day_of_failures():
    outbox = outbox_with(FIRING)
    attempt(outbox, AGE_MS_MAX, 503)
    assert outbox.status(AGE_MS_MAX, 0).dropped == 1


def test_a_full_outbox_drops_the_oldest_message_that_is_not_in_flight():
    outbox = outbox_with(*(notification(str(number)) for number in range(PENDING_MAX)))
    outbox.take(1, 0)
    (dropped,) = outbox.add(OTHER, 0)
    assert (dropped.notification.rule, dropped.error) == ("1", "more than 1,000 were pending")


@pytest.mark.parametrize("seed", range(5))
def test_every_notification_has_one_outcome_in_the_order_of_its_alert(seed):
    rng = Random(seed)
    queued = [notification(rng.choice("abcde"), id=str(number)) for number in range(60)]
    outbox, ended = outbox_with(*queued), []
    for now_ms in range(0, 2_000_000, 1000):
        for sent in reversed(outbox.take(4, now_ms)):
            failure = failure_of(rng.choice([200, 200, 400, 429, 503]), "", 0)
            ended += [outcome.notification for outcome in outbox.finish(sent.id, failure, now_ms)]
    assert sorted(ended, key=lambda sent: sent.rule) == sorted(queued, key=lambda sent: sent.rule)
