"""This node's own request sessions, for writes whose callers gave no request id.

They make this node's retries exactly-once. Each session has only one request in flight, so the
controller still has its response. Several sessions allow several concurrent writes.
"""

import asyncio

from millstream_metadata.decisions.decide import request_id_of
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.session.controller_client import ControllerClient, WriteOutcome
from millstream_server.runtime.rpc.callers import Caller


class _RequestSession:
    def __init__(self) -> None:
        self.session_id = 0
        self.sequence = 0


class RequestSessions:
    """Executes writes and gives each one a request id."""

    def __init__(self, client: ControllerClient, sessions_max: int) -> None:
        self._client = client
        self._idle = [_RequestSession() for _ in range(sessions_max)]
        self._free = asyncio.Semaphore(sessions_max)

    async def execute(
        self, request: pb.ExecuteRequest, timeout_ms: int, caller: Caller | None = None
    ) -> pb.ExecuteResponse:
        """Execute a write. A write that has a request id, or cannot have one, is sent unchanged."""
        kind = request.WhichOneof("kind")
        body = getattr(request, kind) if kind is not None else None
        takes_id = body is not None and "request_id" in body.DESCRIPTOR.fields_by_name
        if not takes_id or request_id_of(request) is not None:
            return await self._client.execute(request, timeout_ms, caller=caller)
        async with self._free:
            session = self._idle.pop()
            try:
                return await self._execute_in(session, request, timeout_ms, caller)
            finally:
                self._idle.append(session)

    async def _execute_in(
        self,
        session: _RequestSession,
        request: pb.ExecuteRequest,
        timeout_ms: int,
        caller: Caller | None,
    ) -> pb.ExecuteResponse:
        for _ in range(2):
            if not session.session_id:
                await self._open(session, timeout_ms)
            session.sequence += 1
            own = pb.ExecuteRequest()
            own.CopyFrom(request)
            kind = own.WhichOneof("kind")
            assert kind is not None
            request_id = getattr(own, kind).request_id
            request_id.session_id, request_id.sequence = session.session_id, session.sequence
            outcome = WriteOutcome()
            try:
                return await self._client.execute(own, timeout_ms, outcome, caller=caller)
            except ServiceError as error:
                if error.reason != Reason.UNKNOWN_SESSION:
                    raise
                session.session_id = session.sequence = 0
                if outcome.unknown:
                    raise ServiceError(
                        Reason.QUORUM_UNAVAILABLE, "the write may have taken effect"
                    ) from None
        raise ServiceError(
            Reason.UNKNOWN_SESSION, "request sessions expire as soon as they are opened"
        )

    async def _open(self, session: _RequestSession, timeout_ms: int) -> None:
        request = pb.ExecuteRequest()
        request.open_request_session.SetInParent()
        response = await self._client.execute(request, timeout_ms)
        session.session_id = response.open_request_session.session_id
        session.sequence = 0
