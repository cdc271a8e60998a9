"""Runs the embedded node of ``millstream up``, and prints a line when it is ready."""

from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.local.announcement import VERSION_WAIT_S, Announcement
from millstream_server.local_cluster.formatting import format_data_folder
from millstream_server.node.config_sources import LoadedConfig
from millstream_server.node.data_folder import DataFolderError
from millstream_server.node.format import AlreadyFormattedError


def run_embedded(loaded: LoadedConfig, announcement: Announcement) -> int:
    """Format the folder at the first start, run the node until a signal stops it, and return the
    exit code. Raises CommandError."""
    from millstream_server.node.run import run_node

    config = loaded.config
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
