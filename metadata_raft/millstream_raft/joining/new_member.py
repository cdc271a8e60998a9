"""Decides in which state a node starts that will be added to the quorum.

The node's id may have belonged to a voter that was removed. A node that missed the removal still
counts that id for its majorities, so the new node must not behave like a voter with an empty log.
It therefore starts like a voter whose lost disk was replaced: in the leader's term, and non-voting
until its log is committed up to an entry after the removal. From then on, its log is newer than the
log of any node that missed the removal, so such a node gets neither its vote nor its
acknowledgement.
"""

from collections.abc import Mapping

from millstream_raft.directory_errors import REPLACE_DISK
from millstream_raft.joining.disk_recovery import NotRecoverable, RecoveryPoint, VoterReport
from millstream_raft.membership.members import Membership


class CannotJoin(Exception):
    """The node cannot join this quorum, and a retry will not help. The message says why."""


def joining_point(node_id: int, reports: Mapping[int, VoterReport]) -> RecoveryPoint:
    """Return the initial state of a new node. The caller must commit a new entry, and then request
    ``reports``. Raises CannotJoin, or NotRecoverable if newer reports may succeed."""
    leaders = [
        (report.term, voter_id)
        for voter_id, report in reports.items()
        if report.leader_id == voter_id
    ]
    if not leaders:
        raise NotRecoverable("the metadata nodes have no leader")
    term, leader_id = max(leaders)
    report = reports[leader_id]
    membership = report.membership
    if membership is None:
        raise CannotJoin(
            f"metadata node {leader_id} runs a release that cannot change the quorum: upgrade the "
            "cluster first"
        )
    if membership.index > report.commit_index:
        raise NotRecoverable("the members of the quorum are changing")
    if node_id in membership.members:
        raise CannotJoin(
            f"node {node_id} is already a member of the quorum, so choose another node.id. If that "
            f"member lost its disk, remove it with 'millstream metadata quorum remove {node_id}' "
            f"first, or {REPLACE_DISK}"
        )
    _check_not_deposed(term, membership, reports)
    return RecoveryPoint(
        leader_id,
        term,
        report.commit_index,
        membership=membership if membership.index else None,
        initial_voter_ids=report.initial_voter_ids,
    )


def _check_not_deposed(
    term: int, membership: Membership, reports: Mapping[int, VoterReport]
) -> None:
    """Raise NotRecoverable unless a majority of the leader's voters is still in its term. The
    reporting leader could otherwise have been deposed before the new entry was committed, and its
    log could lack both the addition and the removal of the joining id."""
    agreeing = [
        voter_id
        for voter_id in membership.voters
        if voter_id in reports and reports[voter_id].term == term
    ]
    if 2 * len(agreeing) <= len(membership.voters):
        raise NotRecoverable("no majority of the voters confirms the leader")
