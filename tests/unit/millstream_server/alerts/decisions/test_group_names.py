"""Groups that have the same label, such as a number and a text, have distinct alerts."""

import pytest

from millstream_server.alerts.decisions.state import Alert
from millstream_server.alerts.decisions.wording import query_of
from millstream_server.search.terms.values import EMPTY_TEXT, abbreviated, digest, exact
from tests.fakes.alert_world import World


def log_under(world, second, label, stored_as, **options):
    known = list(world.lines)
    world.lines = []
    world.log(second, label, **options)
    world.lines = known + [(*line[:2], (digest(stored_as),), line[3]) for line in world.lines]


@pytest.mark.parametrize(
    ("number_s", "text_s", "names"),
    [(1, 1, ["2.1", "2.10"]), (6, 1, ["2.1", "2.10"]), (1, 6, ["2.10", abbreviated("2.10")])],
)
def test_a_number_and_a_text_with_one_spelling_have_distinct_alerts(number_s, text_s, names):
    world = World(group_by=("version",))
    log_under(world, number_s, "2.10", "2.1")
    log_under(world, text_s, "2.10", "2.10")
    assert sorted(label for _, label, _ in world.run(10)) == names


def test_the_query_of_a_text_excludes_the_group_of_a_number():
    world = World(group_by=("version",))
    log_under(world, 1, "2.1", "2.1")
    log_under(world, 1, "2.10", "2.10")
    world.run(5)
    alert = world.machine.state.alerts[digest("2.10"),]
    assert f'version==="{abbreviated("2.10")}"' in query_of(world.rule, alert)


def test_a_backlog_of_a_number_does_not_take_the_label_of_a_firing_text():
    world = World(group_by=("version",))
    log_under(world, 1, "2.10", "2.10")
    world.run(5)
    late = Alert(since_ms=0, labels=("2.10",), value=1)
    world.machine.fire_late({(digest("2.1"),): late}, {}, world.machine.state.evaluated_ms)
    assert late.labels == ("2.1",)


@pytest.mark.parametrize(("label", "usual"), [("Ann", "ann"), ("7.0", "7")])
def test_an_exact_group_and_one_with_all_spellings_have_distinct_alerts(label, usual):
    world = World(group_by=("user",))
    log_under(world, 1, label, usual)
    log_under(world, 1, label, exact(label))
    assert {name for _, name, _ in world.run(10)} == {label, usual}
    alert = world.machine.state.alerts[digest(exact(label)),]
    assert f'user==="{abbreviated(exact(label))}"' in query_of(world.rule, alert)


@pytest.mark.parametrize(("text_s", "missing_s"), [(1, 1), (1, 6), (6, 1)])
def test_an_empty_text_and_a_missing_value_have_distinct_alerts(text_s, missing_s):
    world = World(group_by=("user",))
    log_under(world, text_s, "", EMPTY_TEXT)
    log_under(world, missing_s, "", "")
    world.run(10)
    alerts = world.machine.state.alerts.values()
    assert len({alert.labels for alert in alerts}) == 2
    assert len({query_of(world.rule, alert) for alert in alerts}) == 2
