"""The interface through which the table of calls authenticates and authorizes its callers."""

from contextlib import AbstractAsyncContextManager
from typing import Any, Protocol

import grpc

from millstream_server.runtime.rpc.callers import Caller, Context
from millstream_server.runtime.rpc.rows import MethodRow, RequestStream

#: The message of the cancellation with which ``CallGate.watching`` interrupts a call. The client is
#: still connected, so the handler may send its pending results before it passes this on.
ACCESS_LOST = "access lost"


class CallGate(Protocol):
    """Implemented by ``security.serving.guard.Guard``."""

    async def admit(self, caller: Caller, row: MethodRow, context: Context) -> Caller:
        """Return a client with its ``login`` and its ``access``. The client has called this node,
        or another node has forwarded its call. Raises ServiceError."""

    def watching(self, caller: Caller, *, resumable: bool) -> AbstractAsyncContextManager[None]:
        """Interrupt the body with a ServiceError if the caller loses its access. If the call is
        ``resumable``, the error is retriable, and the client learns the details from its next call.
        """


class CallThrottle(Protocol):
    """Implemented by ``security.quotas.calls.CallQuotas``."""

    @property
    def active(self) -> bool:
        """False while the cluster has no quotas."""

    async def admit(self, caller: Caller, row: MethodRow, context: Context, size: int) -> Caller:
        """Delay and charge a call whose only request has ``size`` bytes, and return the caller with
        its ``account``. Raises ServiceError if a quota is still exceeded after the delay."""


class CheckedStream:
    """Authorizes each request of a stream before the handler receives it. It has no ``read_each``,
    because a check may have to wait for the metadata."""

    def __init__(self, stream: RequestStream, row: MethodRow, caller: Caller) -> None:
        self._stream = stream
        self._resources = row.resources
        self._access = caller.access
        self.write = stream.write
        self.send_initial_metadata = stream.send_initial_metadata

    async def read(self) -> Any:
        """Return the next request after checking its permissions. Raises ServiceError if it is
        denied."""
        request = await self._stream.read()
        if request is not grpc.aio.EOF:
            await self._access.check(self._resources(request))
        return request
