"""The route ``tail``: sends the recent lines of a query over a WebSocket, and then new lines."""

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

import grpc
from msgspec.json import encode
from wsproto.frame_protocol import CloseReason

from millstream.v1.loki_query_service_pb2 import QueryLokiResponse
from millstream_server.runtime.web.call import WebCall, WebContext
from millstream_server.runtime.web.statuses import Status
from millstream_server.runtime.web.websocket import WebSocket
from millstream_server.search.logql.calls.checks import check_queries
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.lines import follow_lines
from millstream_server.search.loki import encoding
from millstream_server.search.loki.http_endpoint import request_of, respond_error, serve_query
from millstream_server.search.loki.parameters import HOUR_NS, Parameters
from millstream_server.search.loki.service import METHOD

# A message ends with the line that reaches this size. Other tasks run between messages.
_MESSAGE_BYTES = 32 * 1024
_CLOSE_CODES = {
    grpc.StatusCode.OK: CloseReason.NORMAL_CLOSURE,
    grpc.StatusCode.UNAVAILABLE: CloseReason.GOING_AWAY,
    grpc.StatusCode.INVALID_ARGUMENT: CloseReason.POLICY_VIOLATION,
    grpc.StatusCode.UNAUTHENTICATED: CloseReason.POLICY_VIOLATION,
    grpc.StatusCode.PERMISSION_DENIED: CloseReason.POLICY_VIOLATION,
    grpc.StatusCode.RESOURCE_EXHAUSTED: CloseReason.TRY_AGAIN_LATER,
}


async def serve_tail(context: WebContext) -> None:
    """Respond to a WebSocket handshake. Raises HttpError for any other request."""
    if context.request.anonymous is None:
        await WebCall(context, METHOD, _Tail(context)).run()
    else:  # The login has failed, and the port has dropped the headers of the handshake.
        await serve_query(context)


async def tail_messages(context: QueryContext, parameters: Parameters) -> AsyncGenerator[bytes]:
    """Yield the messages. An empty one only shows that the query is running.

    Loki's ``delay_for`` waits for late lines. It is not needed here, because new lines are found by
    their offsets.
    """
    query = parameters.log_query()
    categorized = parameters.categorized
    start_ns = parameters.time_ns("start", parameters.now_ns - HOUR_NS)
    warnings = await check_queries(context, query)
    sent_notes: list[str] = []
    async with aclosing(follow_lines(context, query, start_ns, limit=parameters.limit())) as steps:
        async for lines in steps:
            streams = bytearray()
            for entry in lines.entries:
                if len(streams) >= _MESSAGE_BYTES:
                    yield _message(streams, (), categorized)
                    streams.clear()
                # Each line is a stream of its own, to keep the order of lines with other labels.
                streams += b"".join(encoding.streams([entry], categorized=categorized))[1:-1] + b","
            warnings += lines.warnings + [note for note in context.notes if note not in sent_notes]
            sent_notes = context.notes
            yield _message(streams, warnings, categorized) if streams or warnings else b""
            warnings.clear()


def _message(streams: bytearray, warnings: Sequence[str], categorized: bool) -> bytes:
    flags = b'"encodingFlags":["categorize-labels"],' if categorized else b""
    notices = b',"warnings":%s' % encode(warnings) if warnings else b""
    return b'{%s"streams":[%s]%s}' % (flags, streams.removesuffix(b","), notices)


class _Tail:
    """Implements ``Translation``."""

    def __init__(self, context: WebContext) -> None:
        self._context = context
        self._socket = WebSocket(context)

    def timeout_s(self) -> None:
        """A client stops its query by closing the WebSocket."""

    async def request(self, body: bytes) -> bytes:
        return request_of(self._context.request)

    def begin(self) -> None:
        """The handshake waits for the first message, so that a rejection has an HTTP status."""

    async def send(self, message: bytes) -> None:
        if not self._socket.accepted:
            self._socket.accept()
        text = QueryLokiResponse.FromString(message).json.decode()
        if text:
            await self._socket.send(text)

    def end(self, status: Status) -> None:
        if self._socket.accepted:
            code = _CLOSE_CODES.get(status.code, CloseReason.INTERNAL_ERROR)
            self._socket.close(code, status.message)
        else:
            respond_error(self._context, status)
