"""``voters.json``: the last voters that a node has learned of.

With it, a node finds the quorum after a restart even if all nodes in ``controller.quorum.voters``
have been replaced. The file is only a hint, so a node can start without it.
"""

import asyncio
import os.path

import msgspec
import structlog

from millstream_raft.membership.members import Membership
from millstream_raft.storage.checked_file import replace_file
from millstream_server.runtime.network.addresses import split_address
from millstream_server.runtime.system.interfaces import Files

_log = structlog.get_logger()
FILE_NAME = "voters.json"
_FILE_BYTES_MAX = 64 * 1024


class VotersFile:
    """The file in one data folder."""

    def __init__(self, folder: str, files: Files) -> None:
        self._path = os.path.join(folder, FILE_NAME)
        self._files = files
        self._unwritten: Membership | None = None
        self._writing: asyncio.Task[None] | None = None

    def read(self) -> Membership | None:
        """Return the stored voters; None if the file is missing or unusable."""
        try:
            if not self._files.exists(self._path):
                return None
            file = self._files.open(self._path, read_only=True)
            try:
                stored = msgspec.json.decode(file.read(0, _FILE_BYTES_MAX), type=Membership)
            finally:
                file.close()
            for address in stored.voters.values():
                split_address(address)
        except (OSError, ValueError, msgspec.DecodeError) as error:
            _log.warning("ignoring the stored voters", path=self._path, reason=str(error))
            return None
        return stored if stored.voters else None

    def store(self, membership: Membership) -> None:
        """Write the file in the background. Called on the event loop."""
        self._unwritten = membership
        if self._writing is None or self._writing.done():
            self._writing = asyncio.get_running_loop().create_task(self._write())

    async def close(self) -> None:
        """Wait until the file has been written."""
        if self._writing is not None:
            await self._writing

    async def _write(self) -> None:
        while self._unwritten is not None:
            membership = self._unwritten
            self._unwritten = None
            content = msgspec.json.encode({"index": membership.index, "voters": membership.voters})
            try:
                await asyncio.to_thread(replace_file, self._files, self._path, [content, b"\n"])
            except OSError as error:
                _log.warning("cannot store the voters", path=self._path, reason=str(error))
