"""The time for which a resolution is held follows Alertmanager's configuration."""

import json

import pytest

from millstream_server.alerts.delivery.group_timers import HOLD_MS_MAX, timers_of


def status(route):
    return json.dumps({"config": {"original": f"route:\n  receiver: a\n{route}"}}).encode()


@pytest.mark.parametrize(
    ("response", "alone_ms", "joining_ms"),
    [
        (b"<html>Forbidden", 35_000, 305_000),
        (status(""), 35_000, 305_000),
        (status("  group_wait: 0s\n  group_interval: 100ms\n"), 5000, 5100),
        (status("  routes:\n  - receiver: b\n    group_wait: 1s\n"), 35_000, 305_000),
        (status("  group_interval: 1s\n  routes:\n  - group_wait: 1m30s\n"), 95_000, 95_000),
        (status("  group_interval: 1d\n"), 35_000, HOLD_MS_MAX),
    ],
)
def test_a_firing_outlasts_the_longest_timer_of_any_route(response, alone_ms, joining_ms):
    timers = timers_of(response)
    assert timers.hold_ms(joins_group=False) == alone_ms
    assert timers.hold_ms(joins_group=True) == joining_ms
