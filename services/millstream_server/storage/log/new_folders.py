"""Tracks log folders whose creation may not be durable yet."""

from threading import Lock

from millstream_server.runtime.system.interfaces import Files


class NewFolders:
    """Makes all new log folders durable with one sync of the log directory.

    That sync runs before any synced end offset is reported. A power failure may lose an empty log,
    which the broker then recreates.
    """

    def __init__(self, files: Files, path: str) -> None:
        self._files = files
        self._path = path
        # Initially true, because the previous process may have exited before its sync.
        self._unsynced = True
        self._lock = Lock()

    def add(self) -> None:
        """Record that a folder was created."""
        self._unsynced = True

    def sync(self) -> None:
        """Make all new folders durable. Raises OSError, which is fatal."""
        # The lock makes a caller wait for a sync that another thread has already started.
        with self._lock:
            if self._unsynced:
                # Reset this first, because a folder may be created during the sync.
                self._unsynced = False
                self._files.sync_directory(self._path)
