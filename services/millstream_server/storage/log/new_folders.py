"""Log folders that were created but may not be synced yet."""

from threading import Lock

from millstream_server.runtime.system.interfaces import Files


class NewFolders:
    """Makes the names of all new log folders durable with one sync of the log directory. That sync
    runs before any synced end offset is reported. An empty log may be lost in a power cut; it is
    created again."""

    def __init__(self, files: Files, path: str) -> None:
        self._files = files
        self._path = path
        # True at first: the previous process may have ended before its sync.
        self._unsynced = True
        self._lock = Lock()

    def add(self) -> None:
        """A folder was created."""
        self._unsynced = True

    def sync(self) -> None:
        """Make all names durable. Raises OSError: fatal."""
        # With the lock, a caller that finds nothing to sync has waited for the sync that did it.
        with self._lock:
            if self._unsynced:
                self._unsynced = False  # before the sync, since a folder may be created during it
                self._files.sync_directory(self._path)
