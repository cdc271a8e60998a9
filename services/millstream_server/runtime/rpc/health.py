"""The health service of gRPC (grpc.health.v1).

grpcio's implementation stops notifying the other watchers of an entry once one of them leaves, and
its shutdown waits for watchers that do not read.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
from grpc_health.v1 import health_pb2 as pb

from millstream_server.runtime.rpc.access import Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.errors import PlainStatus
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows

_STATUS = pb.HealthCheckResponse


class HealthServicer:
    """Holds the serving status of each entry. Runs on the event loop."""

    def __init__(self) -> None:
        self._serving: dict[str, bool] = {}
        # Set, and replaced, whenever something changes.
        self._changed = asyncio.Event()
        self._shut_down = False

    def set(self, name: str, *, serving: bool) -> None:
        """Set the status of an entry to SERVING or NOT_SERVING."""
        if not self._shut_down:
            self._serving[name] = serving
            self._notify()

    def shut_down(self) -> None:
        """Set all entries to NOT_SERVING, and ignore later calls of ``set``."""
        self._shut_down = True
        self._serving = dict.fromkeys(self._serving, False)
        self._notify()

    def _notify(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def check(self, request: Any, caller: Caller) -> Any:
        """Return the status of an entry."""
        serving = self._serving.get(request.service)
        if serving is None:
            raise PlainStatus(grpc.StatusCode.NOT_FOUND, f"unknown service {request.service!r}")
        return _STATUS(status=_STATUS.SERVING if serving else _STATUS.NOT_SERVING)

    async def watch(self, request: Any, caller: Caller) -> AsyncIterator[Any]:
        """Yield the status of an entry, and then each change of it."""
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


# Neither quotas nor overload may delay a probe, or Kubernetes restarts the node.
HEALTH_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["Health"],
    MethodRow(
        "Check",
        HealthServicer.check,
        Operation.NONE,
        always(),
        needs_login=False,
        quotas=None,
        urgent=True,
    ),
    MethodRow(
        "Watch", HealthServicer.watch, Operation.NONE, always(), needs_login=False, quotas=None
    ),
)
