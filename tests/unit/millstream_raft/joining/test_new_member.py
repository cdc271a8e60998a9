"""When ``format --join`` may create a folder, and in which state the node starts."""

import pytest
from msgspec.structs import replace

from millstream_raft.joining.disk_recovery import NotRecoverable, RecoveryPoint, VoterReport
from millstream_raft.joining.new_member import CannotJoin, joining_point
from millstream_raft.membership.members import Membership, initial_membership

MEMBERS = Membership(10, {1: "a:1", 2: "b:1", 3: "c:1"}, {4: "d:1"})
REPORT = VoterReport(
    "cluster", 1, 7, 20, 21, frozenset(), membership=MEMBERS, initial_voter_ids=frozenset({1})
)


def test_node_starts_in_the_term_of_the_leader_and_waits_for_its_commit_index():
    assert joining_point(5, {1: REPORT, 2: replace(REPORT, commit_index=15)}) == RecoveryPoint(
        1, 7, 20, membership=MEMBERS, initial_voter_ids=frozenset({1})
    )


def test_only_voter_confirms_itself_and_the_initial_membership_is_not_stored():
    point = joining_point(5, {1: replace(REPORT, membership=initial_membership([1]))})
    assert (point.leader_id, point.membership) == (1, None)


def test_leader_of_the_newest_term_decides():
    deposed = replace(REPORT, leader_id=3, term=6)
    assert joining_point(5, {1: REPORT, 2: REPORT, 3: deposed}).leader_id == 1


@pytest.mark.parametrize(
    ("reports", "reason"),
    [
        ({2: REPORT, 3: REPORT}, "no leader"),
        ({1: REPORT}, "no majority"),
        ({1: REPORT, 4: REPORT}, "no majority"),
        ({1: REPORT, 2: replace(REPORT, leader_id=3, term=8)}, "no majority"),
        ({1: replace(REPORT, commit_index=9), 2: REPORT}, "changing"),
    ],
)
def test_node_must_retry(reports, reason):
    with pytest.raises(NotRecoverable, match=reason):
        joining_point(5, reports)


@pytest.mark.parametrize("node_id", [3, 4])
def test_id_of_a_voter_or_learner_cannot_join(node_id):
    with pytest.raises(CannotJoin, match="already a member"):
        joining_point(node_id, {1: REPORT, 2: REPORT})


def test_older_release_cannot_be_joined():
    with pytest.raises(CannotJoin, match="upgrade the cluster"):
        joining_point(5, {1: replace(REPORT, membership=None)})
