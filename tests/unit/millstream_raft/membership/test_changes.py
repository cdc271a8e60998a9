"""The membership that follows from an operator's request."""

import pytest

from millstream_raft.membership import changes
from millstream_raft.membership.members import Membership

THREE = Membership(7, {1: "a:1", 2: "b:1", 3: "c:1"})
LEARNING = changes.with_learner(THREE, 4, "d:1")


def test_a_new_node_is_a_learner_until_it_is_promoted():
    assert Membership(7, THREE.voters, {4: "d:1"}) == LEARNING
    promoted = changes.with_promotion(LEARNING, 4, {1, 2, 4})
    assert promoted == Membership(7, {**THREE.voters, 4: "d:1"})


def test_a_promotion_needs_a_majority_of_the_new_voters():
    with pytest.raises(changes.MajorityAtRisk, match="no response from 2, 3"):
        changes.with_promotion(LEARNING, 4, {1, 4})


def test_a_voter_that_is_down_can_be_removed_but_the_others_cannot():
    assert changes.with_removal(THREE, 3, {1, 2}).voters.keys() == {1, 2}
    with pytest.raises(changes.MajorityAtRisk, match="would be 1, 3, and there is no response"):
        changes.with_removal(THREE, 2, {1, 2})


def test_a_learner_can_be_removed_and_does_not_count_for_the_majority():
    assert changes.with_removal(LEARNING, 4, {1, 2}) == THREE
    with pytest.raises(changes.MajorityAtRisk):
        changes.with_removal(LEARNING, 2, {1, 2, 4})


def test_the_last_voter_stays():
    with pytest.raises(changes.MajorityAtRisk, match="the only voter"):
        changes.with_removal(Membership(0, {1: "a:1"}, {2: "b:1"}), 1, {1, 2})


def test_a_move_keeps_the_kind_of_the_member():
    assert changes.with_address(LEARNING, 2, "x:1").voters[2] == "x:1"
    assert changes.with_address(LEARNING, 4, "x:1") == Membership(7, THREE.voters, {4: "x:1"})


@pytest.mark.parametrize("change", [changes.with_learner, changes.with_address])
def test_two_members_cannot_share_an_address(change):
    with pytest.raises(changes.ChangeRefused, match="b:1 is the address of node 2"):
        change(LEARNING if change is changes.with_address else THREE, 4, "b:1")


def test_the_number_of_members_is_limited():
    full = Membership(7, {one: f"h{one}:1" for one in range(1, changes.MEMBERS_MAX + 1)})
    with pytest.raises(changes.ChangeRefused, match="the limit"):
        changes.with_learner(full, 99, "x:1")
