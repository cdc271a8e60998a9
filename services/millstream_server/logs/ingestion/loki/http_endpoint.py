"""Serves ``POST /loki/api/v1/push`` and ``/api/prom/push`` as a call of `PushStreams`.

Senders retry after 429 and 5xx, and drop the batch after any other status. Many of them do so
without a message, so the node reports every failure too.

If any line is rejected, the others are stored and the status is 400. winston-loki retries after
every error and would duplicate those lines forever, so the decoders reject as little as possible.
"""

from functools import lru_cache

import grpc

from millstream.v1.line_service_pb2 import PushStreamsResponse
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.line_service import BODY_BYTES_MAX
from millstream_server.logs.ingestion.loki.push import PushRequest, too_large
from millstream_server.logs.ingestion.loki.reports import PushReports
from millstream_server.runtime.rpc.requests import BuiltRequest
from millstream_server.runtime.text.tenants import topic_of_tenant
from millstream_server.runtime.web.call import WebContext
from millstream_server.runtime.web.error_responses import http_status_of, retry_fields
from millstream_server.runtime.web.response import JSON, respond_whole
from millstream_server.runtime.web.statuses import Status

_NO_RESPONSE = PushStreamsResponse()
# Most responses differ only in the number of stored lines.
_parse_response = lru_cache(maxsize=64)(PushStreamsResponse.FromString)


class PushTranslation:
    """Implements ``Translation``. Errors are plain text."""

    is_otlp = False

    def __init__(self, context: WebContext, reports: PushReports) -> None:
        self._context = context
        self._reports = reports
        self._response = _NO_RESPONSE

    def timeout_s(self) -> None:
        """The route has no header for a timeout."""

    async def request(self, body: bytes) -> BuiltRequest:
        """Wrap the body, which is still encoded, in a request."""
        fields = dict(self._context.request.fields)
        encoding = fields.get(b"content-encoding", b"").lower().decode("latin-1")
        request = PushRequest(
            body=body,
            topic=_topic_of(fields.get(b"x-scope-orgid", b"").decode("latin-1")),
            is_json=fields.get(b"content-type", b"").lower().startswith(JSON),
            content_encoding="" if encoding == "identity" else encoding,
            is_otlp=self.is_otlp,
        )
        return BuiltRequest(request, len(body))

    def begin(self) -> None:
        """The headers depend on the status."""

    async def send(self, message: bytes) -> None:
        """Keep the response until the status is known."""
        self._response = _parse_response(message)

    def end(self, status: Status) -> None:
        """Respond with 204 if every line was stored, and otherwise report the failure."""
        context = self._context
        if status.code is grpc.StatusCode.OK and not self._response.rejected:
            context.exchange.respond(204, context.fields)
            context.exchange.end(b"")
            return
        status = self._failure(status)
        http_status = http_status_of(status)
        body = f"{status.message}\n".encode()
        self._reports.note_failure(context.request.peer, http_status, status.message)
        fields = context.fields + retry_fields(http_status, status.proto)
        respond_whole(context.exchange, http_status, fields, b"text/plain; charset=utf-8", body)

    def _failure(self, status: Status) -> Status:
        """Return the error for a call that has failed or has rejected lines."""
        response = self._response
        if response.rejected:
            counts = f"lines stored: {response.stored}, rejected: {response.rejected}"
            message = f"{counts}; the first reason: {response.first_error}"
            return Status(grpc.StatusCode.INVALID_ARGUMENT, message, [])
        if status.code is grpc.StatusCode.RESOURCE_EXHAUSTED and not status.trailers:
            # The transport's error does not say what to do.
            return Status.of(too_large(f"{BODY_BYTES_MAX >> 20} MiB"))
        return status


def _topic_of(tenant: str) -> str:
    """Return the topic that ``X-Scope-OrgID`` selects. Raises ServiceError."""
    if "|" in tenant:
        raise ServiceError(Reason.INVALID_REQUEST, "X-Scope-OrgID must name one tenant in a push")
    return topic_of_tenant(tenant)
