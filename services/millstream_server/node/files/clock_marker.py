"""Keeps a broker's distrust of its clock across restarts, until the cluster stores the time.

A broker that runs with a wrong clock also dates its log directory with that clock. The marker has
the last verified time instead, and exists only while the clock is distrusted. It is written once,
so an operator can accept the clock by deleting it before a restart. Release 0.5.0 ignores it.
"""

import asyncio
import os.path
from contextlib import suppress

import structlog

from millstream_server.cluster.clock.cluster_clock import ClusterClock
from millstream_server.cluster.clock.health import MARKER_FILE_NAME
from millstream_server.node.files.data_folder import DataFolder, DataFolderError
from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    remove_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files

_log = structlog.get_logger()
_CHECK_S = 1.0


class ClockMarker:
    """The marker in one data folder."""

    def __init__(self, folder: DataFolder, files: Files) -> None:
        self._folder = folder
        self._path = os.path.join(folder.path, MARKER_FILE_NAME)
        self._files = files
        self._is_written = False
        self._is_failing = False
        self._stopping = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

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
        """Update the marker from now on. Call this before the log directory is opened."""
        await self._update(clock)
        self._task = asyncio.create_task(self._follow(clock))

    async def stop(self) -> None:
        """Update the marker for the last time. Call this after the log directory is closed."""
        self._stopping.set()
        if self._task is not None:
            await self._task

    async def _follow(self, clock: ClusterClock) -> None:
        while self._is_written or not clock.has_cluster_time:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._stopping.wait(), _CHECK_S)
            await self._update(clock)
            if self._stopping.is_set():
                return

    async def _update(self, clock: ClusterClock) -> None:
        verified_ms = clock.verified_ms()
        is_needed = verified_ms is not None
        if is_needed == self._is_written:
            return
        try:
            await asyncio.to_thread(self._store, verified_ms)
        except OSError as error:
            if not self._is_failing:
                _log.warning(
                    "updating the clock marker failed, retrying", path=self._path, reason=str(error)
                )
            self._is_failing = True
        else:
            self._is_written, self._is_failing = is_needed, False

    def _store(self, verified_ms: int | None) -> None:
        if verified_ms is None:
            remove_checkpoint(self._files, self._path)
        else:
            write_checkpoint(self._files, self._path, b"%d" % verified_ms)
