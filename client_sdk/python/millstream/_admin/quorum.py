"""Admin operations on the metadata quorum."""

from millstream._admin.operation import Operation
from millstream._admin.types import QuorumDescription, QuorumNodeInfo
from millstream._client import methods
from millstream._errors import TimedOutError
from millstream.v1 import metadata_service_pb2 as pb

_PAUSE_MS = 100


async def describe_quorum(operation: Operation) -> QuorumDescription:
    """Return the state of the metadata quorum."""
    response = await operation.call(methods.DESCRIBE_QUORUM, pb.DescribeQuorumRequest())
    return QuorumDescription(
        response.leader_id if response.HasField("leader_id") else None,
        response.term,
        response.commit_index,
        tuple(map(_node_info, response.nodes)),
        response.metadata_version,
        tuple(response.metadata_version_held_back_by),
        tuple(map(_node_info, response.learners)),
    )


async def add_voter(operation: Operation, node_id: int, address: str) -> None:
    """Add a learner, and wait until it has become a voter."""
    request = pb.AlterQuorumRequest(change=pb.QUORUM_CHANGE_ADD, node_id=node_id, address=address)
    response = await operation.call(methods.ALTER_QUORUM, request)
    while response.catching_up:
        try:
            await operation.sleep(_PAUSE_MS)
            response = await operation.call(methods.ALTER_QUORUM, request)
        except TimedOutError:
            raise TimedOutError(
                f"node {node_id} is a learner, but has not caught up yet. Check that it is running "
                "and can connect to the voters, and then add it again or remove it",
                indeterminate=True,
            ) from None


async def remove_voter(operation: Operation, node_id: int) -> None:
    """Remove a voter or a learner."""
    request = pb.AlterQuorumRequest(change=pb.QUORUM_CHANGE_REMOVE, node_id=node_id)
    await operation.call(methods.ALTER_QUORUM, request)


async def move_voter(operation: Operation, node_id: int, address: str) -> None:
    """Record the new address of a member."""
    request = pb.AlterQuorumRequest(change=pb.QUORUM_CHANGE_MOVE, node_id=node_id, address=address)
    await operation.call(methods.ALTER_QUORUM, request)


def _node_info(node: pb.QuorumNode) -> QuorumNodeInfo:
    return QuorumNodeInfo(
        node.node_id,
        node.address,
        node.last_index if node.HasField("last_index") else None,
        node.lag if node.HasField("lag") else None,
        node.connected,
        node.version,
    )
