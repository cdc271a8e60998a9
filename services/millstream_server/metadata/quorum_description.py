"""Describes the quorum as one metadata node sees it."""

from collections.abc import Iterator, Mapping

from millstream.v1 import metadata_service_pb2 as public
from millstream_raft.consensus import ConsensusStatus
from millstream_raft.membership.members import Membership


def quorum_message(
    status: ConsensusStatus, membership: Membership, versions: Mapping[int, str]
) -> public.DescribeQuorumResponse:
    """The leader, and the progress of each member. ``versions`` has their software versions."""

    def described(members: Mapping[int, str]) -> Iterator[public.QuorumNode]:
        for node_id, address in sorted(members.items()):
            node = public.QuorumNode(
                node_id=node_id, address=address, version=versions.get(node_id, "")
            )
            other = status.voters.get(node_id) or status.learners.get(node_id)
            node.connected = node_id == status.node_id or (other is not None and other.is_up)
            if node_id == status.node_id:
                node.last_index = status.last_index
            elif other is not None and status.is_leader:
                node.last_index = other.match_index
            if status.is_leader and node.HasField("last_index"):
                node.lag = max(0, status.last_index - node.last_index)
            yield node

    return public.DescribeQuorumResponse(
        leader_id=status.leader_id,
        term=status.term,
        commit_index=status.commit_index,
        nodes=described(membership.voters),
        learners=described(membership.learners),
    )
