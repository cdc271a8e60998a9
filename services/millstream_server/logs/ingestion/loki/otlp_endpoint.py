"""Serves ``POST /otlp/v1/logs`` as a call of `PushStreams`, with the responses of OTLP/HTTP."""

import grpc
from google.protobuf.message import Message

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.loki.http_endpoint import PushTranslation
from millstream_server.logs.ingestion.otlp.http_endpoint import PROTOBUF, as_json, content_type_of
from millstream_server.logs.ingestion.otlp.signals import LOGS
from millstream_server.runtime.rpc.requests import BuiltRequest
from millstream_server.runtime.web.error_responses import http_status_of, retry_fields
from millstream_server.runtime.web.response import JSON, respond_whole
from millstream_server.runtime.web.statuses import Status


class OtlpPushTranslation(PushTranslation):
    """Implements ``Translation``. The response has the content type of the request."""

    is_otlp = True

    async def request(self, body: bytes) -> BuiltRequest:
        """Wrap the body, which is still encoded, in a request."""
        if content_type_of(self._context.request) not in (PROTOBUF, JSON):
            message = f"content-type must be {PROTOBUF.decode()} or {JSON.decode()}"
            raise ServiceError(Reason.INVALID_REQUEST, message)
        return await super().request(body)

    def end(self, status: Status) -> None:
        """Respond with 200 unless the call has failed or has rejected every record."""
        result = self._response
        if status.code is not grpc.StatusCode.OK or (result.rejected and not result.stored):
            self._fail(self._failure(status))
            return
        self._respond(200, LOGS.response(result.rejected, result.first_error))

    def _fail(self, status: Status) -> None:
        http_status = http_status_of(status)
        self._reports.note_failure(self._context.request.peer, http_status, status.message)
        self._context.fields += retry_fields(http_status, status.proto)
        self._respond(http_status, status.proto)

    def _respond(self, http_status: int, message: Message) -> None:
        context = self._context
        if content_type_of(context.request) == PROTOBUF:
            content_type, body = PROTOBUF, message.SerializeToString()
        else:
            content_type, body = JSON, as_json(message)
        respond_whole(context.exchange, http_status, context.fields, content_type, body)
