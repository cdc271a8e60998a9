"""How the handlers of this package reach ``SecurityService``."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from millstream_metadata.security.log_topics import ClusterLogTopics
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.security.serving.servicer import SecurityServicer


class Service:
    """Calls the methods of the node's servicer. A simulated node has none."""

    def __init__(self, servicer: SecurityServicer | None) -> None:
        self._servicer = servicer

    @property
    def log_topics(self) -> ClusterLogTopics:
        """The topics to which the ACLs for ``@logs`` apply."""
        return ClusterLogTopics() if self._servicer is None else self._servicer.log_topics

    async def call[Response](
        self,
        method: Callable[[SecurityServicer, Any, Caller], Awaitable[Response]],
        grpc_request: Any,
        call: Call,
    ) -> Response:
        """Serve the equivalent gRPC request, and write its audit line if the route has one. Raises
        ServiceError."""
        if self._servicer is None:
            raise ServiceError(Reason.UNSUPPORTED, "this node does not serve SecurityService")
        await asyncio.sleep(0)  # thousands of parts may be rejected without waiting for anything
        work = method(self._servicer, grpc_request, call.caller)
        return await (work if call.audit is None else call.audited(grpc_request, work, bytes.hex))


def invalid(problem: str) -> ServiceError:
    """Return the error for a request that has no equivalent in gRPC."""
    return ServiceError(Reason.INVALID_REQUEST, problem)
