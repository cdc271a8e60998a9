"""Formats data folders: one for ``millstream format``, or those of all nodes of a new cluster."""

import asyncio
import uuid
from collections.abc import Mapping, Sequence

from millstream_raft.storage.directory import PeerLog
from millstream_server.local_cluster.plan import ClusterPlan
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.sources import load_config
from millstream_server.node.files.data_folder import FolderIdentity
from millstream_server.node.formatting.format import (
    AlreadyFormattedError,
    PeerInspector,
    format_folder,
    inspector_of,
)
from millstream_server.node.formatting.new_member import format_new_member
from millstream_server.node.formatting.replace_disk import replace_disk, supersede_folder
from millstream_server.node.quorum.joining import commit_entry
from millstream_server.node.quorum.voter_reports import report_voters, with_current_voters
from millstream_server.runtime.system.production import SystemFiles


def format_data_folder(config: NodeConfig, peers: PeerInspector | None = None) -> FolderIdentity:
    """Format ``config.data_dir`` for the configured node. Raises AlreadyFormattedError and
    DataFolderError. Runs its own event loop, so do not call it from one."""
    asked = peers or inspector_of(config)
    return asyncio.run(format_folder(config, SystemFiles(), lambda: str(uuid.uuid4()), asked))


def replace_lost_disk(config: NodeConfig) -> FolderIdentity:
    """Format ``config.data_dir`` for a metadata node that lost its disk. Like
    ``format_data_folder``, it raises AlreadyFormattedError or DataFolderError, and runs its own
    event loop."""

    async def run() -> FolderIdentity:
        current = (
            await with_current_voters(config) if "metadata" in config.process_roles else config
        )
        return await replace_disk(
            current, SystemFiles(), report_voters, commit_entry, supersede_folder
        )

    return asyncio.run(run())


def format_for_joining(config: NodeConfig) -> FolderIdentity:
    """Format ``config.data_dir`` for a metadata node that will be added to a running quorum. It
    raises and runs like ``format_data_folder``."""
    return asyncio.run(format_new_member(config, SystemFiles(), report_voters, commit_entry))


def format_nodes(plan: ClusterPlan) -> None:
    """Format the folders of a new cluster's nodes, except those already formatted. Raises
    DataFolderError, also for a folder of another cluster or node."""
    for node in plan.nodes:
        config = load_config(str(node.config_path), {}, {}).config
        try:
            format_data_folder(config, _no_peers)
        except AlreadyFormattedError:
            continue


async def _no_peers(voters: Mapping[int, str]) -> Sequence[PeerLog]:
    # The supervisor starts the voters itself, after formatting: none can be running yet.
    return ()
