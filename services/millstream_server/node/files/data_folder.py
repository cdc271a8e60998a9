"""A node's data folder: checks its owner, and locks it for one process.

``node.json`` says which cluster and node the folder belongs to. It is the last file that formatting
writes, so a folder without it is not formatted. The Raft log (``metadata/``) and the log directory
(``log/``) have their own identities, to detect if these subfolders were swapped.
"""

import asyncio
import json
import os.path

import structlog
from msgspec import Struct
from msgspec.structs import replace

from millstream_server.runtime.system.folders import make_durable_folder
from millstream_server.runtime.system.interfaces import DirectoryLock, Files

_log = structlog.get_logger()
FILE_NAME = "node.json"
FORMAT_VERSION = 1
METADATA_FOLDER = "metadata"
LOG_FOLDER = "log"
_FILE_BYTES_MAX = 64 * 1024


class DataFolderError(Exception):
    """This node cannot use the folder. The message says why and what to do."""


class FolderIdentity(Struct, frozen=True):
    """The owner of a data folder."""

    cluster_id: str
    node_id: int
    #: The history of the metadata in which the node has registered as a broker or coordinator.
    history_id: int | None = None


class DataFolder:
    """The data folder of this process."""

    def __init__(self, path: str, files: Files) -> None:
        self.path = os.path.abspath(path)
        self._files = files
        self._lock: DirectoryLock | None = None

    @property
    def metadata_path(self) -> str:
        """Folder of the Raft log."""
        return os.path.join(self.path, METADATA_FOLDER)

    @property
    def log_path(self) -> str:
        """The log directory."""
        return os.path.join(self.path, LOG_FOLDER)

    def last_active_ms(self) -> int | None:
        """Return when a broker last changed its log directory, as it does with each checkpoint and
        clean shutdown. Unlike the newest record, this also dates an idle broker."""
        try:
            return os.stat(self.log_path).st_mtime_ns // 1_000_000
        except OSError:  # The folder is new, or opening it reports the error.
            return None

    def lock(self) -> None:
        """Create the folder if needed, and lock it until this process exits. Raises
        DataFolderError."""
        try:
            make_durable_folder(self._files, self.path)
            self._lock = self._files.lock_directory(self.path)
        except BlockingIOError:
            raise DataFolderError(
                f"another process uses {self.path}: stop it, or choose another data.dir"
            ) from None
        except OSError as error:
            raise DataFolderError(f"cannot use {self.path}: {error.strerror}") from None

    def unlock(self) -> None:
        """Release the lock."""
        if self._lock is not None:
            self._lock.release()
            self._lock = None

    def read_identity(self) -> FolderIdentity | None:
        """The owner of the folder; None if it is not formatted. Raises DataFolderError."""
        path = os.path.join(self.path, FILE_NAME)
        try:
            if not self._files.exists(path):
                return None
            file = self._files.open(path, read_only=True)
            try:
                content = json.loads(file.read(0, _FILE_BYTES_MAX))
            finally:
                file.close()
            version = content["format_version"]
            history_id = int(content["history_id"], 16) if "history_id" in content else None
            identity = FolderIdentity(content["cluster_id"], content["node_id"], history_id)
        except OSError as error:
            raise DataFolderError(f"cannot read {path}: {error.strerror}") from None
        except ValueError, KeyError, TypeError:
            raise DataFolderError(f"{path} is corrupt: restore it or use another folder") from None
        if version > FORMAT_VERSION:
            raise DataFolderError(
                f"{self.path} was written by a newer version of the software (format {version}, "
                f"but this version only reads up to {FORMAT_VERSION}): start that version"
            )
        return identity

    def write_identity(self, identity: FolderIdentity) -> None:
        """Save the owner of the folder; durable on return. Raises OSError."""
        content = {
            "format_version": FORMAT_VERSION,
            "cluster_id": identity.cluster_id,
            "node_id": identity.node_id,
        }
        if identity.history_id is not None:
            content["history_id"] = f"{identity.history_id:x}"
        path = os.path.join(self.path, FILE_NAME)
        file = self._files.open(f"{path}.tmp", create=True)
        try:
            file.truncate(0)
            file.write(0, [json.dumps(content, indent=2).encode() + b"\n"])
            file.sync()
        finally:
            file.close()
        self._files.rename(f"{path}.tmp", path)
        self._files.sync_directory(self.path)

    async def store_history(self, identity: FolderIdentity, history_id: int) -> None:
        """Add a history to the identity. A full disk must not keep the node out of its cluster, so
        a failure is only logged, and the next start tries again."""
        try:
            await asyncio.to_thread(self.write_identity, replace(identity, history_id=history_id))
        except OSError as error:
            _log.warning("cannot store the metadata's history", path=self.path, reason=str(error))

    def check_identity(self, found: FolderIdentity, cluster_id: str, node_id: int) -> None:
        """Raise DataFolderError unless the folder belongs to this node. An empty cluster id is not
        checked."""
        if found.node_id != node_id:
            raise DataFolderError(
                f"{self.path} belongs to node {found.node_id}, not to node {node_id}: "
                "check node.id and data.dir, or delete the folder if it was formatted by mistake"
            )
        if cluster_id and found.cluster_id != cluster_id:
            raise DataFolderError(
                f"{self.path} belongs to cluster {found.cluster_id}, not to cluster {cluster_id}: "
                "check cluster.id and data.dir"
            )
