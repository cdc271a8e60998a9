"""Voters with empty folders: at the first installation, as late voters, and after a lost disk."""

from collections import Counter
from itertools import cycle, islice

import pytest

from millstream_raft.joining.disk_recovery import RecoveryPoint
from millstream_raft.network.raft_codec import encode
from millstream_raft.raft_messages import (
    AppendEntries,
    LogEntry,
    RaftEnvelope,
    RaftPosition,
)
from millstream_raft.storage.directory import format_late_voter, format_non_voting, is_replaceable
from millstream_raft.storage.history_file import HistoryFile
from tests.fakes.crash_files import Crash, CrashFiles
from tests.fakes.raft_cluster import Cluster, LayeredNode, NodeStopped, blank_folder
from tests.fakes.raft_layer import empty_voter_schedule
from tests.fakes.raft_schedule import play_out

A, B, C = 1, 2, 3


@pytest.mark.parametrize("count", [3, 5])
def test_late_voters_join_and_lost_disks_do_not_pass_for_them(count):
    happened = Counter()
    for seed in range(1, 13):
        happened += play_out(empty_voter_schedule(seed, count)).happened
    assert min(happened["admitted"], happened["refused"], happened["replaced"]) > 0


def blank(cluster: Cluster, node_id: int) -> LayeredNode:
    return LayeredNode(cluster, node_id, blank_folder(node_id, cluster.ids))


def restart(cluster: Cluster, node_id: int, *, is_empty: bool = False) -> None:
    cluster.network.remove(node_id)
    files = blank_folder(node_id, cluster.ids) if is_empty else cluster[node_id].files.after_kill()
    cluster.nodes[node_id] = LayeredNode(cluster, node_id, files)
    for other in cluster.network.receivers.keys() - {node_id}:
        cluster[other].connected(node_id)


def reported() -> Cluster:
    """Return a new cluster in which all voters have reported to each other."""
    cluster = Cluster(blank)
    for node_id in cluster.ids:
        restart(cluster, node_id)
    cluster.network.deliver_all()
    return cluster


def installed() -> Cluster:
    """Return a new cluster in which A has committed "first"."""
    cluster = reported()
    cluster[A].campaign()
    cluster.step()
    cluster[A].put("first")
    cluster.step()
    assert cluster.acknowledged() == ["first"]
    return cluster


def let_each_stand(cluster: Cluster, *running: int) -> None:
    for node_id in running * 2:
        cluster[node_id].campaign()
        cluster.step(running)


def test_a_first_installation_gives_all_voters_one_random_history():
    cluster = installed()
    (history_id,) = {cluster[node].core.history_id for node in cluster.ids}
    assert history_id > 0


def test_a_first_installation_survives_a_crash_of_its_first_leader_while_a_voter_is_missing():
    cluster = reported()
    cluster.network.remove(C)
    cluster[A].campaign()
    cluster.network.deliver(A, B)
    cluster.network.deliver(B, A)
    assert (cluster[A].last_index, cluster[B].last_index) == (2, 1)
    restart(cluster, A)
    restart(cluster, B)
    let_each_stand(cluster, B, A)
    assert cluster[A].core.history_id == cluster[B].core.history_id is not None


def test_a_leader_whose_first_entry_was_never_committed_joins_the_history_of_the_others():
    cluster = reported()
    cluster[A].campaign()
    cluster.network.deliver(A, B)
    cluster.network.deliver(B, A)
    cluster.network.remove(A)
    let_each_stand(cluster, C, B)
    cluster[B].put("first")
    restart(cluster, A)
    cluster.step()
    assert cluster[A].core.awaits_admission
    cluster[A].core.admit(RecoveryPoint(B, cluster[B].term, cluster[B].last_index))
    cluster.step()
    assert (cluster[A].log, cluster[A].core.non_voting_until) == (["first"], 0)


def test_an_empty_voter_does_not_elect_an_outdated_voter_that_has_never_heard_from_it():
    cluster = installed()
    cluster.network.remove(B)
    cluster[A].put("second")
    cluster.step([A, C])
    cluster.network.remove(A)
    restart(cluster, B)
    restart(cluster, C, is_empty=True)
    assert C in cluster[B].core.unseen
    let_each_stand(cluster, C, B)
    assert not any(cluster[node].leads for node in (B, C))
    assert cluster[C].core.awaits_admission

    restart(cluster, A)
    let_each_stand(cluster, B, A)
    assert cluster[A].log == cluster[B].log == ["first", "second"]
    assert cluster[C].last_index == 1


