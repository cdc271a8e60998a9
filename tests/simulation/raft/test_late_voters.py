"""Voters that start for the first time when the others have a log already."""

import pytest

from millstream_raft.joining.disk_recovery import RecoveryPoint
from millstream_raft.storage.directory import format_late_voter
from tests.fakes.crash_files import CrashFiles
from tests.fakes.raft_cluster import Cluster, LayeredNode
from tests.fakes.raft_late_voters import play_with_late_voters
from tests.fakes.raft_witness import Violation

A, B, C = 1, 2, 3
SEEDS = range(1, 13)


@pytest.mark.parametrize("count", [3, 5])
def test_late_voters_join_and_lost_disks_do_not_pass_for_them(count):
    late = refused = 0
    for seed in SEEDS:
        schedule = play_with_late_voters(seed, count, LayeredNode)
        late += schedule.joined_late
        refused += schedule.refused
    assert late > 0
    assert refused > len(SEEDS)


def test_empty_folders_that_vote_at_once_lose_something():
    def play_believing() -> None:
        for seed in range(1, 100):
            play_with_late_voters(seed, 3, LayeredNode, believing=True)

    with pytest.raises(Violation):
        play_believing()


def test_a_message_is_noted_before_it_counts():
    cluster = Cluster(LayeredNode)
    cluster.network.remove(C)
    cluster[A].campaign()
    cluster.step([A, B])
    assert cluster[A].leads
    assert cluster[A].core.unseen == {C}
    assert LayeredNode(cluster, B, cluster[B].files.after_power_loss()).core.unseen == {C}


def test_a_late_voter_votes_once_it_holds_what_was_there():
    cluster = Cluster(LayeredNode)
    cluster.network.remove(C)
    cluster[A].campaign()
    cluster.step([A, B])
    cluster[A].put("first")
    cluster.step([A, B])
    files = CrashFiles()
    point = RecoveryPoint(A, cluster[A].term, cluster[A].last_index)
    format_late_voter("/raft", "sim", C, cluster.ids, files, point)
    cluster.nodes[C] = LayeredNode(cluster, C, files)
    cluster[C].campaign()
    assert not cluster[C].leads
    for other in (A, B):
        cluster[other].connected(C)
    cluster.step()
    assert cluster[C].core.non_voting_until == 0
    assert cluster[C].log == ["first"]
    cluster.network.remove(A)
    cluster[B].campaign()
    cluster.step([B, C])
    assert cluster[B].leads
