"""Decides when a voter that lost its disk may rejoin the quorum, and in which state.

A voter that lost all its data is dangerous in two ways. It may vote a second time in the same term,
so that two leaders are elected. And the entries that it acknowledged still count as stored, so
together with a lagging voter it may elect a leader that lacks committed entries. A check and a
non-voting period prevent both.

**The check.** ``LostDisk`` runs it while the lost voter is down and **all other voters** respond.
They must follow the same leader in the same term. Once they do, the check notes the last index of
the leader's log, and all of them must have committed up to that index. A voter may be missing only
if none of the others has ever received a message from it, which means that it has not run yet. An
entry that is committed before the check makes such voters harmless; see ``late_voter``.

- No other voter was ever in a higher term. The lost voter therefore never voted for another node in
  a higher term, and never acknowledged entries of a higher term. If it was itself a candidate in a
  higher term, it received no vote, since a voter that had granted one would be in that term.
- Every committed entry that it acknowledged is in the leader's log (Raft's leader completeness).
  The entry is therefore at or below the noted index, and on the disks of all other voters. Any of
  them that becomes the leader has the entry.

**The non-voting period.** The voter starts in the current term, with its vote given to the current
leader. It neither votes nor stands for election until its own log is committed up to the noted
index; see ``non_voting``. Its vote is therefore harmless even if another voter lacks entries that
it reported. During this period it still stores and acknowledges entries, and these acknowledgements
count, because they are true.
"""

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from millstream_raft.membership.members import Membership


class NotRecoverable(Exception):
    """The disk must not be replaced now; the message says why."""


class VoterReport(Struct, frozen=True):
    """The state that another voter reports at one moment."""

    cluster_id: str
    #: None while the voter knows no leader that is ready to serve.
    leader_id: int | None
    term: int
    commit_index: int
    last_index: int
    #: The voters that it is connected to.
    connected: frozenset[int]
    #: The other voters that have never sent it a message; see ``late_voter``.
    unseen: frozenset[int] = frozenset()
    #: The newest membership in its log; None from a release that cannot change the members.
    membership: Membership | None = None
    #: The voters with which its quorum was formed; empty from such a release.
    initial_voter_ids: frozenset[int] = frozenset()
    #: True if it belongs to no history yet; see ``own_history``.
    is_blank: bool = False


class RecoveryPoint(Struct, frozen=True):
    """The state in which the voter starts with its new folder."""

    leader_id: int
    term: int
    #: The voter does not vote until its log is committed up to this index.
    index: int
    #: The voters that have not run yet, as far as the other voters know. The lost disk cannot have
    #: held a record of them either.
    unseen: frozenset[int] = frozenset()
    #: The committed membership, unless that is the initial one.
    membership: Membership | None = None
    #: The voters with which the quorum was formed; empty if the leader does not report them.
    initial_voter_ids: frozenset[int] = frozenset()


class LostDisk:
    """The check for one lost disk. Call ``take`` with new reports until it returns."""

    def __init__(self, cluster_id: str, node_id: int, others: frozenset[int]) -> None:
        """``others`` are all other voters, at least one."""
        self._cluster_id = cluster_id
        self._node_id = node_id
        self._others = others
        self._goal: RecoveryPoint | None = None

    def take(self, reports: Mapping[int, VoterReport]) -> RecoveryPoint:
        """Return the state in which the voter starts. Before each call, the caller must commit a
        new entry and then request all reports. Raises NotRecoverable; a call with newer reports may
        succeed."""
        reports = without_blank(reports)
        try:
            leader_id, term = self._agreement(reports)
        except NotRecoverable:
            self._goal = None
            raise
        goal = self._goal
        if goal is None or (goal.leader_id, goal.term) != (leader_id, term):
            # Ask again, because the end of the leader's log must be read after the voters agreed.
            self._goal = RecoveryPoint(leader_id, term, 0)
            raise NotRecoverable("the other metadata nodes must report a second time")
        if goal.index == 0:
            self._goal = goal = RecoveryPoint(leader_id, term, reports[leader_id].last_index)
        for voter, report in reports.items():
            if report.commit_index < goal.index:
                raise NotRecoverable(
                    f"metadata node {voter} has committed only up to index {report.commit_index}, "
                    f"but the leader's log reaches {goal.index}"
                )
        return replace(
            goal,
            unseen=self._others - seen_voters(self._others, reports),
            membership=settled_membership(self._node_id, self._others, reports),
            initial_voter_ids=reports[leader_id].initial_voter_ids,
        )

    def _agreement(self, reports: Mapping[int, VoterReport]) -> tuple[int, int]:
        """Return the leader and the term on which all other voters agree. Raises NotRecoverable."""
        missing = sorted(seen_voters(self._others, reports) - reports.keys())
        if missing:
            raise NotRecoverable(
                f"metadata node {', '.join(map(str, missing))} does not respond, or is empty. All "
                "other metadata nodes must be running, because one of them may have the only "
                "remaining copy of entries that were on the lost disk"
            )
        check_cluster(self._cluster_id, reports)
        for voter, report in sorted(reports.items()):
            if self._node_id in report.connected:
                raise NotRecoverable(
                    f"metadata node {voter} is connected to node {self._node_id}: stop node "
                    f"{self._node_id} first"
                )
        return common_leader(reports)


def without_blank(reports: Mapping[int, VoterReport]) -> dict[int, VoterReport]:
    """Omit the blank voters. They know nothing about the history, like voters that are down."""
    return {voter: report for voter, report in reports.items() if not report.is_blank}


def seen_voters(others: frozenset[int], reports: Mapping[int, VoterReport]) -> frozenset[int]:
    """Return the voters from which any reporting voter has ever received a message, or all voters
    if there are no reports."""
    unseen = [report.unseen for report in reports.values()]
    return others - frozenset.intersection(*unseen) if unseen else others


def settled_membership(
    node_id: int, others: frozenset[int], reports: Mapping[int, VoterReport]
) -> Membership | None:
    """Return the membership in all reports, or None if that is the initial one. Raises
    NotRecoverable unless it is committed, and ``others`` are its voters apart from this node."""
    first, *rest = (report.membership for report in reports.values())
    indexes = {membership.index if membership else 0 for membership in (first, *rest)}
    if indexes == {0}:
        return None
    if (
        first is None
        or len(indexes) > 1
        or first.voters.keys() - {node_id} != others
        or any(report.commit_index < first.index for report in reports.values())
    ):
        raise NotRecoverable("the members of the quorum are changing")
    return first


def check_cluster(cluster_id: str, reports: Mapping[int, VoterReport]) -> None:
    """Raise NotRecoverable unless the other voters belong to this cluster."""
    for voter, report in sorted(reports.items()):
        if report.cluster_id != cluster_id:
            raise NotRecoverable(
                f"metadata node {voter} belongs to cluster {report.cluster_id}, not to {cluster_id}"
            )


def common_leader(reports: Mapping[int, VoterReport]) -> tuple[int, int]:
    """The leader that all of these voters follow, and its term. The leader must be one of them.
    Raises NotRecoverable."""
    terms = {report.term for report in reports.values()}
    leaders = {report.leader_id for report in reports.values()}
    leader_id = next(iter(leaders))
    if len(terms) != 1 or len(leaders) != 1 or leader_id is None or leader_id not in reports:
        raise NotRecoverable("the other metadata nodes do not follow the same leader")
    return leader_id, next(iter(terms))