@pytest.mark.parametrize("last_index", [1, 2], ids=["only voted", "has the first entry"])
def test_an_empty_voter_does_not_continue_a_history_with_a_voter_that_saw_only_its_start(
    last_index,
):
    cluster = reported()
    cluster[A].campaign()
    while cluster[B].term == 0 or cluster[B].last_index < last_index:
        cluster.network.deliver_all()
    cluster.network.remove(B)
    cluster.step([A, C])
    cluster.network.remove(A)
    restart(cluster, B)
    restart(cluster, C, is_empty=True)
    let_each_stand(cluster, B, C)
    assert cluster[A].core.history_id is not None
    assert [cluster[node].core.history_id for node in (B, C)] == [None, None]


def begin_second_history(cluster: Cluster) -> None:
    """All voters start empty. A then stops, and has its old disk at its next start."""
    intact = cluster[A]
    for node in cluster.ids:
        cluster.network.remove(node)
    for node in cluster.ids:
        restart(cluster, node, is_empty=True)
    cluster.network.deliver_all()
    cluster.network.remove(A)
    let_each_stand(cluster, B, C)
    cluster.nodes[A] = intact


def test_a_voter_that_meets_a_second_history_stops_and_keeps_its_log():
    cluster = installed()
    before = cluster[A].entries()
    begin_second_history(cluster)
    restart(cluster, A)
    with pytest.raises(NodeStopped, match=r"node 1 belongs to history .* Nothing was deleted"):
        cluster.step()
    restart(cluster, A)
    assert cluster[A].entries() == before
    assert A in {*cluster[B].core.strangers, *cluster[C].core.strangers}


def without_history_file(cluster: Cluster, node_id: int) -> None:
    """Restart a voter as if release 0.6.0 had written its folder, and had taken a snapshot."""
    cluster[node_id].compact()
    cluster.step()
    assert cluster[node_id].entries()[0][0] > 2
    files = CrashFiles()
    for name in ("identity", "journal", "snapshot", "vote"):
        files.change(f"/raft/{name}", cluster[node_id].files.content(f"/raft/{name}"))
    cluster.network.remove(node_id)
    cluster.nodes[node_id] = LayeredNode(cluster, node_id, files)
    assert cluster[node_id].core.history_id == 0


def with_several_entries() -> Cluster:
    cluster = installed()
    for value in ("second", "third"):
        cluster[A].put(value)
        cluster.step()
    return cluster


def test_a_stray_voter_stops_itself_and_not_the_majority():
    cluster = with_several_entries()
    without_history_file(cluster, C)
    cluster[C].campaign()
    for node in (A, B):
        cluster.network.deliver(C, node)
        assert cluster[node].core.strangers == {C: 0}
    with pytest.raises(NodeStopped, match="node 3 belongs to history 0 "):
        cluster.step()
    assert cluster[A].leads


def test_an_upgraded_voter_takes_the_id_of_a_history_that_had_old_voters():
    cluster = with_several_entries()
    # Release 0.7.0 stored this when it shared its log with a voter of 0.6.0.
    file = HistoryFile("/raft", cluster[B].files, pytest.fail)
    file.establish(cluster[B].core.history_id, had_old_voters=True)
    restart(cluster, B)
    without_history_file(cluster, C)
    cluster.network.remove(A)
    let_each_stand(cluster, C, B)
    assert cluster[C].core.history_id == cluster[A].core.history_id
    assert any(cluster[node].is_current for node in (B, C))


def test_a_second_history_does_not_take_over_an_intact_voter_of_an_earlier_release():
    cluster = with_several_entries()
    without_history_file(cluster, A)
    before = cluster[A].entries()
    begin_second_history(cluster)
    restart(cluster, A)
    with pytest.raises(NodeStopped, match="node 1 belongs to history 0 "):
        cluster.step()
    restart(cluster, A)
    assert cluster[A].entries() == before


def test_two_empty_voters_begin_no_history_if_they_reach_a_voter_that_has_one():
    cluster = installed()
    restart(cluster, A)
    restart(cluster, B, is_empty=True)
    restart(cluster, C, is_empty=True)
    let_each_stand(cluster, B, C)
    assert [cluster[node].core.history_id for node in (B, C)] == [None, None]


def test_two_empty_voters_wait_for_the_third_without_a_time_limit():
    cluster = installed()
    for node in cluster.ids:
        cluster.network.remove(node)
    for node in (B, C):
        restart(cluster, node, is_empty=True)
    for _ in range(2):
        let_each_stand(cluster, B, C)
        cluster.clock.advance(86_400_000)
    for node in (B, C):
        assert (cluster[node].term, cluster[node].core.awaited_voters) == (0, {A})

    restart(cluster, A, is_empty=True)
    let_each_stand(cluster, B, C)
    assert any(cluster[node].is_current for node in (B, C))


def test_a_voter_that_crashes_after_its_report_does_not_delay_the_first_election():
    cluster = reported()
    cluster.network.remove(C)
    let_each_stand(cluster, A, B)
    assert cluster[B].is_current
    restart(cluster, C)
    cluster.step()
    assert cluster[C].core.awaits_admission
    assert not cluster[C].core.awaited_voters


