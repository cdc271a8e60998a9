"""The order, retries and limits of a destination's notifications."""

from random import Random

import pytest

from millstream_server.alerts.delivery.failures import RETRY_AFTER_MS_MAX, failure_of
from millstream_server.alerts.delivery.outbox import (
    AGE_MS_MAX,
    DROP_REPORT_MS,
    HOLD_MS_MAX,
    PENDING_MAX,
    NotificationOutbox,
)
from millstream_server.runtime.system.backoff import Backoff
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


@pytest.mark.parametrize(("lasted_ms", "held_ms"), [(5000, 5000), (600_000, HOLD_MS_MAX)])
def test_an_alertmanager_gets_time_to_forward_a_late_firing(lasted_ms, held_ms):
    resolved = notification(status="resolved", at_ms=TIME_MS + lasted_ms)
    outbox = outbox_with(FIRING, resolved)
    attempt(outbox, 0)
    assert outbox.take(4, held_ms - 1, holds=True) == []
    assert outbox.take(4, held_ms, holds=True) == [resolved]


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
