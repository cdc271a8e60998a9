"""Admits a metadata node that first starts when the other voters already have a log.

The node may join if it has never taken part before; Raft's ``joining/late_voter.py`` explains why
that is safe. A node that lost its disk is rejected.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

import grpc

from millstream_protocol.v1 import controller_service_pb2 as controller
from millstream_protocol.v1 import controller_service_pb2_grpc as controller_grpc
from millstream_raft.joining.disk_recovery import NotRecoverable, RecoveryPoint
from millstream_raft.joining.late_voter import KnownVoter, admission
from millstream_server.node.config import NodeConfig
from millstream_server.node.data_folder import DataFolderError, FolderIdentity
from millstream_server.node.node_dial import dial_of
from millstream_server.node.voter_reports import (
    VoterReporter,
    report_voters,
    with_current_voters,
    without,
)
from millstream_server.runtime.network.channels import Dial

#: Long enough for an election, or for another node to restart.
_RETRY_S = 15.0
_PAUSE_S = 0.25
_COMMIT_TIMEOUT_S = 5.0

#: Returns the point in the log from which the configured node starts. Raises DataFolderError.
Admission = Callable[[NodeConfig, FolderIdentity], Awaitable[RecoveryPoint]]
#: Makes the leader among these voters (addresses by node id) commit an entry. Returns False if no
#: voter commits it.
EntryCommitter = Callable[[Mapping[int, str], Dial], Awaitable[bool]]


async def ask_for_admission(config: NodeConfig, identity: FolderIdentity) -> RecoveryPoint:
    """Ask the other metadata nodes over the network. Raises DataFolderError."""
    return await join_late(await with_current_voters(config), identity, commit_entry, report_voters)


async def join_late(
    config: NodeConfig,
    identity: FolderIdentity,
    commit_entry: EntryCommitter,
    report_voters: VoterReporter,
    *,
    retry_s: float = _RETRY_S,
) -> RecoveryPoint:
    """The point in the log from which the configured node starts. Retries for ``retry_s`` seconds.
    Raises DataFolderError."""
    others = without(config.voters, config.node_id)
    dial = dial_of(config)
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + retry_s
    while True:
        try:
            # In this order, because the reports must be newer than the entry.
            committed = await commit_entry(others, dial)
            reports = await report_voters(others, dial)
            point = admission(identity.cluster_id, identity.node_id, frozenset(others), reports)
            if committed:
                return point
            reason = "the metadata nodes have no leader with a majority"
        except KnownVoter as error:
            raise DataFolderError(str(error)) from None
        except NotRecoverable as error:
            reason = str(error)
        if loop.time() >= deadline_s:
            raise DataFolderError(
                f"the other metadata nodes already have a log, and this one cannot join them now: "
                f"{reason}. Try again when all of them are running"
            )
        await asyncio.sleep(_PAUSE_S)


async def commit_entry(voters: Mapping[int, str], dial: Dial) -> bool:
    """Ask all voters, so that the leader among them commits an entry that changes nothing."""
    asked = (_commit_at(node_id, at, dial) for node_id, at in voters.items())
    return any(await asyncio.gather(*asked))


async def _commit_at(node_id: int, address: str, dial: Dial) -> bool:
    async with dial(node_id, address, ()) as channel:
        stub = controller_grpc.ControllerServiceStub(channel)
        try:
            await stub.ReadBarrier(controller.ReadBarrierRequest(), timeout=_COMMIT_TIMEOUT_S)
        except grpc.aio.AioRpcError:
            return False
        return True
