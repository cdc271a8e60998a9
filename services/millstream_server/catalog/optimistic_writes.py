"""Writes changes that a broker plans on its own image, such as those of the catalog and of schemas.

A change names the revision that it is based on. The controller rejects it if another broker was
faster, and the broker plans it again.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import ExecuteRequest
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.serving.watch_streams import out_of_touch
from millstream_server.runtime.rpc.callers import Caller

#: An attempt fails only if another change has succeeded. A broker that is far from the controller
#: can lose against a long burst of those.
ATTEMPTS_MAX = 1000
# An election takes about a second. After a longer outage, the client should try another broker.
_BARRIER_MS = 5_000


def keeps_changing() -> ServiceError:
    """Return the error after the last attempt."""
    return ServiceError(Reason.VERSION_CONFLICT, "the metadata keeps changing; try again")


async def current_image(plane: MetadataPlane) -> Image:
    """Return an image with every acknowledged change, or raise a retriable ServiceError."""
    if not plane.in_touch():
        raise out_of_touch()
    try:
        return await plane.read_barrier(timeout_ms=_BARRIER_MS)
    except ServiceError as error:
        raise ServiceError(Reason.UNAVAILABLE, error.message, indeterminate=False) from None


class OptimisticWrites:
    """Writes one change at a time, so that a broker does not compete with itself."""

    def __init__(self, plane: MetadataPlane) -> None:
        self._plane = plane
        self._writing = asyncio.Lock()

    async def write[Response](
        self,
        plan: Callable[[Image], Awaitable[tuple[ExecuteRequest | None, Response]]],
        caller: Caller,
    ) -> Response:
        """Commit the write that ``plan`` returns for a current image, if there is one, and return
        the response of the last plan. Raises ServiceError."""
        async with self._writing:
            for _ in range(ATTEMPTS_MAX):
                write, response = await plan(await current_image(self._plane))
                if write is None:
                    return response
                outcome = await self._plane.execute(write, caller=caller)
                if not outcome.stale_catalog:
                    with suppress(ServiceError):  # the change is committed in any case
                        await self._plane.wait_for_version(outcome.version)
                    return response
        raise keeps_changing()
