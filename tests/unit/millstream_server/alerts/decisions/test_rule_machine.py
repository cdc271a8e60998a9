"""Mutes, edits, failures and the limit on notifications."""

from collections import Counter

import pytest

from millstream_server.alerts.decisions.announcer import ANNOUNCED_MAX
from millstream_server.alerts.storage.history_lines import event_in
from millstream_server.search.standing.windows.model import WindowGap
from tests.fakes.alert_world import World


@pytest.fixture
def firing():
    world = World(window_ms=100_000)
    world.log(1, count=5)
    assert world.run(10) == [("firing", "group", 5)]
    return world


def test_a_rule_that_is_loading_computes_only_the_window_that_it_waits_for(monkeypatch):
    world = World()
    ends_ms = set()
    window = world.window
    monkeypatch.setattr(world, "window", lambda end_ms: ends_ms.add(end_ms) or window(end_ms))
    world.gaps = (WindowGap("loading", "the lines are being read"),)
    world.log(1, count=5)
    assert (world.run(10), len(ends_ms)) == ([], 1)
    world.gaps = ()
    assert world.run(15) == [("firing", "group", 5)]


def test_only_an_alert_that_outlasts_its_mute_notifies():
    world = World(group_by=("service",))
    world.mute(60)
    world.log(1, "mail")
    world.log(41, "shop")
    assert world.run(100) == [("firing", "shop", 60), ("resolved", "shop", 75)]
    assert [event_in(line).muted for line in world.history] == [True] * 3 + [False] * 2


def test_a_mute_does_not_withhold_the_resolution_of_a_notified_alert(firing):
    firing.mute(500)
    assert firing.run(200) == [("resolved", "group", 105)]


def test_a_deletion_during_a_failover_resolves_and_leaves_no_state(firing):
    firing.rule = None
    firing.fail_over()
    assert firing.run(20) == [("resolved", "group", 15)]
    firing.fail_over(compacts=True)
    assert [key for key, _ in firing.stored] == [b"checkpoint"]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"description": "text"}, []),
        ({"owner": "User:admin"}, []),
        ({"owner": "User:restricted"}, ["resolved hook", "firing hook"]),
        ({"above": 4}, []),
        ({"above": 5}, ["resolved hook"]),
        ({"query": "x"}, ["resolved hook", "firing hook"]),
        ({"labels": {"team": "a"}}, ["resolved hook", "firing hook"]),
        ({"destinations": ("hook", "chat")}, ["firing chat"]),
        ({"destinations": ("chat",)}, ["resolved hook", "firing chat"]),
    ],
)
def test_an_edit_notifies_only_the_destinations_that_it_concerns(firing, change, expected):
    firing.edit(**change)
    firing.run(50)
    assert [f"{sent.status} {sent.destination}" for sent in firing.sent[1:]] == expected
    assert len({sent.id for sent in firing.sent}) == len(firing.sent)


def test_a_forbidden_topic_fails_the_rule_and_resolves_nothing(firing):
    firing.readable.remove("logs.b")
    firing.fail_over()
    assert (firing.run(500), firing.state()) == ([("firing", "failure", 15)], "FAILING")
    firing.readable.add("logs.b")
    assert firing.run(510) == [("resolved", "group", 505), ("resolved", "failure", 505)]


def test_a_deleted_topic_of_a_pattern_notifies_nobody():
    world = World()
    world.run(10)
    world.readable = world.existing = {"logs.a"}
    assert (world.run(20), world.state()) == ([], "OK")


def test_a_doubtful_rule_is_not_ok_before_its_first_match():
    world = World(above=5)
    world.log(11)
    world.run(10)
    assert world.state(is_doubtful=True) == "UNKNOWN"
    world.run(100)
    assert world.state(is_doubtful=True) == "OK"


def test_thousands_of_groups_share_a_notification_and_are_all_in_the_history():
    world = World(group_by=("user",), window_ms=5000)
    for user in range(2000):
        world.log(1, f"u{user}")
    world.log(1, "worst", count=2)
    sent = world.run(15)
    assert Counter(status for status, *_ in sent) == dict.fromkeys(
        ("firing", "resolved"), ANNOUNCED_MAX + 1
    )
    assert sent[0] == ("firing", "worst", 5)
    assert len(world.history) == 2 * 2002
    assert event_in(world.history[2001]).message.startswith("Also firing for 1,981 more groups")


def test_groups_that_exceed_the_state_fail_the_rule():
    world = World(group_by=("user",))
    for user in range(1500):
        world.log(1, f"{user:01000}")
    assert ("firing", "failure", 5) in world.run(5)


def overflowing(window_ms):
    world = World(group_by=("path",), window_ms=window_ms)
    for path in range(ANNOUNCED_MAX + 5):
        world.log(1, f"/{path}")
    assert world.run(10)[-1] == ("firing", "overflow", 5)
    return world


def test_new_groups_beyond_the_limit_notify_once_a_minute():
    world = overflowing(280_000)
    world.log(12, "/pay", count=200)
    world.log(22, "/cart")
    world.log(70, "/login")
    assert world.run(70) == [("firing", "/pay", 65), ("firing", "overflow", 65)]
    assert "6 more groups, such as /cart" in event_in(world.history[-1]).message
    world.fail_over()
    assert world.run(280) == [("firing", "/login", 125)]
    world.run(400)
    assert set({sent.subject: sent.status for sent in world.sent}.values()) == {"resolved"}
    assert len({sent.id for sent in world.sent}) == len(world.sent)


def test_a_group_beyond_the_limit_notifies_even_if_it_resolves_before_the_next_summary():
    world = overflowing(20_000)
    world.log(12, "/pay", count=200)
    world.run(60)
    world.fail_over()
    assert world.run(400) == [
        ("firing", "/pay", 65),
        ("resolved", "/pay", 65),
        ("resolved", "overflow", 65),
    ]
