"""The groups that 0.5.0 and 0.6.0 have stored continue under their current keys."""

import pytest
from msgspec import msgpack

from millstream_server.alerts.storage import records
from millstream_server.logs.patterns.novelty import pattern_id
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.search.standing.windows.model import WindowGap
from millstream_server.search.terms.values import EMPTY_TEXT, abbreviated, digest, exact
from tests.fakes.alert_world import World

FORMER = "KeyError @ post (views.py)"
ORDERS = "KeyError @ post (orders/views.py)"
USERS = "KeyError @ post (users/views.py)"


def id_of(text):
    return pattern_id(Signature("ERROR", text))


def upgrade(world):
    """Give the lines so far the pattern ``ORDERS``, as the leaders would."""
    key = (id_of(ORDERS),)
    world.lines = [(*line[:2], key, ("ERROR", ORDERS)) for line in world.lines]
    world.traces.lines = [
        (*times, (*own[:-1], *key), (*labels[:-1], ORDERS))
        for *times, own, labels in world.traces.lines
    ]
    world.fail_over()


@pytest.mark.parametrize("keep_firing_ms", [0, 60_000])
@pytest.mark.parametrize("upgrade_s", [20, 40, 100])
def test_a_firing_alert_continues_under_its_name(upgrade_s, keep_firing_ms):
    world = World("new_pattern", baseline_ms=3_600_000, keep_firing_ms=keep_firing_ms)
    for time_s in range(1, 200, 10):
        world.log(time_s, FORMER)
    assert world.run(upgrade_s) == [("firing", id_of(FORMER), 5)]
    upgrade(world)
    assert world.run(200) == []
    world.fail_over(compacts=True)
    assert world.run(210) == []
    assert [alert.exception for alert in world.machine.state.alerts.values()] == [FORMER]
    assert [sent[:2] for sent in world.run(400)] == [("resolved", id_of(FORMER))]
    world.log(401, USERS)
    assert world.run(410) == [("firing", id_of(USERS), 405)]


@pytest.mark.parametrize("upgrade_s", range(5, 80, 5))
def test_a_waiting_firing_or_resolved_error_notifies_once(upgrade_s):
    world = World("new_pattern", baseline_ms=3_600_000)
    world.log(1, FORMER, trace_id="a" * 32)
    world.run(upgrade_s)
    upgrade(world)
    world.run(200)
    firing, resolved = world.sent
    assert (firing.status, resolved.status) == ("firing", "resolved")
    assert firing.subject == resolved.subject


def test_a_known_error_stays_known_while_the_baseline_cannot_be_read_again():
    world = World("new_pattern", baseline_ms=3_600_000)
    world.log(-600, ORDERS)
    world.run(100)
    world.lines = []
    world.machine.note_reload()
    world.gaps = (WindowGap("unavailable", "a partition has no leader"),)
    world.log(101, ORDERS)
    assert world.run(115) == []


def test_a_pattern_without_a_folder_keeps_its_alert_after_a_failover():
    world = World("new_pattern", baseline_ms=3_600_000)
    world.log(-600, ORDERS)
    for time_s in range(1, 100, 10):
        world.log(time_s, FORMER)
    world.run(20)
    world.fail_over()
    world.run(50)
    assert list(world.machine.state.alerts) == [(id_of(FORMER),)]


LONG = "Ann" * 100
#: The label that was stored, its former key, and the label and the key of its lines now.
GROUPS = {
    "version of 0.5.0": ("2.10", digest("2.1"), "2.10", digest("2.10")),
    "number": ("2.10", digest("2.1"), "2.10", digest("2.1")),
    "text of a number": ("7.0", digest("7"), "7.0", digest(exact("7.0"))),
    "value of an event": ("Ann", digest("ann"), "Ann", digest(exact("Ann"))),
    "value of a log line": ("Ann", digest("ann"), "ANN", digest("ann")),
    "long value": (abbreviated(LONG), digest(LONG), abbreviated(exact(LONG)), digest(exact(LONG))),
    "empty text of an event": ("", digest(""), "", digest(EMPTY_TEXT)),
    "null of an event": ("null", digest("null"), "", digest("")),
}
each_group = pytest.mark.parametrize("group", GROUPS.values(), ids=GROUPS)


def log_each(world, times_s, label, part):
    """The second field is ``Web`` in a log line, whose key has not changed."""
    for time_s in times_s:
        world.log(time_s, label, "Web")
        world.lines[-1] = (*world.lines[-1][:2], (part, digest("web")), (label, "Web"))


def stored_rule(world):
    value = dict(world.stored)[b"rule/1"]
    return msgpack.decode(value[1:])


def store_as_released(world):
    """Store the state without the members of later versions, and load it."""
    state = world.machine.state
    state.separated_ms = state.exact_since_ms = None
    world.stored.append((b"rule/1", records.encode(state)))
    world.fail_over()


def load_as_released(world, label, part):
    """Also count the lines again, under their current key."""
    store_as_released(world)
    world.lines = [(*line[:2], (part, digest("web")), (label, "Web")) for line in world.lines]


def statuses(sent):
    return [status for status, _, _ in sent]


