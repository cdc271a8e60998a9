"""``millstream format --replace-lost-disk``: formats an empty folder for a metadata node that lost
its disk.

This works only while every other metadata node is running and has all committed entries, so that
nothing depends on the lost disk. Raft's ``joining/disk_recovery.py`` explains why that is enough.
The voters first store that the lost disk is superseded, so that they reject it if it returns.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping

import grpc

from millstream_protocol.v1 import controller_service_pb2 as controller
from millstream_protocol.v1 import controller_service_pb2_grpc as controller_grpc
from millstream_raft.joining.disk_recovery import LostDisk, NotRecoverable, RecoveryPoint
from millstream_raft.storage.directory import format_non_voting, is_formatted, is_replaceable
from millstream_server.node.config import NodeConfig
from millstream_server.node.files.data_folder import DataFolder, DataFolderError, FolderIdentity
from millstream_server.node.formatting.format import AlreadyFormattedError, locked_for_formatting
from millstream_server.node.network.node_dial import dial_of
from millstream_server.node.quorum.joining import EntryCommitter
from millstream_server.node.quorum.voter_reports import VoterReporter, without
from millstream_server.runtime.network.channels import Dial
from millstream_server.runtime.system.interfaces import Files

#: Long enough for an election to finish.
_RETRY_S = 5.0
_PAUSE_S = 0.25
_SUPERSEDE_TIMEOUT_S = 10.0

#: Makes the leader among these voters (addresses by node id) supersede the folder of a node.
#: Returns False if no voter does so.
FolderSuperseder = Callable[[int, Mapping[int, str], Dial], Awaitable[bool]]


async def replace_disk(
    config: NodeConfig,
    files: Files,
    report_voters: VoterReporter,
    commit_entry: EntryCommitter,
    supersede_folder: FolderSuperseder,
    *,
    retry_s: float = _RETRY_S,
) -> FolderIdentity:
    """Format ``config.data_dir`` again for the configured metadata node. The result is durable on
    return. Retries for ``retry_s`` seconds if the other nodes do not allow it. Raises
    AlreadyFormattedError if the folder has data, and DataFolderError for any other failure."""
    with locked_for_formatting(config, files) as folder:
        cluster_id = _known_cluster_id(folder, config)
        # A plain ``format`` leaves a blank folder if it reaches no other voter.
        if is_formatted(folder.metadata_path, files) and not is_replaceable(
            folder.metadata_path, files
        ):
            raise AlreadyFormattedError(
                f"{folder.metadata_path} already has data: if it is corrupt, move it away first. "
                f"If the node belongs to another history, move all of {folder.path} away"
            )
        # A replacement that fails this check leaves the old disk usable.
        await _recovery_point(config, cluster_id, report_voters, commit_entry, retry_s)
        others = without(config.voters, config.node_id)
        if not await supersede_folder(config.node_id, others, dial_of(config)):
            raise DataFolderError(
                "the disk cannot be replaced now: the metadata nodes did not store that the old "
                f"disk is superseded. Check that node {config.node_id} is stopped, and try again"
            )
        # The second check also proves that every other voter has the new membership.
        identity, point = await _recovery_point(
            config, cluster_id, report_voters, commit_entry, retry_s
        )
        format_non_voting(
            folder.metadata_path,
            identity.cluster_id,
            identity.node_id,
            point.initial_voter_ids or config.voters,
            files,
            point,
        )
        # A broker in the same folder keeps its history.
        folder.write_identity(folder.read_identity() or identity)
    return identity


async def supersede_folder(node_id: int, voters: Mapping[int, str], dial: Dial) -> bool:
    """Ask the voters over the network; see ``FolderSuperseder``."""

    async def ask(voter_id: int, address: str) -> bool:
        async with dial(voter_id, address, ()) as channel:
            method = controller_grpc.ControllerServiceStub(channel).SupersedeFolder
            request = controller.SupersedeFolderRequest(node_id=node_id)
            try:
                await method(request, timeout=_SUPERSEDE_TIMEOUT_S)
            except grpc.aio.AioRpcError as error:
                # A voter of release 0.7.0 holds the version at which there is nothing to store.
                return error.code() is grpc.StatusCode.UNIMPLEMENTED
            return True

    return any(await asyncio.gather(*(ask(*voter) for voter in voters.items())))


def _known_cluster_id(folder: DataFolder, config: NodeConfig) -> str:
    """Return the cluster id of the folder or the settings. It is empty if neither has one."""
    if "metadata" not in config.process_roles:
        raise DataFolderError(
            "only a metadata node needs this: other nodes can start with an empty folder"
        )
    if config.node_id not in config.voters or len(config.voters) == 1:
        raise DataFolderError(
            "controller.quorum.voters must name this node and at least one other node"
        )
    found = folder.read_identity()
    if found is not None:
        folder.check_identity(found, config.cluster_id, config.node_id)
        return found.cluster_id
    return config.cluster_id


async def _recovery_point(
    config: NodeConfig,
    cluster_id: str,
    report_voters: VoterReporter,
    commit_entry: EntryCommitter,
    retry_s: float,
) -> tuple[FolderIdentity, RecoveryPoint]:
    others = without(config.voters, config.node_id)
    dial = dial_of(config)
    lost: LostDisk | None = None
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + retry_s
    while True:
        try:
            # From the second attempt on, this entry is committed after this node was seen to be
            # down.
            committed = await commit_entry(others, dial)
            reports = await report_voters(others, dial)
            if not (cluster_id or reports):
                raise NotRecoverable(f"no metadata node responds at {', '.join(others.values())}")
            # A cluster that has grown from one node has a generated id, which is in no setting.
            # LostDisk checks that all other voters report the same id.
            cluster_id = cluster_id or reports[min(reports)].cluster_id
            lost = lost or LostDisk(cluster_id, config.node_id, frozenset(others))
            point = lost.take(reports)
            if not committed:
                raise NotRecoverable("the metadata nodes have no leader with a majority")
            return FolderIdentity(cluster_id, config.node_id), point
        except NotRecoverable as error:
            if loop.time() >= deadline_s:
                raise DataFolderError(f"the disk cannot be replaced now: {error}") from None
        await asyncio.sleep(_PAUSE_S)
