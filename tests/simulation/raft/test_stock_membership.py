"""The faults of PySyncObj 0.3.17's own membership changes (docs/design/raft.md). They are the
reason why Millstream leaves these changes switched off."""

import pickle
from collections.abc import Iterator
from functools import partial

import pytest

from millstream_raft.adapter.patches import VoterNode, syncobj
from tests.fakes.raft_cluster import Cluster
from tests.fakes.raft_stock import StockFileNode
from tests.simulation.raft.test_membership_scenarios import connect_only, elect

A, B, C, D = 1, 2, 3, 4
NEW = 9
make = partial(StockFileNode, dynamicMembershipChange=True)


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Four voters, led by A."""
    cluster = Cluster(make, 4)
    with cluster.closing:
        cluster[A].campaign()
        cluster.step()
        yield cluster
        assert cluster.errors == []


def voters(node: StockFileNode) -> set[int]:
    return {node.node_id} | {other.id for other in node.core.otherNodes}


def add(leader: StockFileNode, node: int) -> None:
    leader.core.addNodeToCluster(VoterNode(node))
    leader.tick()


def remove(leader: StockFileNode, node: int) -> None:
    leader.core.removeNodeFromCluster(VoterNode(node))
    leader.tick()


def restart(cluster: Cluster, node: int) -> None:
    files, _ = cluster[node].crash(None)
    cluster.nodes[node] = make(cluster, node, files)


def test_overlapping_changes_form_two_majorities(cluster):
    connect_only(cluster, (B, C, D))
    for node in (B, C, D):
        remove(cluster[A], node)
    cluster[A].put("value")
    cluster.step()
    elect(cluster, B)
    cluster.step()
    assert cluster[B].is_current
    assert cluster.lost_on(B) == ["value"]


def test_commit_of_an_old_change_undoes_a_newer_one(cluster):
    remove(cluster[A], D)
    cluster.network.deliver_all()
    cluster[A].tick()  # It commits the removal.
    add(cluster[A], D)
    cluster.network.deliver(A, B)
    assert D in voters(cluster[B])
    cluster[B].tick()  # It applies the removal.
    assert D not in voters(cluster[B])


def test_restart_forgets_a_change_that_the_node_does_not_know_as_committed(cluster):
    remove(cluster[A], D)
    cluster.network.deliver(A, B)
    assert D not in voters(cluster[B])
    last_index = cluster[B].last_index
    restart(cluster, B)
    assert cluster[B].last_index == last_index
    assert D in voters(cluster[B])


def test_overwritten_change_returns_from_the_snapshot(cluster):
    connect_only(cluster, (B, C, D))
    remove(cluster[A], D)
    cluster[A].compact()
    cluster.step()
    elect(cluster, B)
    cluster.network.heal()
    cluster.step()
    assert cluster[A].entries()[-1] == cluster[B].entries()[-1]
    assert D in voters(cluster[A])
    restart(cluster, A)
    assert D not in voters(cluster[A])


def test_new_node_counts_for_the_majority_before_it_has_any_entry(cluster):
    remove(cluster[A], D)
    cluster.step()
    connect_only(cluster, (A, B))
    cluster[A].put("before")
    cluster.step()
    add(cluster[A], NEW)
    cluster[A].put("after")
    cluster.step()
    assert cluster.acknowledged() == ["before"]


def test_removed_node_never_learns_of_its_removal_and_deposes_the_leader(cluster):
    remove(cluster[A], D)
    cluster.step()
    cluster[D].campaign()
    cluster.network.deliver(D, A)
    assert not cluster[A].leads


def test_leader_cannot_be_removed(cluster):
    remove(cluster[A], A)
    cluster.step()
    assert A in voters(cluster[B])


class _Call:
    """Calls a function when it is unpickled."""

    def __reduce__(self):
        return _called, ()


_CALLS: list[str] = []


def _called() -> list[str]:
    _CALLS.append("unpickled")
    return ["none", "", VoterNode(NEW)]


def test_follower_unpickles_a_change_as_soon_as_it_arrives(cluster):
    _CALLS.clear()
    index, term = cluster[B].entries()[-1]
    command = bytes([syncobj._COMMAND_TYPE.MEMBERSHIP]) + pickle.dumps(_Call())
    message = {
        "type": "append_entries",
        "term": term,
        "commit_index": index,
        "entries": [(command, index + 1, term)],
        "prevLogIdx": index,
        "prevLogTerm": term,
    }
    cluster[B].receive(A, (term, message))
    assert _CALLS == ["unpickled"]
