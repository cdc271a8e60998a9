"""Provides images that include changes that clients have just made through other nodes."""

import asyncio
import math

from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.metadata_plane import MetadataPlane

# Short, because the client's later requests on the same connection wait too.
_BARRIER_MS = 500


class FreshImages:
    """Brings the node's image up to date with read barriers. Only one barrier is in flight and
    callers share it, so a thousand clients that look for a missing topic cost the quorum as much as
    one client."""

    def __init__(self, plane: MetadataPlane, interval_s: float = 0.0) -> None:
        """``interval_s`` is the minimum time between the starts of two barriers."""
        self._plane = plane
        self._interval_s = interval_s
        self._next_s = -math.inf
        self._asking = asyncio.Lock()
        # Barriers are numbered: the last one that began, and the last one that completed.
        self._begun = 0
        self._ended = 0
        self._answered = False

    async def catch_up(self) -> bool:
        """Return True once the node's image has every change that was acknowledged before this
        call, or False if that cannot be confirmed now."""
        if not self._plane.in_touch():
            return False
        needed = self._begun + 1
        async with self._asking:
            if self._ended < needed:
                now_s = asyncio.get_running_loop().time
                if (pause_s := self._next_s - now_s()) > 0:
                    await asyncio.sleep(pause_s)
                self._next_s = now_s() + self._interval_s
                self._begun += 1
                try:
                    await self._plane.read_barrier(timeout_ms=_BARRIER_MS)
                    self._answered = True
                except ServiceError:
                    self._answered = False
                self._ended = self._begun
            return self._answered

    async def confirm(self) -> None:
        """Catch up, or raise a retriable ServiceError."""
        if not await self.catch_up():
            raise ServiceError(
                Reason.UNAVAILABLE,
                "this node cannot confirm that its metadata is current; try again",
                indeterminate=False,
            )

    async def image(self) -> Image:
        """Return the newest image that is available now."""
        await self.catch_up()
        return self._plane.image
