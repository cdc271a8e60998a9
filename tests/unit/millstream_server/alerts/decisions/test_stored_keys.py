"""A rule finds its stored groups again after an upgrade."""

import pytest

from millstream_server.alerts.decisions.machine import initial_state
from millstream_server.logs.fields.numbers import marked
from millstream_server.search.standing.reading.reader import _identified
from millstream_server.search.terms.values import digest
from tests.fakes.alert_world import World


@pytest.mark.parametrize("stored_as", ["2.1", "2.10"], ids=["by 0.5.0", "by a later version"])
def test_an_expected_version_keeps_the_key_under_which_it_was_stored(stored_as):
    state = initial_state(World("silence", group_by=("version",)).rule)
    state.expected = {(digest(stored_as),): ("2.10",)}
    query = state.with_stored_keys(state.rule.standing_query(1000))
    labels, key = _identified(("2.10",), query.by_signature, query.merges_notations)
    assert {key: labels} == state.expected


def test_the_group_of_a_number_keeps_its_name_and_key_without_merging_versions():
    state = initial_state(World("silence", group_by=("ratio",)).rule)
    query = state.with_stored_keys(state.rule.standing_query(1000))
    labels, key = _identified((marked("2.10"),), query.by_signature, query.merges_notations)
    state.expected = {key: labels}
    assert state.expected == {(digest("2.1"),): ("2.10",)}
    assert not state.with_stored_keys(query).merges_notations


def test_the_lines_of_a_resolved_merged_group_do_not_fire_under_their_new_key():
    world = World(group_by=("version",))
    query = world.rule.standing_query(1000)
    world.log(1, "2.10")
    separate = world.lines
    world.lines = [(*line[:2], (digest("2.1"),), line[3]) for line in separate]
    assert world.run(5) == [("firing", "2.10", 5)]
    assert world.machine.state.with_stored_keys(query).merges_notations
    assert world.run(35) == [("resolved", "2.10", 35)]
    assert not world.machine.state.with_stored_keys(query).merges_notations
    world.lines = separate
    assert world.run(100) == []
