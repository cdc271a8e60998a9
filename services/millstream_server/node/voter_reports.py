"""Asks running metadata nodes for the state of their quorum, for a node that is not running yet."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

import grpc

from millstream_protocol.v1 import controller_service_pb2 as controller
from millstream_protocol.v1 import controller_service_pb2_grpc as controller_grpc
from millstream_raft.disk_recovery import VoterReport
from millstream_server.runtime.network.channels import Dial

_TIMEOUT_S = 2.0

#: Asks voters (addresses by node id) for a report. Voters that do not respond are omitted.
VoterReporter = Callable[[Mapping[int, str], Dial], Awaitable[Mapping[int, VoterReport]]]


async def describe_quorum_at(
    node_id: int, address: str, dial: Dial
) -> controller.DescribeQuorumResponse | None:
    """Return a metadata node's description of its quorum, or None if it does not respond within two
    seconds."""
    async with dial(node_id, address, ()) as channel:
        stub = controller_grpc.ControllerServiceStub(channel)
        try:
            response: controller.DescribeQuorumResponse = await stub.DescribeQuorum(
                controller.DescribeQuorumRequest(), timeout=_TIMEOUT_S
            )
        except grpc.aio.AioRpcError:
            return None
        return response


async def report_voters(voters: Mapping[int, str], dial: Dial) -> Mapping[int, VoterReport]:
    """Ask voters over the network."""
    asked = (describe_quorum_at(node_id, at, dial) for node_id, at in voters.items())
    answers = await asyncio.gather(*asked)
    reports: dict[int, VoterReport] = {}
    for node_id, answer in zip(voters, answers, strict=True):
        if answer is None:
            continue
        quorum = answer.quorum
        reports[node_id] = VoterReport(
            cluster_id=answer.cluster_id,
            leader_id=quorum.leader_id if quorum.HasField("leader_id") else None,
            term=quorum.term,
            commit_index=quorum.commit_index,
            last_index=answer.last_index,
            connected=frozenset(node.node_id for node in quorum.nodes if node.connected),
            unseen=frozenset(answer.unheard_node_ids),
        )
    return reports
