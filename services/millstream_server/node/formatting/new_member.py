"""``millstream format --join``: formats the folder of a metadata node that will be added to a
running quorum. The folder may already hold the logs of a broker.

This changes nothing in the cluster. Raft's ``joining/new_member.py`` explains the state in
which the node starts.
"""

import asyncio

from millstream_raft.joining.disk_recovery import NotRecoverable, RecoveryPoint
from millstream_raft.joining.new_member import CannotJoin, joining_point
from millstream_raft.storage.directory import format_non_voting, is_formatted
from millstream_server.node.config import NodeConfig
from millstream_server.node.files.data_folder import DataFolderError, FolderIdentity
from millstream_server.node.formatting.format import AlreadyFormattedError, locked_for_formatting
from millstream_server.node.network.node_dial import dial_of
from millstream_server.node.quorum.joining import EntryCommitter
from millstream_server.node.quorum.voter_reports import VoterReporter, find_voters, without
from millstream_server.runtime.system.interfaces import Files

#: Long enough for an election, or for another node to restart.
_RETRY_S = 15.0
_PAUSE_S = 0.25


async def format_new_member(
    config: NodeConfig,
    files: Files,
    report_voters: VoterReporter,
    commit_entry: EntryCommitter,
    *,
    retry_s: float = _RETRY_S,
) -> FolderIdentity:
    """Format ``config.data_dir``; durable on return. Without ``cluster.id``, the folder gets the id
    of the cluster that responds. Raises AlreadyFormattedError or DataFolderError."""
    if "metadata" not in config.process_roles:
        raise DataFolderError(
            "only a metadata node needs --join: other nodes join when they first start"
        )
    if not without(config.voters, config.node_id):
        raise DataFolderError("set controller.quorum.voters to at least one voter of the cluster")
    with locked_for_formatting(config, files) as folder:
        found = folder.read_identity()
        if found is not None:
            folder.check_identity(found, config.cluster_id, config.node_id)
        if is_formatted(folder.metadata_path, files):
            raise AlreadyFormattedError(f"{folder.metadata_path} is already formatted")
        cluster_id, point = await _ask(config, report_voters, commit_entry, retry_s)
        expected = found.cluster_id if found else config.cluster_id
        if expected not in ("", cluster_id):
            raise DataFolderError(
                f"the nodes in controller.quorum.voters belong to cluster {cluster_id}, not to "
                f"cluster {expected}"
            )
        identity = found or FolderIdentity(cluster_id, config.node_id)
        # First, so that this command can be repeated after a crash between the two steps.
        folder.write_identity(identity)
        format_non_voting(
            folder.metadata_path, cluster_id, config.node_id, point.initial_voter_ids, files, point
        )
    return identity


async def _ask(
    config: NodeConfig, report_voters: VoterReporter, commit_entry: EntryCommitter, retry_s: float
) -> tuple[str, RecoveryPoint]:
    """Return the id of the cluster, and the state in which the node starts."""
    dial = dial_of(config)
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + retry_s
    own = {
        voter_id: address
        for voter_id, address in config.voters.items()
        if voter_id == config.node_id
    }
    if own and await report_voters(own, dial):
        raise DataFolderError(
            f"node {config.node_id} is already running at {own[config.node_id]}: give the new "
            "node another node.id"
        )
    while True:
        others = without(await find_voters(config, report_voters, dial), config.node_id)
        # In this order, because the reports must be newer than the entry.
        committed = await commit_entry(others, dial)
        reports = await report_voters(others, dial)
        try:
            if not reports:
                raise NotRecoverable(
                    f"no metadata node responds at {', '.join(others.values())}. Check the "
                    "addresses, that those nodes do not listen only on loopback "
                    "(docs/operating/growing.md), "
                    "and that this node has the cluster's tls.* settings or "
                    "cluster.secret.file"
                )
            point = joining_point(config.node_id, reports)
            if not committed:
                raise NotRecoverable("the metadata nodes have no leader with a majority")
            return reports[point.leader_id].cluster_id, point
        except CannotJoin as error:
            raise DataFolderError(str(error)) from None
        except NotRecoverable as error:
            if loop.time() >= deadline_s:
                raise DataFolderError(f"this node cannot join now: {error}") from None
        await asyncio.sleep(_PAUSE_S)
