"""Decides when a voter with an empty folder may join a cluster that already has a log.

Volumes are attached and images pulled at different speeds. So when the last voter starts for the
first time, the others may already have elected a leader and written entries. This *newcomer* looks
like a voter that lost its disk. The difference is that no other voter ever received a message from
it: before a voter acts on the first message of another one, it durably notes that it received one
(``vote.Promises.unseen``).

``admission`` decides on reports that the others make **after** an entry was committed that was
created while the newcomer was down. Let I be that entry, T its term, and Q the majority that has
it. The newcomer is not in Q.

1. *No vote or acknowledgement of the newcomer ever counted.* Suppose that one did, before it lost
   its disk, for a leader P. Then some voter Y in Q voted for P, or is P. Y acknowledged I, so the
   leader of T received a message from Y, and Y received one from P. Every voter from which a
   reporting one ever received a message must report too. So Y and P report, and P reports that it
   received a message from the newcomer, which is then refused.
2. *Even if one did count, it does no harm.* Suppose that a leader was elected with the newcomer's
   vote before I was created. Then some voter in Q was in that leader's term, so the term is not
   above T, and everything committed in it comes before I in the log. Suppose that a candidate asked
   for the newcomer's vote in a term above T. It did so before I was created, so it does not have I.
   It also needs the vote of a voter in Q, which has I and refuses. So lost votes and
   acknowledgements no longer matter once the newcomer has everything up to I.

So the newcomer starts in the current term, with its vote given to the leader, and does not vote
until its log is committed up to I, like a voter whose lost disk was replaced (``disk_recovery``).
The second point is true for such a voter too. But its old disk may come back, and nothing would
show that it is the old one. So an operator must confirm that the old disk is gone.
"""

from collections.abc import Mapping

from millstream_raft.directory_errors import REPLACE_DISK
from millstream_raft.disk_recovery import (
    NotRecoverable,
    RecoveryPoint,
    VoterReport,
    check_strangers,
    common_leader,
    seen_voters,
)


class KnownVoter(Exception):
    """The node may have taken part in this cluster before, so it may have lost its disk. The
    message says which node knows it, and what to do."""


def admission(
    cluster_id: str, node_id: int, others: frozenset[int], reports: Mapping[int, VoterReport]
) -> RecoveryPoint:
    """The state in which a voter starts that never took part before. ``reports`` must be requested
    after an entry was committed that was created while this voter was down. Raises KnownVoter,
    which is final, and NotRecoverable if a call with later reports may succeed."""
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
            f"metadata node {', '.join(map(str, missing))} does not respond, but must confirm "
            f"that node {node_id} never took part in this cluster"
        )
    check_strangers(cluster_id, node_id, reports)
    leader_id, term = common_leader(reports)
    return RecoveryPoint(leader_id, term, reports[leader_id].last_index)
