"""The files that record a log directory's owner and how the last process shut down.

- ``identity``: the cluster id, node id, directory id and format version. Only the format version
  ever changes.
- ``node-epoch``: the node epoch under which this node last served (invariant 7).
- ``clean-shutdown``: the node epoch at a clean shutdown. The file is absent while the node runs.

All three are checkpoint files (with a CRC, replaced atomically) that have a JSON payload.
"""

import json

from msgspec import Struct
from msgspec.structs import asdict

from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    remove_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files
from millstream_server.storage.model.errors import (
    DirectoryMismatchError,
    ForeignClusterError,
    ForeignNodeError,
    NewerFormatError,
)

# A directory keeps its format version until it stores data that older versions cannot read: a
# compacted segment, a batch in Kafka's format, a transactional batch, a sealed segment, or a log
# whose first records are only in the archive.
_FIRST_FORMAT = 1
COMPACTED_FORMAT = 2
KAFKA_FORMAT = 3
TRANSACTIONS_FORMAT = 4
SEALED_FORMAT = 5
TIERED_FORMAT = 6
# The newest format that this version of the software writes and reads.
FORMAT_VERSION = TIERED_FORMAT

IDENTITY_FILE = "identity"
_EPOCH_FILE = "node-epoch"
_CLEAN_FILE = "clean-shutdown"


class DirectoryIdentity(Struct, frozen=True):
    """The owner of a log directory, and its id."""

    cluster_id: str
    node_id: int
    # 16 random bytes in hex. They are generated once, so a replaced disk has a different id.
    directory_id: str
    format_version: int = _FIRST_FORMAT


class FolderCheckpoints:
    """Reads and writes the identity, node epoch and clean-shutdown files. Methods raise OSError."""

    def __init__(self, files: Files, path: str) -> None:
        self._files = files
        self._path = path

    def read_identity(self) -> DirectoryIdentity | None:
        """Read the identity, or return None for a new directory. Raises NewerFormatError, and
        DirectoryMismatchError if the file is unreadable."""
        path = f"{self._path}/{IDENTITY_FILE}"
        try:
            payload = read_checkpoint(self._files, path)
            if payload is None:
                return None
            read = json.loads(payload)
            version = int(read["format_version"])
            if version > FORMAT_VERSION:
                raise NewerFormatError(
                    f"{self._path} has format version {version}, but this version of the software "
                    f"only reads up to {FORMAT_VERSION}: start the newer version"
                )
            directory_id = str(read["directory_id"])
            if len(bytes.fromhex(directory_id)) != 16:
                raise ValueError("directory_id is not 16 bytes long")
            return DirectoryIdentity(
                str(read["cluster_id"]), int(read["node_id"]), directory_id, version
            )
        except (CorruptCheckpointError, ValueError, KeyError, TypeError) as error:
            raise DirectoryMismatchError(f"{path} cannot be read: {error}") from error

    def write_identity(self, identity: DirectoryIdentity) -> None:
        """Write the identity, durably."""
        payload = json.dumps(asdict(identity), indent=0).encode()
        write_checkpoint(self._files, f"{self._path}/{IDENTITY_FILE}", payload)

    def read_node_epoch(self) -> int | None:
        """Return the last recorded node epoch, or None if the file is missing or unreadable."""
        return self._read_epoch(_EPOCH_FILE)

    def write_node_epoch(self, epoch: int) -> None:
        """Record a node epoch, durably."""
        self._write_epoch(_EPOCH_FILE, epoch)

    def forget_node_epoch(self) -> None:
        """Remove the node epoch durably, because the logs may have lost records that were served in
        that epoch."""
        remove_checkpoint(self._files, f"{self._path}/{_EPOCH_FILE}")

    def take_clean_shutdown(self) -> int | None:
        """Remove the clean-shutdown marker durably and return its epoch, or None if the marker is
        missing or unreadable. Call this before writing anything else."""
        epoch = self._read_epoch(_CLEAN_FILE)
        remove_checkpoint(self._files, f"{self._path}/{_CLEAN_FILE}")
        return epoch

    def write_clean_shutdown(self, epoch: int) -> None:
        """Write the clean-shutdown marker. This is the last step of a clean shutdown."""
        self._write_epoch(_CLEAN_FILE, epoch)

    def _read_epoch(self, name: str) -> int | None:
        try:
            payload = read_checkpoint(self._files, f"{self._path}/{name}")
            return None if payload is None else int(json.loads(payload)["node_epoch"])
        except CorruptCheckpointError, ValueError, KeyError, TypeError:
            return None

    def _write_epoch(self, name: str, epoch: int) -> None:
        payload = json.dumps({"node_epoch": epoch}).encode()
        write_checkpoint(self._files, f"{self._path}/{name}", payload)


def check_identity(identity: DirectoryIdentity, path: str, cluster_id: str, node_id: int) -> None:
    """Raise ForeignClusterError or ForeignNodeError if the directory has another owner."""
    if identity.cluster_id != cluster_id:
        raise ForeignClusterError(
            f"{path} belongs to cluster {identity.cluster_id}, not to {cluster_id}"
        )
    if identity.node_id != node_id:
        raise ForeignNodeError(f"{path} belongs to node {identity.node_id}, not to {node_id}")
