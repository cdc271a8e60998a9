"""``millstream format --replace-lost-disk``: formats an empty folder for a metadata node that lost
its disk.

This works only while every other metadata node is running and has all committed entries, so that
nothing depends on the lost disk. ``millstream_raft/disk_recovery.py`` explains why that is enough.
"""

import asyncio

from millstream_raft.directory import format_non_voting, is_formatted
from millstream_raft.disk_recovery import LostDisk, NotRecoverable, RecoveryPoint
from millstream_server.node.config import NodeConfig
from millstream_server.node.data_folder import DataFolder, DataFolderError, FolderIdentity
from millstream_server.node.format import AlreadyFormattedError, locked_for_formatting
from millstream_server.node.joining import EntryCommitter
from millstream_server.node.node_dial import dial_of
from millstream_server.node.voter_reports import VoterReporter, without
from millstream_server.runtime.system.interfaces import Files

#: Long enough for an election to finish.
_RETRY_S = 5.0
_PAUSE_S = 0.25


async def replace_disk(
    config: NodeConfig,
    files: Files,
    report_voters: VoterReporter,
    commit_entry: EntryCommitter,
    *,
    retry_s: float = _RETRY_S,
) -> FolderIdentity:
    """Format ``config.data_dir`` again for the configured metadata node. The result is durable on
    return. Retries for ``retry_s`` seconds if the other nodes do not allow it. Raises
    AlreadyFormattedError if the folder has data, and DataFolderError for any other failure."""
    with locked_for_formatting(config, files) as folder:
        identity = _identity(folder, config)
        if is_formatted(folder.metadata_path, files):
            raise AlreadyFormattedError(
                f"{folder.metadata_path} already has data: if it is corrupt, move it away first"
            )
        point = await _recovery_point(config, identity, report_voters, commit_entry, retry_s)
        format_non_voting(
            folder.metadata_path,
            identity.cluster_id,
            identity.node_id,
            point.initial_voter_ids or config.voters,
            files,
            point,
        )
        folder.write_identity(identity)
    return identity


def _identity(folder: DataFolder, config: NodeConfig) -> FolderIdentity:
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
        return found
    if not config.cluster_id:
        raise DataFolderError("set cluster.id to the value that the other nodes have")
    return FolderIdentity(config.cluster_id, config.node_id)


async def _recovery_point(
    config: NodeConfig,
    identity: FolderIdentity,
    report_voters: VoterReporter,
    commit_entry: EntryCommitter,
    retry_s: float,
) -> RecoveryPoint:
    others = without(config.voters, config.node_id)
    dial = dial_of(config)
    lost = LostDisk(identity.cluster_id, identity.node_id, frozenset(others))
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + retry_s
    while True:
        try:
            # From the second attempt on, this entry is committed after this node was seen to be
            # down.
            committed = await commit_entry(others, dial)
            point = lost.take(await report_voters(others, dial))
            if not committed:
                raise NotRecoverable("the metadata nodes have no leader with a majority")
            return point
        except NotRecoverable as error:
            if loop.time() >= deadline_s:
                raise DataFolderError(f"the disk cannot be replaced now: {error}") from None
        await asyncio.sleep(_PAUSE_S)
