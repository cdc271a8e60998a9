"""Nodes of a simulated quorum whose members change, and the changes that a test can request."""

from collections.abc import Collection, Set
from string import ascii_lowercase
from typing import Any

from millstream_raft.consensus import NotProposed
from millstream_raft.joining.disk_recovery import RecoveryPoint, VoterReport
from millstream_raft.membership import changes
from millstream_raft.membership.members import Membership
from millstream_raft.membership.superseded import with_minimum_index
from millstream_raft.storage.directory import format_node, format_non_voting
from tests.fakes.crash_files import CrashFiles
from tests.fakes.raft_cluster import Cluster, LayeredNode, establish


def member_node(
    cluster: Cluster,
    node_id: int,
    files: CrashFiles | None = None,
    *,
    voters: Collection[int],
    **options: Any,
) -> LayeredNode:
    """Create a node of a quorum that is formed with ``voters``. Any other node starts as if it had
    been formatted for joining before the first election."""
    if files is None:
        files = CrashFiles()
        if node_id in voters:
            format_node("/raft", "sim", node_id, voters, files)
        else:
            format_non_voting("/raft", "sim", node_id, voters, files, RecoveryPoint(0, 0, 1))
        establish("/raft", files)
    return LayeredNode(cluster, node_id, files, **options)


def report_from(node: LayeredNode) -> VoterReport:
    """Return the report that a node would send to ``format --join``."""
    core = node.core
    is_ready = core.leader_id != node.node_id or node.is_current
    return VoterReport(
        cluster_id="sim",
        leader_id=core.leader_id if is_ready else None,
        term=node.term,
        commit_index=core.commit_index,
        last_index=node.last_index,
        connected=frozenset(),
        membership=core.membership,
        initial_voter_ids=node.identity.voter_ids,
    )


def add(leader: LayeredNode, node: int) -> bool:
    """Add a learner. Like the other changes, this returns False if the core rejects it."""
    membership = leader.core.membership
    return _change(leader, changes.with_learner(membership, node, _free_address(membership)))


def promote(leader: LayeredNode, node: int) -> bool:
    """Make a learner a voter, without the controller's check that the voters respond."""
    return _change(leader, changes.with_promotion(_superseding(leader, node), node, _all(leader)))


def remove(leader: LayeredNode, node: int) -> bool:
    """Remove a voter or a learner, without the controller's check that the voters respond."""
    return _change(leader, changes.with_removal(leader.core.membership, node, _all(leader)))


def move(leader: LayeredNode, node: int) -> bool:
    """Give a member another address."""
    membership = _superseding(leader, node)
    return _change(leader, changes.with_address(membership, node, _free_address(membership)))


def _superseding(leader: LayeredNode, node: int) -> Membership:
    """Return the leader's membership. Like the controller, supersede the node's former folders if
    the node has acknowledged that membership."""
    membership = leader.core.membership
    _, match_index = leader.core.peer(node)
    if node != leader.node_id and match_index < membership.index:
        return membership
    return with_minimum_index(membership, node, membership.index)


def _change(leader: LayeredNode, wanted: Membership) -> bool:
    try:
        with leader.cluster.watched(leader):
            leader.core.change_membership(wanted, lambda results: None)
    except NotProposed:
        return False
    return True


def _all(leader: LayeredNode) -> Set[int]:
    return set(leader.cluster.ids)


def _free_address(membership: Membership) -> str:
    # A single letter, so that the entry fits into the small messages of the schedules.
    return min(set(ascii_lowercase) - set(membership.members.values()))
