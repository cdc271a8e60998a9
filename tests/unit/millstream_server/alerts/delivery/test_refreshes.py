"""Refreshes keep an Alertmanager up to date, and never revert a transition."""

from millstream_server.alerts.delivery.refreshes import (
    PERIOD_MS,
    RESOLVED_RETENTION_MS,
    RefreshSchedule,
)
from tests.fakes.notifications import notification

FIRING, RESOLVED = notification(), notification(status="resolved")


def round_of(refreshes, now_ms, *firing, pending=()):
    refreshes.plan(firing, pending, now_ms)
    return refreshes.take(10)


def test_a_firing_alert_is_sent_once_in_each_period_with_its_samples():
    refreshes, current = RefreshSchedule(), notification(samples=())
    refreshes.note(FIRING, 0)
    rounds = [round_of(refreshes, now_ms, current) for now_ms in (0, 1, PERIOD_MS)]
    assert rounds == [[FIRING], [], [FIRING]]


def test_a_resolution_cancels_a_planned_refresh_and_is_repeated_for_a_while():
    refreshes = RefreshSchedule()
    refreshes.plan([FIRING], (), 0)
    refreshes.note(RESOLVED, 0)
    assert refreshes.take(10) == []
    assert round_of(refreshes, PERIOD_MS) == [RESOLVED]
    assert round_of(refreshes, RESOLVED_RETENTION_MS) == []
    assert refreshes.is_unneeded


def test_an_alert_that_fires_again_is_not_resolved_by_a_refresh():
    refreshes = RefreshSchedule()
    refreshes.note(RESOLVED, 0)
    refreshes.note(FIRING, 0)
    assert round_of(refreshes, 0, FIRING) == [FIRING]


def test_a_refresh_does_not_overtake_a_pending_transition():
    assert round_of(RefreshSchedule(), 0, FIRING, pending={FIRING.alert_id}) == []
