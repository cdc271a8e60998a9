"""Scripted sequences in which a membership change goes wrong without one particular safeguard."""

from collections.abc import Collection
from functools import partial

import pytest

from millstream_raft.consensus import NotProposed
from millstream_raft.joining.disk_recovery import NotRecoverable
from millstream_raft.joining.new_member import joining_point
from millstream_raft.membership.members import Membership
from millstream_raft.rules import RaftRule
from millstream_raft.storage.directory import format_non_voting
from tests.fakes.crash_files import CrashFiles
from tests.fakes.raft_cluster import SCENARIO_RULES, Cluster, LayeredNode
from tests.fakes.raft_membership import add, member_node, promote, remove, report_from
from tests.fakes.raft_membership_bugs import removal_before_commit

A, B, C, D = 1, 2, 3, 4


def led_by_a(voters: Collection[int], without: RaftRule | None = None) -> Cluster:
    """Return four nodes, of which these vote."""
    cluster = Cluster(partial(member_node, voters=voters, rules=SCENARIO_RULES - {without}), 4)
    cluster[A].campaign()
    cluster.step()
    return cluster


def connect_only(cluster: Cluster, *groups: Collection[int]) -> None:
    """Drop all messages in flight, and let only the nodes within each group reach each other."""
    for node in cluster.ids:
        cluster.network.isolate(node, cluster.ids)
    cluster.network.cut -= {(one, other) for group in groups for one in group for other in group}


def elect(cluster: Cluster, node: int) -> None:
    """Run an election, but deliver none of the messages that its winner sends as the leader."""
    for _ in range(3):  # The candidate may first have to learn the current term.
        if not cluster[node].leads:
            cluster[node].campaign()
            for other in cluster.ids:
                cluster.network.deliver(node, other)
            for other in cluster.ids:
                cluster.network.deliver(other, node)


def elects_a_leader(cluster: Cluster, nodes: Collection[int]) -> bool:
    connect_only(cluster, nodes)
    for node in nodes:
        cluster.step()
        elect(cluster, node)
    cluster.step()
    return any(cluster[node].is_current for node in nodes)


def lost_by_changes_in_two_terms(without: RaftRule | None) -> list[str]:
    """The flaw of single-server changes (Ongaro, raft-dev, 2015). Two leaders each remove one of
    four voters, so {A, C} and {B, D} are both majorities."""
    cluster = led_by_a((A, B, C, D), without)
    connect_only(cluster, (B, C, D))
    assert remove(cluster[A], D)
    elect(cluster, B)
    assert cluster[B].leads
    connect_only(cluster, (B, D))
    remove(cluster[B], A)
    cluster[B].put("value")
    cluster.step()
    assert elects_a_leader(cluster, (A, C))
    return cluster.lost_on(A)


def test_change_before_the_first_commit_of_a_term_loses_a_committed_entry():
    assert lost_by_changes_in_two_terms(RaftRule.OWN_TERM_BEFORE_CHANGE) == ["value"]
    assert lost_by_changes_in_two_terms(None) == []


def lost_by_overlapping_changes(without: RaftRule | None) -> list[str]:
    """An isolated leader removes both other voters, and commits alone."""
    cluster = led_by_a((A, B, C), without)
    connect_only(cluster)
    assert remove(cluster[A], B)
    remove(cluster[A], C)
    cluster[A].put("value")
    cluster.step()
    assert elects_a_leader(cluster, (B, C))
    return cluster.lost_on(B)


def test_overlapping_changes_lose_a_committed_entry():
    assert lost_by_overlapping_changes(RaftRule.ONE_CHANGE_AT_A_TIME) == ["value"]
    assert lost_by_overlapping_changes(None) == []


def survives_an_unfinished_promotion(without: RaftRule | None) -> bool:
    """Only A has the promotion of D, so A needs D's vote, and C needs A's. The next leader reaches
    only D before it fails."""
    cluster = led_by_a((A, B, C), without)
    assert add(cluster[A], D)
    cluster.step()
    connect_only(cluster, (B, C))
    assert promote(cluster[A], D)
    elect(cluster, B)
    assert cluster[B].leads
    connect_only(cluster, (B, D))
    cluster.step()
    return elects_a_leader(cluster, (A, C, D))


def test_learner_with_the_newest_log_would_block_every_election():
    assert not survives_an_unfinished_promotion(RaftRule.OWN_TERM_BEFORE_LEARNERS)
    assert survives_an_unfinished_promotion(None)


