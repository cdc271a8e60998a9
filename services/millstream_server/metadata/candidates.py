"""Checks a node before the quorum records its address, so that a mistake changes nothing."""

from collections.abc import Awaitable, Callable, Set

import grpc

from millstream.v1 import metadata_service_pb2 as public
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import controller_service_pb2_grpc as pb_grpc
from millstream_raft.membership.members import Membership
from millstream_server.runtime.network.addresses import (
    EVERYWHERE,
    is_loopback,
    join_address,
    split_address,
)
from millstream_server.runtime.network.channels import OPTIONS, Dial
from millstream_server.runtime.rpc.errors import error_of

_TIMEOUT_S = 3.0
_NODE_ID_MAX = 2**31 - 1
_ADDRESS_LENGTH_MAX = 300
_WITH_ADDRESS = (public.QUORUM_CHANGE_ADD, public.QUORUM_CHANGE_MOVE)

#: Asks the node with an id and an address to describe itself. Raises ServiceError.
Inspector = Callable[[int, str], Awaitable[pb.DescribeQuorumResponse]]


def inspector(dial: Dial) -> Inspector:
    """Return an ``Inspector`` that connects to the node."""

    async def inspect(node_id: int, address: str) -> pb.DescribeQuorumResponse:
        async with dial(node_id, address, OPTIONS) as channel:
            method = pb_grpc.ControllerServiceStub(channel).DescribeQuorum
            try:
                response: pb.DescribeQuorumResponse = await method(
                    pb.DescribeQuorumRequest(), timeout=_TIMEOUT_S
                )
            except grpc.RpcError as error:
                lacks_role = error.code() is grpc.StatusCode.UNIMPLEMENTED
                cause = "it does not have the role metadata" if lacks_role else error_of(error)
                raise _invalid(
                    f"the controller cannot use node {node_id} at {address}: {cause}. "
                    "Check the address, and that the node is running"
                ) from None
            return response

    return inspect


def checked_address(request: public.AlterQuorumRequest) -> str:
    """Return the request's address in its standard spelling, or an empty string for a removal.
    Raises ServiceError if the request is malformed."""
    if request.change not in (*_WITH_ADDRESS, public.QUORUM_CHANGE_REMOVE):
        raise _invalid("the type of the change is missing or unknown")
    if not 1 <= request.node_id <= _NODE_ID_MAX:
        raise _invalid(f"a node id must be from 1 to {_NODE_ID_MAX}")
    if request.change not in _WITH_ADDRESS:
        if request.address:
            raise _invalid("a removal takes no address")
        return ""
    if len(request.address) > _ADDRESS_LENGTH_MAX:
        raise _invalid("the address is too long")
    try:
        host, port = split_address(request.address)
    except ValueError as error:
        raise _invalid(str(error)) from None
    if host in EVERYWHERE or not port:
        raise _invalid(f"other nodes cannot connect to {request.address}")
    return join_address(host, port)


def check_addresses(membership: Membership) -> None:
    """Raise ServiceError if only some members have loopback addresses, since the others could not
    reach them."""
    members = membership.members
    local = [
        member_id
        for member_id, address in members.items()
        if is_loopback(split_address(address)[0])
    ]
    if 0 < len(local) < len(members):
        raise _invalid(
            f"node {local[0]} has the address {members[local[0]]}, which nodes on other hosts "
            "cannot reach. Restart it with listeners and advertised.listeners that they can reach, "
            "and with that address in its own controller.quorum.voters "
            "(docs/operating/growing.md)"
        )


def check_candidate(
    node_id: int,
    address: str,
    found: pb.DescribeQuorumResponse,
    cluster_id: str,
    initial_voter_ids: Set[int],
) -> None:
    """Raise ServiceError unless ``found`` describes this node of this quorum at this address."""
    if (found.cluster_id, found.node_id) != (cluster_id, node_id):
        raise _invalid(
            f"{address} is node {found.node_id} of cluster {found.cluster_id}, not node {node_id} "
            f"of cluster {cluster_id}"
        )
    if set(found.initial_voter_ids) != initial_voter_ids:
        raise _invalid(
            f"node {node_id} was formatted for a quorum of its own, so it has a different log. "
            "Stop it, and prepare an empty data folder with 'millstream format --join'"
        )
    if found.advertised_address not in ("", address):
        raise _invalid(
            f"node {node_id} advertises {found.advertised_address}, not {address}: correct "
            "the node's advertised.listeners, or the address in this command"
        )


def _invalid(message: str) -> ServiceError:
    return ServiceError(Reason.INVALID_REQUEST, message)
