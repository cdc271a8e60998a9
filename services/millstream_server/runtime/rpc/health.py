"""The health service of gRPC (grpc.health.v1).

grpcio's own stops notifying the other watchers of an entry once one of them leaves, and its
shutdown waits for watchers that do not read.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
from grpc_health.v1 import health_pb2 as pb
from grpc_health.v1 import health_pb2_grpc as pb_grpc

SERVICE_NAME: str = pb.DESCRIPTOR.services_by_name["Health"].full_name
_STATUS = pb.HealthCheckResponse
_Context = grpc.aio.ServicerContext[Any, Any]


class HealthServicer(pb_grpc.HealthServicer):  # type: ignore[misc] # its stubs are incomplete
    """Entries by name, and whether each serves. On the event loop."""

    def __init__(self) -> None:
        self._serving: dict[str, bool] = {}
        # Set, and replaced, whenever something changes.
        self._changed = asyncio.Event()
        self._shut_down = False

    def set(self, name: str, *, serving: bool) -> None:
        """Answer checks of an entry with SERVING or NOT_SERVING."""
        if not self._shut_down:
            self._serving[name] = serving
            self._notify()

    def shut_down(self) -> None:
        """Nothing serves any more, whatever ``set`` is called with."""
        self._shut_down = True
        self._serving = dict.fromkeys(self._serving, False)
        self._notify()

    def _notify(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def Check(self, request: Any, context: _Context) -> Any:
        """See the proto."""
        serving = self._serving.get(request.service)
        if serving is None:
            await context.abort(grpc.StatusCode.NOT_FOUND, f"there is no entry {request.service!r}")
        return _STATUS(status=_STATUS.SERVING if serving else _STATUS.NOT_SERVING)

    async def Watch(self, request: Any, context: _Context) -> AsyncIterator[Any]:
        """See the proto."""
        sent = None
        while True:
            changed = self._changed
            serving = self._serving.get(request.service)
            status = _STATUS.SERVING if serving else _STATUS.NOT_SERVING
            if serving is None:
                status = _STATUS.SERVICE_UNKNOWN
            if status != sent:
                yield _STATUS(status=status)
                sent = status
            await changed.wait()