@each_group
@pytest.mark.parametrize("delays", [{}, {"for_ms": 20_000}, {"keep_firing_ms": 20_000}], ids=str)
@pytest.mark.parametrize("upgrade_s", [10, 50])
def test_a_threshold_fires_and_resolves_once_across_the_upgrade(group, delays, upgrade_s):
    def notifications(*, is_upgraded):
        world = World(group_by=("user", "service"), **delays)
        log_each(world, range(1, 100, 10), *group[:2])
        world.run(upgrade_s)
        if is_upgraded:
            load_as_released(world, *group[2:])
        world.run(300)
        return [sent[:3] for sent in world.sent]

    sent = notifications(is_upgraded=True)
    assert statuses(sent) == ["firing", "resolved"]
    assert sent == notifications(is_upgraded=False)


@each_group
def test_a_silent_group_keeps_firing_until_it_logs_again(group):
    world = World("silence", group_by=("user", "service"))
    log_each(world, [1], *group[:2])
    [(_, name, _)] = world.run(200)
    load_as_released(world, *group[2:])
    assert world.run(300) == []
    world.fail_over(compacts=True)
    assert world.run(400) == []
    assert stored_rule(world)["exact_since_ms"] < 0
    log_each(world, range(401, 700, 10), *group[2:])
    assert world.run(700) == [("resolved", name, 405)]
    assert list(world.machine.state.expected) == [(group[3], digest("web"))]
    assert stored_rule(world)["exact_since_ms"] == 0


@each_group
def test_an_expected_group_does_not_seem_silent_after_the_upgrade(group):
    world = World("silence", group_by=("user", "service"), window_ms=600_000)
    log_each(world, [1, 550], *group[:2])
    world.run(500)
    load_as_released(world, *group[2:])
    assert world.run(1100) == []
    assert statuses(world.run(1400)) == ["firing"]


@pytest.mark.parametrize("name", ["version of 0.5.0", "text of a number", "value of an event"])
def test_the_lines_of_a_resolved_merged_group_do_not_fire_under_their_new_key(name):
    world = World(group_by=("user", "service"))
    log_each(world, [1], *GROUPS[name][:2])
    assert statuses(world.run(35)) == ["firing", "resolved"]
    load_as_released(world, *GROUPS[name][2:])
    world.log(1, "other", "Web", late_s=37)
    assert [subject for status, subject, _ in world.run(100) if status == "firing"] == ["other/Web"]


def test_a_forgotten_merged_group_is_not_expected_again_for_its_old_lines():
    world = World("silence", group_by=("user", "service"))
    log_each(world, [1], "Ann", digest("ann"))
    world.run(10)
    assert world.machine.forget_groups({"user": "Ann"}, world.now_ms) == 1
    load_as_released(world, "Ann", digest(exact("Ann")))
    assert world.run(300) == []


@pytest.mark.parametrize(
    ("silent", "other"),
    [(abbreviated(f"{LONG}1{LONG}"), abbreviated(f"{LONG}2{LONG}")), ("null", "")],
    ids=["long values with the same ends", "null and a missing field"],
)
def test_a_silent_group_does_not_take_the_key_of_a_similar_group(silent, other):
    world = World("silence", group_by=("user", "service"))
    log_each(world, [1], silent, digest(silent))
    log_each(world, range(1, 400, 10), other, digest(other))
    assert statuses(world.run(200)) == ["firing"]
    store_as_released(world)
    assert world.run(400) == []
    assert len(world.machine.state.expected) == 2


def test_a_merged_group_whose_lines_arrive_only_in_backlogs_is_not_silent():
    world = World("silence", group_by=("user", "service"))
    log_each(world, [1], "Ann", digest("ann"))
    assert statuses(world.run(200)) == ["firing"]
    load_as_released(world, "Ann", digest(exact("Ann")))
    world.run(210)
    world.machine.note_late_lines({(digest(exact("Ann")), digest("web"))}, world.now_ms)
    assert statuses(world.run(220)) == ["resolved"]


def test_a_partly_converted_rule_stores_the_members_without_which_0_7_0_would_merge_its_groups():
    world = World("silence", group_by=("user", "service"))
    log_each(world, [1], "Bob", digest("bob"))
    log_each(world, range(1, 300, 10), "Ann", digest("ann"))
    world.run(200)
    world.lines = [line for line in world.lines if line[3][0] == "Ann"]
    load_as_released(world, "Ann", digest(exact("Ann")))
    assert world.run(300) == []
    assert stored_rule(world).keys() >= {"separated_ms", "exact_since_ms"}


def test_a_silent_group_is_not_resolved_by_the_lines_of_another_spelling():
    world = World("silence", group_by=("user", "service"))
    log_each(world, [1], "Ann", digest("ann"))
    world.run(200)
    load_as_released(world, "Ann", digest(exact("Ann")))
    log_each(world, range(201, 300, 10), "ANN", digest(exact("ANN")))
    assert world.run(300) == []


def test_a_converted_rule_does_not_take_an_event_for_a_silent_log_line():
    world = World("silence", group_by=("user", "service"))
    log_each(world, [1], "Ann", digest("ann"))
    world.run(200)
    world.fail_over()
    log_each(world, range(201, 300, 10), "Ann", digest(exact("Ann")))
    assert world.run(300) == []


def test_a_new_rule_stores_the_members_without_which_0_7_0_would_merge_its_groups():
    world = World(group_by=("user",))
    world.run(5)
    assert stored_rule(world).items() >= {"separated_ms": 0, "exact_since_ms": 0}.items()
