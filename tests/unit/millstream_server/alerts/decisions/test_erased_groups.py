"""An erasure removes exactly those groups of a rule whose values match its query."""

import pytest

from millstream.v1.alert_service_pb2 import AlertRule
from millstream_protocol.v1.metadata_command_pb2 import AlertRuleRecord
from millstream_server.alerts.decisions.erased_groups import MatchingGroups, UnknownGroups
from millstream_server.alerts.decisions.machine import initial_state
from millstream_server.alerts.decisions.rule import rule_of
from millstream_server.alerts.decisions.state import Alert
from millstream_server.alerts.decisions.wording import overflow_message
from millstream_server.alerts.storage.records import encode


def state_with(*users):
    stored = AlertRule(
        name="r", topics=["logs"], group_by=["host", "user"], kind="ALERT_KIND_SILENCE"
    )
    state = initial_state(rule_of(AlertRuleRecord(rule=stored)))
    state.held = [Alert(since_ms=1, labels=("web", user)) for user in users]
    state.alerts = {alert.labels: alert for alert in state.held}
    state.expected = {key: key for key in state.alerts}
    message = overflow_message(state.rule, state.held)
    state.overflow = Alert(role="overflow", since_ms=1, message=message)
    return state


@pytest.mark.parametrize(
    "query", ["MALLORY", "user=mallory", "user~^mal", "mallory OR eve", "host=web user=mallory"]
)
def test_a_matching_group_leaves_every_part_of_the_state(query):
    state = state_with("ann", "mallory")
    assert MatchingGroups(query, lambda _: True).remove_from(state)
    assert b"mallory" not in encode(state)
    assert list(state.alerts) == list(state.expected) == [("web", "ann")]


@pytest.mark.parametrize(
    ("query", "reads_erased"), [("NOT eve", True), ("host=web eve", True), ("ann", False)]
)
def test_negations_partial_matches_and_other_topics_remove_no_group(query, reads_erased):
    state = state_with("ann")
    assert not MatchingGroups(query, lambda _: reads_erased).remove_from(state)
    assert state == state_with("ann")


def test_a_matching_group_is_no_longer_pending():
    state = state_with("ann", "mallory")
    state.pending = state.alerts
    state.alerts = {}
    state.expected = None
    assert MatchingGroups("mallory", lambda _: True).remove_from(state)
    assert list(state.pending) == [("web", "ann")]


def test_the_kept_groups_take_the_place_of_a_lost_query():
    matching = MatchingGroups("mallory", lambda _: True)
    matching.remove_from(state_with("ann", "mallory"))
    state = state_with("ann", "mallory", "mallory-found-later")
    assert UnknownGroups(matching.kept, lambda _: True).remove_from(state)
    assert b"mallory" not in encode(state)
    assert list(state.alerts) == list(state.expected) == [("web", "ann")]


@pytest.mark.parametrize("reads_erased", [False, True])
def test_a_lost_query_that_matched_no_group_removes_none(reads_erased):
    matching = MatchingGroups("mallory", lambda _: reads_erased)
    state = state_with("ann")
    matching.remove_from(state)
    assert not UnknownGroups(matching.kept, lambda _: reads_erased).remove_from(state)
    assert state == state_with("ann")


def test_the_kept_groups_do_not_depend_on_the_erased_value():
    def kept_without(user):
        groups = MatchingGroups(user, lambda _: True)
        groups.remove_from(state_with("ann", user))
        return groups.kept

    assert kept_without("mallory") == kept_without("eve")
