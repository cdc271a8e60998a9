"""Writes and reads ``__alert_history`` through its leader, which need not be the evaluator."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from millstream.v1.alert_service_pb2 import AlertEvent
from millstream_metadata.image import ALERT_HISTORY_TOPIC
from millstream_protocol.v1 import alert_evaluator_service_pb2 as pb
from millstream_server.alerts.evaluator.context import AlertContext
from millstream_server.alerts.storage.history_lines import event_in
from millstream_server.cluster.node_calls import unless_fenced
from millstream_server.runtime.rpc.forwarding import forward

#: The number of lines in one request or response.
PAGE_LINES = 200
_TIMEOUT_S = 10.0


class AlertHistory:
    """The methods raise ServiceError."""

    def __init__(self, context: AlertContext) -> None:
        self._context = context

    async def append(self, lines: Sequence[bytes]) -> None:
        """Append at most ``PAGE_LINES`` lines."""
        await self._call("AppendHistory", self.append_here, pb.AppendHistoryRequest(lines=lines))

    async def newest(
        self, is_visible: Callable[[AlertEvent], bool], since_ms: int, limit: int
    ) -> list[AlertEvent]:
        """Return events, newest first, without the duplicates that a failover leaves."""
        events: dict[bytes, AlertEvent] = {}
        request = pb.ReadHistoryRequest(since_ms=since_ms)
        while len(events) < limit:
            page = await self._call("ReadHistory", self.read_here, request)
            if not page.lines:
                break
            for line in reversed(page.lines):
                event = event_in(line)
                if event.time_ms >= since_ms and is_visible(event):
                    events[line] = event
            request.end_offset = page.start_offset
            await asyncio.sleep(0)
        return sorted(events.values(), key=lambda event: -event.time_ms)[:limit]

    async def append_here(self, request: pb.AppendHistoryRequest) -> pb.AppendHistoryResponse:
        """Serve `AppendHistory`."""
        if request.lines:
            await self._context.history_log.append([(None, line) for line in request.lines], None)
        return pb.AppendHistoryResponse()

    async def read_here(self, request: pb.ReadHistoryRequest) -> pb.ReadHistoryResponse:
        """Serve `ReadHistory`."""
        log = self._context.history_log
        offsets = log.offsets()
        if request.HasField("end_offset"):
            offsets = range(offsets.start, min(offsets.stop, request.end_offset))
        while True:
            page = offsets[-PAGE_LINES:]
            offsets = offsets[:-PAGE_LINES]
            records = [record async for portion in log.read(page) for record in portion]
            if records or not offsets:  # An erasure may have emptied the page.
                break
        lines = (record.value for record in records if record.timestamp_ms >= request.since_ms)
        return pb.ReadHistoryResponse(lines=lines, start_offset=page.start)

    async def _call[Response](
        self, method: str, serve: Callable[[Any], Awaitable[Response]], request: Any
    ) -> Response:
        context = self._context
        leader_id = context.leader_of(ALERT_HISTORY_TOPIC)
        if leader_id == context.identity.node_id:
            return await serve(request)
        remote = getattr(context.stub(context.cluster.image, leader_id), method)
        call: Awaitable[Response] = forward(remote, request, None, _TIMEOUT_S)
        return await unless_fenced(call, leader_id, lambda: context.cluster.image)
