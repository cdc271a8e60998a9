"""``millstream format``: prepares the data folder of a new node.

A metadata node never formats its folder automatically. An empty folder may mean that a disk was
lost, and a voter that lost acknowledged entries can help to elect a leader that lacks committed
entries (invariant 37, empty folders). Formatting is therefore a separate step. If a reachable voter
already has a log, formatting works only for a voter that has never taken part (see ``joining``).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from millstream_raft.directory_errors import PeerHasLog, RaftDirectoryError
from millstream_raft.storage.directory import PeerLog, format_late_voter, format_node, is_formatted
from millstream_server.node.config import NodeConfig
from millstream_server.node.files.data_folder import DataFolder, DataFolderError, FolderIdentity
from millstream_server.node.network.node_dial import dial_of
from millstream_server.node.quorum.joining import Admission, ask_for_admission
from millstream_server.node.quorum.voter_reports import describe_quorum_at, without
from millstream_server.runtime.network.channels import Dial, dial_plaintext
from millstream_server.runtime.system.interfaces import Files

PeerInspector = Callable[[Mapping[int, str]], Awaitable[Sequence[PeerLog]]]


class AlreadyFormattedError(DataFolderError):
    """The folder is already formatted for this node."""


@contextmanager
def locked_for_formatting(config: NodeConfig, files: Files) -> Iterator[DataFolder]:
    """Lock the data folder, and turn errors of its files into DataFolderError."""
    folder = DataFolder(config.data_dir, files)
    folder.lock()
    try:
        yield folder
    except RaftDirectoryError as error:
        raise DataFolderError(str(error)) from None
    except OSError as error:
        raise DataFolderError(f"cannot format {folder.path}: {error.strerror}") from None
    finally:
        folder.unlock()


async def format_folder(
    config: NodeConfig,
    files: Files,
    new_cluster_id: Callable[[], str],
    inspect_peers: PeerInspector,
    admission: Admission = ask_for_admission,
) -> FolderIdentity:
    """Format ``config.data_dir`` for the configured node; durable on return. If other voters
    already have a log, ``admission`` decides whether this node may join them.

    Without ``cluster.id``, a node that is the only voter gets a new cluster id. Raises
    AlreadyFormattedError if the folder is already formatted, DataFolderError for everything else.
    """
    with locked_for_formatting(config, files) as folder:
        found = folder.read_identity()
        if found is not None:
            folder.check_identity(found, config.cluster_id, config.node_id)
            raise AlreadyFormattedError(
                f"{folder.path} is already formatted for node {found.node_id} "
                f"of cluster {found.cluster_id}"
            )
        _check_is_voter(config)
        identity = FolderIdentity(_cluster_id(config, new_cluster_id), config.node_id)
        if "metadata" in config.process_roles:
            await _format_metadata(folder, config, identity, files, inspect_peers, admission)
        folder.write_identity(identity)
    return identity


async def _format_metadata(
    folder: DataFolder,
    config: NodeConfig,
    identity: FolderIdentity,
    files: Files,
    inspect_peers: PeerInspector,
    admission: Admission,
) -> None:
    voters = config.voters
    others = without(voters, config.node_id)
    if is_formatted(folder.metadata_path, files):
        return  # an earlier attempt was interrupted after this step
    path = folder.metadata_path
    cluster_id = identity.cluster_id
    ids = frozenset(voters or (config.node_id,))
    try:
        peer_logs = await inspect_peers(others)
        format_node(path, cluster_id, config.node_id, ids, files, peer_logs)
    except PeerHasLog:
        point = await admission(config, identity)
        initial = point.initial_voter_ids or ids
        format_late_voter(path, cluster_id, config.node_id, initial, files, point)


def _check_is_voter(config: NodeConfig) -> None:
    if "metadata" in config.process_roles and config.voters and config.node_id not in config.voters:
        raise DataFolderError(
            f"node {config.node_id} has the role metadata but is not in controller.quorum.voters. "
            "To add it to a running cluster, pass --join"
        )


def _cluster_id(config: NodeConfig, new_cluster_id: Callable[[], str]) -> str:
    if config.cluster_id:
        return config.cluster_id
    if len(config.voters) > 1 or "metadata" not in config.process_roles:
        raise DataFolderError(
            "to add a metadata node to an existing cluster, pass --join. Otherwise, set cluster.id "
            "to the same value on every node"
        )
    return new_cluster_id()


def inspector_of(config: NodeConfig) -> PeerInspector:
    """Return ``inspect_peers`` bound to the TLS settings of this configuration. The function raises
    DataFolderError if these settings are invalid."""

    async def inspect(voters: Mapping[int, str]) -> Sequence[PeerLog]:
        return await inspect_peers(voters, dial_of(config))

    return inspect


async def inspect_peers(
    voters: Mapping[int, str], dial: Dial = dial_plaintext
) -> Sequence[PeerLog]:
    """Ask the voters for the state of their logs. Voters that do not respond within two seconds are
    omitted."""
    asked = (_inspect(node_id, at, dial) for node_id, at in voters.items())
    return [answer for answer in await asyncio.gather(*asked) if answer is not None]


async def _inspect(node_id: int, address: str, dial: Dial) -> PeerLog | None:
    answer = await describe_quorum_at(node_id, address, dial)
    return None if answer is None else PeerLog(node_id, answer.cluster_id, answer.last_index)
