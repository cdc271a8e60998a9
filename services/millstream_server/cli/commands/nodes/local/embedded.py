"""Runs the embedded node of ``millstream up``, and prints a line when it is ready."""

from millstream_server.cli.commands.nodes.local.announcement import (
    VERSION_WAIT_S,
    StartAnnouncement,
)
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.local_cluster.formatting import format_data_folder
from millstream_server.node.config.sources import LoadedConfig
from millstream_server.node.files.data_folder import DataFolderError
from millstream_server.node.files.voters_file import VotersFile
from millstream_server.node.formatting.format import AlreadyFormattedError
from millstream_server.runtime.system.production import SystemFiles


def run_embedded(loaded: LoadedConfig, announcement: StartAnnouncement) -> int:
    """Format the folder at the first start, run the node until a signal stops it, and return the
    exit code. Raises CommandError."""
    from millstream_server.node.run import run_node

    config = loaded.config
    stored = VotersFile(config.data_dir, SystemFiles()).read()
    if stored and stored.voters.keys() != {config.node_id} and not config.voters:
        raise CommandError(
            f"{config.data_dir} now belongs to a cluster of several nodes: start this node with "
            "`millstream serve --config FILE` (docs/operating/growing.md)"
        )
    try:
        format_data_folder(config)
    except AlreadyFormattedError:
        pass
    except DataFolderError as error:
        raise CommandError(str(error)) from None
    return run_node(
        config,
        loaded.unread_variables,
        announcement.ready,
        announcement.stopping,
        version_wait_s=VERSION_WAIT_S,
    )
