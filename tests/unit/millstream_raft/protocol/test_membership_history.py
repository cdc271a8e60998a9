"""Which membership a node derives from its journal, its snapshot and its identity."""

import pytest

from millstream_raft.membership.members import (
    KIND_MEMBERSHIP,
    Membership,
    initial_membership,
    membership_command,
)
from millstream_raft.protocol.membership_history import MembershipHistory
from millstream_raft.raft_messages import FIRST_ENTRY, LogEntry

INITIAL = initial_membership((1, 2, 3))
THIRD = Membership(3, {1: "a:1", 2: "b:1"})
FIFTH = Membership(5, {1: "a:1", 2: "b:1"}, {4: "d:1"})


def log(first: int, last: int, *memberships: Membership, term: int = 1) -> list[LogEntry]:
    commands = {one.index: membership_command(one) for one in memberships}
    return [LogEntry(commands.get(at, b"\1"), at, term) for at in range(first, last + 1)]


def following(entries, in_snapshot=None, formatted_with=INITIAL) -> MembershipHistory:
    history = MembershipHistory(formatted_with)
    history.follow(entries, in_snapshot)
    return history


def test_log_without_a_change_has_the_initial_voters():
    history = following([FIRST_ENTRY])
    assert history.latest == history.at(1) == INITIAL
    assert history.logged_at(1) is None


def test_appended_membership_takes_effect_at_once():
    entries = log(1, 2)
    history = following(entries)
    entries += log(3, 3, THIRD)
    history.follow(entries, None)
    assert history.latest == THIRD


def test_each_index_has_the_membership_at_or_before_it():
    history = following(log(1, 6, THIRD, FIFTH))
    assert [history.at(index) for index in range(2, 7)] == [INITIAL, THIRD, THIRD, FIFTH, FIFTH]
    assert [history.logged_at(index) for index in (2, 4, 5)] == [None, THIRD, FIFTH]


@pytest.mark.parametrize("last", [4, 5, 6, 9])
def test_overwritten_membership_loses_its_effect_whatever_the_new_length_of_the_log(last):
    entries = log(1, 6, THIRD, FIFTH)
    history = following(entries)
    entries[3:] = log(4, last, term=2)
    history.follow(entries, None)
    assert history.latest == THIRD


def test_membership_is_replaced_by_another_at_the_same_index():
    entries, other = log(1, 3, THIRD), Membership(3, {2: "b:1", 3: "c:1"})
    history = following(entries)
    entries[2:] = log(3, 3, other, term=2)
    history.follow(entries, None)
    assert history.latest == other


def test_membership_survives_a_snapshot_and_the_trimming_of_the_journal():
    entries = log(1, 8, THIRD, FIFTH)
    history = following(entries)
    for trimmed in (0, 6):
        history.follow(entries[trimmed:], FIFTH)
        assert history.latest == history.logged_at(8) == FIFTH


def test_journal_after_a_snapshot_can_have_a_newer_membership():
    history = following(log(3, 6, THIRD, FIFTH), THIRD)
    assert (history.at(4), history.latest) == (THIRD, FIFTH)


def test_received_snapshot_replaces_an_uncommitted_membership():
    history = following(log(1, 5, FIFTH))
    history.follow(log(9, 10, term=2), None)
    assert history.latest == INITIAL


def test_joining_node_ignores_the_memberships_from_before_its_formatting():
    entries = log(1, 4, THIRD)
    history = following(entries, formatted_with=FIFTH)
    assert history.latest == history.at(4) == FIFTH
    assert history.logged_at(4) == THIRD, "a snapshot must match the log"
    newer = Membership(6, FIFTH.members)
    history.follow(entries + log(5, 6, FIFTH, newer), None)
    assert history.latest == newer


def test_invalid_membership_is_an_error():
    with pytest.raises(ValueError, match="not a membership"):
        following([FIRST_ENTRY, LogEntry(bytes([KIND_MEMBERSHIP, 0xFF]), 2, 1)])