def test_a_voter_that_restarts_before_the_first_election_needs_all_reports_again():
    cluster = reported()
    cluster.network.remove(C)
    restart(cluster, B)
    let_each_stand(cluster, A, B)
    assert not any(cluster[node].leads for node in (A, B))
    restart(cluster, C)
    let_each_stand(cluster, A, B, C)
    assert all(cluster[node].core.history_id for node in cluster.ids)


@pytest.mark.parametrize("killed", [(A,), (B,), (C,), (A, B), (A, C), (B, C), (A, B, C)])
@pytest.mark.parametrize("messages", range(7))
def test_a_first_start_finishes_after_kills_at_any_step(messages, killed):
    """C receives nothing, so it has not witnessed the history whose first entry A may have."""
    cluster = reported()
    cluster[A].campaign()
    for link in islice(cycle([(A, B), (B, A)]), messages):
        cluster.network.deliver(*link)
        cluster.tick_later(A, 60)
    cluster.network.lose(A, C)
    for node in killed:
        restart(cluster, node)
    cluster.step()
    let_each_stand(cluster, C, B, A)
    assert any(cluster[node].is_current for node in cluster.ids)


def test_a_voter_with_outdated_reports_begins_no_history_with_a_voter_that_lost_its_disk():
    cluster = reported()
    cluster.network.isolate(A, cluster.ids)
    let_each_stand(cluster, B, C)
    cluster.network.remove(B)
    cluster.network.remove(C)
    cluster.network.heal()
    restart(cluster, C, is_empty=True)
    assert not cluster[A].core.awaited_voters
    let_each_stand(cluster, A, C)
    assert not any(cluster[node].leads for node in (A, C))


def acknowledged_first_entry() -> Cluster:
    """Return a cluster in which B has the first entry, and does not know that it is committed."""
    cluster = reported()
    cluster[A].campaign()
    while cluster[B].last_index < 2:
        cluster.network.deliver_all()
    cluster.network.deliver(B, A)
    cluster.network.remove(B)
    cluster.step([A, C])
    assert cluster[A].is_current
    assert cluster[B].core.history_id is None
    return cluster


def test_a_voter_with_only_the_first_entry_of_a_history_does_not_count_as_empty():
    cluster = acknowledged_first_entry()
    for node in (A, C):
        cluster.network.remove(node)
    for node in (A, C):
        restart(cluster, node, is_empty=True)
    restart(cluster, B)
    let_each_stand(cluster, A, B, C)
    assert not any(cluster[node].leads for node in cluster.ids)
    assert cluster[A].core.awaited_voters == {B}


def test_an_admitted_voter_does_not_stop_for_losing_the_first_entry_of_a_history():
    cluster = acknowledged_first_entry()
    assert cluster[A].core.peer(B)[1] == 2
    restart(cluster, B, is_empty=True)
    cluster[A].put("first")
    cluster.step()
    cluster[B].core.admit(RecoveryPoint(A, cluster[A].term, cluster[A].last_index))
    cluster.step()
    assert cluster[B].log == ["first"]


def test_an_empty_voter_follows_a_leader_of_an_earlier_release():
    cluster = reported()
    append = AppendEntries(1, 2, RaftPosition(1, 0), (LogEntry(b"", 2, 1),))
    cluster[B].receive(A, encode(RaftEnvelope(1, append)).SerializeToString())
    cluster[B].tick()
    assert (cluster[B].last_index, cluster[B].core.history_id) == (2, 0)


def waiting_with_a_log() -> tuple[Cluster, RecoveryPoint]:
    """Return a cluster in which A awaits its admission, with an entry of another history."""
    cluster = reported()
    cluster[A].campaign()
    cluster.network.deliver(A, B)
    cluster.network.deliver(B, A)
    cluster[A].core.close()  # This records the length of its log.
    cluster.network.remove(A)
    let_each_stand(cluster, C, B)
    restart(cluster, A)
    cluster.step()
    return cluster, RecoveryPoint(B, cluster[B].term, cluster[B].last_index)


@pytest.mark.parametrize("way", ["admission", "replacement"])
def test_after_a_crash_while_it_is_let_in_a_voter_is_blank_or_empty_and_non_voting(way):
    for operations in range(100):
        cluster, point = waiting_with_a_log()
        files = cluster[A].files
        files.crash_at = len(files.operations) + operations
        try:
            if way == "admission":
                cluster[A].core.admit(point)
            else:
                format_non_voting("/raft", "sim", A, cluster.ids, files, point)
        except Crash:
            voter = LayeredNode(cluster, A, files.after_power_loss())
            is_let_in = (voter.last_index, voter.core.non_voting_until) == (1, point.index)
            assert is_let_in != is_replaceable("/raft", voter.files)
        else:
            break
    assert 5 < operations < 99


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
