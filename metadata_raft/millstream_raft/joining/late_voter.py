"""Decides when a voter with an empty folder may join a cluster that already has a log.

A voter misses the first election if it crashes or is cut off after its report (``first_election``),
and releases up to 0.7.0 held that election without a voter that had never started. This
*newcomer* looks like a voter that lost its disk. The difference is that no other voter has ever
received a message from it: before a voter acts on the first message from another voter, it durably
records the sender (``vote.VoteState.unseen``). The messages of a blank voter are exempt, because
they count only for the empty entries that begin a history (``own_history``).

``format`` asks for the admission if it reaches a voter with a log. Otherwise the running node asks
as soon as it meets such a voter, and until then acts as if it were down.

``admission`` uses reports that the other voters make **after** they have committed an entry that
was created while the newcomer was down. Let I be that entry, T its term, and Q the majority that
has it. The newcomer is not in Q.

1. *No vote or acknowledgement of the newcomer ever counted.* Suppose that one did count for a
   leader P, before the newcomer lost its disk. Then some voter Y in Q voted for P, or is P. Y
   acknowledged I, so the leader of T received a message from Y, and Y received one from P. Every
   voter from which a reporting voter has ever received a message must report too. Y and P therefore
   report, and P reports that it received a message from the newcomer, which is then rejected.
2. *Even if one did count, it does no harm.* Suppose that a leader was elected with the newcomer's
   vote before I was created. Then some voter in Q was in that leader's term, so the term is not
   above T, and every entry committed in it comes before I in the log. Suppose that a candidate
   asked for the newcomer's vote in a term above T. It did so before I was created, so it does not
   have I. It also needs the vote of a voter in Q, which has I and therefore denies its vote. Lost
   votes and acknowledgements thus no longer matter once the newcomer has all entries up to I.

The newcomer therefore starts in the current term, with its vote given to the leader, and does not
vote until its log is committed up to I, like a voter whose lost disk was replaced
(``disk_recovery``).

The second point also holds for a voter that lost its disk. But that disk may merely not be mounted,
and a replacement makes it useless (``superseded``). An operator must therefore confirm the loss.
"""

from collections.abc import Mapping

from millstream_raft.directory_errors import REPLACE_DISK
from millstream_raft.joining.disk_recovery import (
    NotRecoverable,
    RecoveryPoint,
    VoterReport,
    check_cluster,
    common_leader,
    seen_voters,
    settled_membership,
    without_blank,
)


class KnownVoter(Exception):
    """The node may have taken part in this cluster before, so it may have lost its disk. The
    message says which node knows it, and what to do."""


def admission(
    cluster_id: str, node_id: int, others: frozenset[int], reports: Mapping[int, VoterReport]
) -> RecoveryPoint:
    """Return the initial state of a voter that has never taken part in the cluster.

    The caller must commit a new entry while this voter is down or awaits its admission, and then
    request ``reports``. Raises KnownVoter, which is final, or NotRecoverable if a call with newer
    reports may succeed.
    """
    reports = without_blank(reports)
    for voter, report in sorted(reports.items()):
        if node_id not in report.unseen:
            raise KnownVoter(
                f"metadata node {voter} already has a log of cluster {report.cluster_id}, and node "
                f"{node_id} may have taken part in it. So the disk of node {node_id} is not "
                f"mounted or is lost. If it is lost, {REPLACE_DISK}"
            )
    missing = sorted(seen_voters(others, reports) - reports.keys())
    if missing:
        raise NotRecoverable(
            f"metadata node {', '.join(map(str, missing))} does not respond or is empty, but must "
            f"confirm that node {node_id} never took part in this cluster"
        )
    check_cluster(cluster_id, reports)
    leader_id, term = common_leader(reports)
    return RecoveryPoint(
        leader_id,
        term,
        reports[leader_id].last_index,
        membership=settled_membership(node_id, others, reports),
        initial_voter_ids=reports[leader_id].initial_voter_ids,
    )