def survives_an_unfinished_removal() -> bool:
    """The leader reaches only the node that it removes before it fails."""
    cluster = led_by_a((A, B, C, D))
    connect_only(cluster, (A, D))
    assert remove(cluster[A], D)
    cluster.step()
    return elects_a_leader(cluster, (B, C, D))


def test_removed_node_with_an_uncommitted_removal_would_block_every_election():
    with removal_before_commit():
        assert not survives_an_unfinished_removal()
    assert survives_an_unfinished_removal()


def test_removed_node_learns_of_its_removal_and_never_stands_again():
    cluster = led_by_a((A, B, C))
    assert remove(cluster[A], C)
    cluster.step()
    assert cluster[C].core.committed_membership.voters.keys() == {A, B}
    cluster[C].campaign()
    assert cluster[C].term == cluster[A].term


def test_node_that_missed_its_removal_does_not_depose_the_leader():
    cluster = led_by_a((A, B, C))
    connect_only(cluster, (A, B))
    assert remove(cluster[A], C)
    cluster.step()
    cluster[C].campaign()
    cluster.network.heal()
    cluster[C].campaign()
    cluster.step()
    assert cluster[C].term > cluster[A].term
    assert cluster[A].is_current


def test_leader_steps_down_and_its_heir_removes_it():
    cluster = led_by_a((A, B))
    assert not remove(cluster[A], A)
    cluster[A].core.step_down()
    cluster.step()
    assert remove(cluster[B], A)
    cluster.step()
    assert cluster[A].core.committed_membership.voters.keys() == {B}


@pytest.mark.parametrize(
    ("node", "index", "voters", "reason"),
    [
        (B, 0, (A, B), "not the leader"),
        (A, 7, (A, B), "changed in the meantime"),
        (A, 0, (A,), "only one voter"),
        (A, 0, (A, B, D), "only one voter"),
        (A, 0, (B, C), "must step down"),
    ],
)
def test_unsafe_change_is_not_proposed(node, index, voters, reason):
    cluster = led_by_a((A, B, C))
    with pytest.raises(NotProposed, match=reason):
        cluster[node].core.change_membership(Membership(index, dict.fromkeys(voters, "")), print)
    assert cluster[node].core.membership.index == 0


def join_again(cluster: Cluster, node: int, leader: int) -> None:
    """Give a node a new folder, as ``format --join`` does."""
    cluster[leader].put("barrier")
    cluster.step()
    reports = {one: report_from(cluster[one]) for one in cluster.ids if one != node}
    point, files = joining_point(node, reports), CrashFiles()
    format_non_voting("/raft", "sim", node, point.initial_voter_ids, files, point)
    cluster.network.remove(node)
    cluster.nodes[node] = LayeredNode(cluster, node, files)


def test_new_folder_of_a_removed_id_is_not_mistaken_for_a_voter_that_lost_entries():
    cluster = led_by_a((A, B, C))
    assert remove(cluster[A], C)
    join_again(cluster, C, A)
    until = cluster[C].core.non_voting_until
    cluster[A].put("later")
    cluster.tick_later(A)
    for link in ((A, C), (C, A), (A, C)):
        cluster.network.deliver(*link)
    assert cluster[C].core.non_voting_until == until


def test_learner_that_caught_up_through_a_snapshot_may_vote_without_another_heartbeat():
    """The leader may promote it now. If the only other voter then restarted, a learner that still
    waited for a commit index would deny it the vote forever."""
    cluster = led_by_a((A,))
    connect_only(cluster)
    join_again(cluster, B, A)
    assert add(cluster[A], B)
    cluster.step()
    cluster[A].compact()
    cluster.step()
    cluster.network.heal()
    while cluster[B].applied_index < cluster[A].last_index:
        cluster.tick_later(A)
        cluster.network.deliver(B, A)
        cluster.network.deliver(A, B, 1)
    cluster[B].tick()
    assert cluster[B].core.non_voting_until == 0


def test_deposed_leader_does_not_admit_the_id_of_a_voter():
    cluster = led_by_a((A, B, C))
    connect_only(cluster, (B, C, D))
    elect(cluster, B)
    cluster.step()
    for change in (add, promote):
        assert change(cluster[B], D)
        cluster.step()
    assert cluster[A].is_current
    with pytest.raises(NotRecoverable, match="no majority"):
        joining_point(D, {A: report_from(cluster[A])})
