"""Keeps a broker's distrust of its clock across restarts, until the cluster stores the time.

A broker that runs with a wrong clock also dates its log directory with that clock. The marker has
the last verified time instead. It matters if a folder from before the cluster's clock is started
more than once before the quorum has stored a first time, which would otherwise be the wrong one.
"""

import asyncio
import os.path

import structlog

from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.node.files.data_folder import DataFolder, DataFolderError
from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    remove_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files

_log = structlog.get_logger()
_FILE_NAME = "clock-distrusted"


class ClockMarker:
    """The marker in one data folder."""

    def __init__(self, folder: DataFolder, files: Files) -> None:
        self._folder = folder
        self._path = os.path.join(folder.path, _FILE_NAME)
        self._files = files
        self._is_written = False
        self._clock: ClusterClock | None = None

    def load(self) -> int | None:
        """Return the last time that the previous process trusted. Raises DataFolderError."""
        try:
            payload = read_checkpoint(self._files, self._path)
        except (OSError, CorruptCheckpointError) as error:
            raise DataFolderError(
                f"cannot read {self._path} ({error}): check the clock, and then delete the file"
            ) from None
        self._is_written = payload is not None
        return self._folder.last_active_ms() if payload is None else int(payload)

    async def start(self, clock: ClusterClock) -> None:
        """Write or remove the marker. Call this before the log directory is opened."""
        self._clock = clock
        await self._update(clock)

    async def stop(self) -> None:
        """Write or remove the marker again. Call this after the log directory is closed."""
        if self._clock is not None:
            await self._update(self._clock)

    async def _update(self, clock: ClusterClock) -> None:
        verified_ms = clock.verified_ms()
        is_needed = verified_ms is not None
        if is_needed == self._is_written:
            return
        try:
            await asyncio.to_thread(self._store, verified_ms)
        except OSError as error:
            _log.warning("updating the clock marker failed", path=self._path, reason=str(error))
        else:
            self._is_written = is_needed

    def _store(self, verified_ms: int | None) -> None:
        if verified_ms is None:
            remove_checkpoint(self._files, self._path)
        else:
            write_checkpoint(self._files, self._path, b"%d" % verified_ms)
