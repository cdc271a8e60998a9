"""Asks running metadata nodes for the state of their quorum, for a node that is not running yet."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

import grpc

from millstream_protocol.v1 import controller_service_pb2 as controller
from millstream_protocol.v1 import controller_service_pb2_grpc as controller_grpc
from millstream_raft.joining.disk_recovery import VoterReport
from millstream_raft.membership.members import membership_from
from millstream_server.node.config import NodeConfig
from millstream_server.node.files.data_folder import DataFolderError
from millstream_server.node.network.node_dial import dial_of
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
            membership=membership_from(answer.membership) if answer.membership.voters else None,
            initial_voter_ids=frozenset(answer.initial_voter_ids),
            is_blank=answer.is_blank,
        )
    return reports


def without(voters: Mapping[int, str], node_id: int) -> dict[int, str]:
    """The voters other than one node."""
    return {voter_id: address for voter_id, address in voters.items() if voter_id != node_id}


async def find_voters(config: NodeConfig, report: VoterReporter, dial: Dial) -> Mapping[int, str]:
    """Ask the configured nodes for the voters, then ask those, and so on. Returns the voters of the
    newest membership, or the configured ones if no node reports a membership."""
    voters = config.voters
    index = -1
    while True:
        reports = await report(without(voters, config.node_id), dial)
        found = [received.membership for received in reports.values() if received.membership]
        newest = max(found, key=lambda membership: membership.index, default=None)
        if newest is None or newest.index <= index:
            return voters
        # Keep the addresses that work. The initial voters have the configured ones.
        kept = (
            {voter_id: voters[voter_id] for voter_id in reports} if newest.index else config.voters
        )
        voters = {
            voter_id: kept.get(voter_id, address) for voter_id, address in newest.voters.items()
        }
        voters = {voter_id: address for voter_id, address in voters.items() if address}
        index = newest.index


async def with_current_voters(config: NodeConfig) -> NodeConfig:
    """Return the configuration of a voter with the current voters in place of the configured ones.
    Raises DataFolderError if the node is not a voter."""
    voters = await find_voters(config, report_voters, dial_of(config))
    if voters == config.voters:
        return config
    if config.node_id not in voters:
        raise DataFolderError(
            f"node {config.node_id} is not a voter of the running cluster, whose voters are "
            f"{', '.join(map(str, sorted(voters)))}. To add it, run 'millstream format --join' "
            "(docs/operating/growing.md)"
        )
    listed = tuple(f"{node_id}@{address}" for node_id, address in voters.items())
    return config.model_copy(update={"controller_quorum_voters": listed})
