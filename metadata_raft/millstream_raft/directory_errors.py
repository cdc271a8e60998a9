"""Errors for folders that a metadata node must not use.

RaftDirectoryError
├── NotFormatted      empty, or ``format`` did not finish
├── AlreadyFormatted  ``format`` on a folder that is in use
├── PeerHasLog        ``format`` while another voter already has a log
├── ForeignDirectory  belongs to another cluster or node, or to voters that are not configured
├── NewerFormat       written by a later version of Millstream
└── DirectoryDamaged  durably written data is missing or corrupt
"""

from collections.abc import Iterable

#: The advice for an operator when a voter's disk is lost or corrupt.
REPLACE_DISK = (
    "run 'millstream format --replace-lost-disk' on an empty folder while all other metadata nodes "
    "are up (docs/operating/troubleshooting.md)"
)


def describe_awaited_voters(voter_ids: Iterable[int]) -> str:
    """Explain to an operator why an empty voter holds no election."""
    listed = ", ".join(map(str, sorted(voter_ids)))
    return f"the first election waits until metadata node {listed} reports an empty folder too"


def describe_other_history(
    node_id: int, history_id: int | None, other_id: int, other_history_id: int | None
) -> str:
    """Explain to an operator why a node must not work with a metadata node of another history."""
    return (
        f"node {node_id} belongs to history {history_id:x} of the cluster's metadata, but metadata "
        f"node {other_id} belongs to history {other_history_id:x}. This happens after all "
        "metadata nodes have started with empty folders, and have begun a new cluster with the "
        "same id. Nothing was deleted. Find out which nodes have the data before you empty any "
        "folder (docs/operating/troubleshooting.md)"
    )


def describe_superseded(node_id: int, other_id: int) -> str:
    """Explain to an operator why a node must not run on its former folder."""
    return (
        f"this data folder of node {node_id} is superseded: metadata node {other_id} reports that "
        f"node {node_id} has since been moved, or has received a new disk. Voting with this folder "
        "could lose metadata. Start the node with its current folder. If that is lost, move this "
        f"folder away, and {REPLACE_DISK}"
    )


class RaftDirectoryError(Exception):
    """The folder must not be used; the message says what to do."""


class NotFormatted(RaftDirectoryError):
    """The folder is empty. The node may have lost its disk, and could then vote for a leader that
    lacks entries which the node had acknowledged (invariant 37, empty folders)."""


class AlreadyFormatted(RaftDirectoryError):
    """The folder already belongs to a node."""


class PeerHasLog(RaftDirectoryError):
    """Another voter of this cluster already has a log. The cluster is therefore not new, and this
    node may have lost its disk (invariant 37, empty folders)."""


class ForeignDirectory(RaftDirectoryError):
    """The folder belongs to another cluster or node, or to voters without a known address."""


class NewerFormat(RaftDirectoryError):
    """The folder was written by a later version."""


class DirectoryDamaged(RaftDirectoryError):
    """Data that was durably written is missing or corrupt."""

    def __str__(self) -> str:
        return (
            f"{super().__str__()}. Acknowledged entries may be lost, so this node must not join "
            f"the quorum. Move the folder away and {REPLACE_DISK}"
        )
