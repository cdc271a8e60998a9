"""The addresses that a client receives, which depend on its listener. This module does no I/O.

A client never receives an address of another listener, not even for a node that lacks its own.
"""

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.image import Image, NodeState
from millstream_server.runtime.network.addresses import join_address


def grpc_address(node: NodeState, listener: str) -> tuple[str, int]:
    """Return the host and port of a node for the clients of a listener."""
    found = node.listener(listener)
    return (
        (found.host, found.port)
        if found.host or not listener
        else no_address(node.node_id, listener)
    )


def no_address(node_id: int, listener: str) -> tuple[str, int]:
    """Return the host and port of a node that lacks a named listener.

    The API gives an SDK no way to learn that an address is missing, so the host explains the
    problem in its errors. No such name resolves (RFC 6761), and no connection to port 0 succeeds.
    """
    return f"node-{node_id}.has-no-listener.{listener.lower().replace('_', '-')}.invalid", 0


def quorum_for(
    quorum: public.DescribeQuorumResponse, image: Image, listener: str
) -> public.DescribeQuorumResponse:
    """Return the description of the quorum for the clients of a listener."""
    if not listener:
        return quorum
    shown = public.DescribeQuorumResponse()
    shown.CopyFrom(quorum)
    for voter in (*shown.nodes, *shown.learners):
        node = image.node(voter.node_id)
        address = grpc_address(node, listener) if node else no_address(voter.node_id, listener)
        voter.address = join_address(*address)
    return shown
