"""Admits a metadata node that first starts when the other voters already have a log.

The node may join if it has never taken part before; Raft's ``joining/late_voter.py`` explains why
that is safe. A node that lost its disk is rejected.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

import grpc
import structlog

from millstream_protocol.v1 import controller_service_pb2 as controller
from millstream_protocol.v1 import controller_service_pb2_grpc as controller_grpc
from millstream_raft.consensus import Consensus
from millstream_raft.interfaces import FailStop
from millstream_raft.joining.disk_recovery import NotRecoverable, RecoveryPoint
from millstream_raft.joining.late_voter import KnownVoter, admission
from millstream_server.node.config import NodeConfig
from millstream_server.node.files.data_folder import DataFolderError, FolderIdentity
from millstream_server.node.network.node_dial import dial_of
from millstream_server.node.quorum.voter_reports import (
    VoterReporter,
    report_voters,
    with_current_voters,
    without,
)
from millstream_server.runtime.network.channels import Dial

_log = structlog.get_logger()
#: Long enough for an election, or for another node to restart.
_RETRY_S = 15.0
_PAUSE_S = 0.25
_POLL_S = 0.05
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
            return await _ask_once(identity, others, dial, commit_entry, report_voters)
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


async def keep_asking_for_admission(
    consensus: Consensus, identity: FolderIdentity, dial: Dial, fail_stop: FailStop
) -> None:
    """Ask for the admission of a running node if it comes to await that, before it belongs to a
    history. A node that may have lost its disk is stopped."""
    logged = ""
    while (status := consensus.status()).history_id is None and not status.non_voting_until:
        if status.awaits_admission:
            others = without(consensus.membership.voters, identity.node_id)
            try:
                point = await _ask_once(identity, others, dial, commit_entry, report_voters)
            except KnownVoter as error:
                fail_stop(str(error))
            except NotRecoverable as error:
                if logged != (logged := str(error)):
                    _log.warning(
                        "this node's metadata folder is empty, so it waits to be admitted by the "
                        "other metadata nodes",
                        reason=logged,
                    )
            else:
                consensus.admit(point.leader_id, point.term, point.index)
                return
        await asyncio.sleep(_PAUSE_S if status.awaits_admission else _POLL_S)


async def _ask_once(
    identity: FolderIdentity,
    others: Mapping[int, str],
    dial: Dial,
    commit_entry: EntryCommitter,
    report_voters: VoterReporter,
) -> RecoveryPoint:
    """Raises KnownVoter or NotRecoverable."""
    # In this order, because the reports must be newer than the entry.
    committed = await commit_entry(others, dial)
    reports = await report_voters(others, dial)
    point = admission(identity.cluster_id, identity.node_id, frozenset(others), reports)
    if not committed:
        raise NotRecoverable("the metadata nodes have no leader with a majority")
    return point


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
