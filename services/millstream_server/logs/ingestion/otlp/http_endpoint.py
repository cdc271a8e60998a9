"""Serves a request of OTLP/HTTP as a call of the equivalent gRPC method."""

import json
import re
import threading
from collections.abc import Awaitable, Mapping
from functools import partial

import grpc
from google.protobuf import json_format
from google.protobuf.message import Message

from millstream.transport.header_fields import Fields
from millstream.transport.messages import Decompress, MessageFault, decompress_if_small
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.otlp.json_export import JsonExport
from millstream_server.logs.ingestion.otlp.layout import EXPORT_BYTES_MAX
from millstream_server.logs.ingestion.otlp.rejections import RejectionReports
from millstream_server.runtime.rpc.encodings import ENCODINGS
from millstream_server.runtime.transport.exchange import HttpRequest
from millstream_server.runtime.web.call import WebCall, WebContext
from millstream_server.runtime.web.error_responses import http_status_of, retry_fields
from millstream_server.runtime.web.response import JSON, respond_whole
from millstream_server.runtime.web.routes import HttpError, HttpRoute, path_of
from millstream_server.runtime.web.statuses import Status

LOGS_PATH = "/v1/logs"
PROTOBUF = b"application/x-protobuf"
_RPC_PATH = re.compile(rb"/\w+\.[\w.]+/\w+")


def routes_of(
    methods: Mapping[str, str], rejections: RejectionReports
) -> list[HttpRoute[WebContext]]:
    """Return the routes that call the gRPC method of each path, and a route for wrong paths."""

    def reject(context: WebContext, rejection: HttpError) -> None:
        _ExportTranslation(context, rejections).fail(
            rejection.http_status, Status.of(rejection.error)
        )

    routes = [
        HttpRoute(path, {b"POST": partial(_export, method, rejections)}, reject)
        for path, method in methods.items()
    ]
    return [*routes, HttpRoute(_looks_like_export, {b"POST": _reject_path}, reject)]


def _looks_like_export(request: HttpRequest) -> bool:
    return not _RPC_PATH.match(request.path) and content_type_of(request) in (PROTOBUF, JSON)


async def _reject_path(context: WebContext) -> None:
    raise HttpError(
        404,
        Reason.INVALID_REQUEST,
        f"the path {path_of(context.request)!r} does not exist: send OTLP logs to {LOGS_PATH}. "
        "Exporters append this path to OTEL_EXPORTER_OTLP_ENDPOINT, but use "
        "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT as it is",
    )


def _export(method: str, rejections: RejectionReports, context: WebContext) -> Awaitable[None]:
    if content_type_of(context.request) not in (PROTOBUF, JSON):
        message = f"content-type must be {PROTOBUF.decode()} or {JSON.decode()}"
        raise HttpError(415, Reason.INVALID_REQUEST, message)
    encoding = _encoding(context.request)
    if encoding != b"identity" and encoding not in ENCODINGS:
        known = b", ".join(ENCODINGS)
        context.fields.append((b"accept-encoding", known))
        message = f"content-encoding must be one of identity, {known.decode()}"
        raise HttpError(415, Reason.INVALID_REQUEST, message)
    translation = _ExportTranslation(context, rejections, ENCODINGS.get(encoding))
    return WebCall(context, method, translation).run()


class _ExportTranslation:
    """Implements ``Translation``. The response has the content type of the request."""

    def __init__(
        self,
        context: WebContext,
        rejections: RejectionReports,
        decompress: Decompress | None = None,
    ) -> None:
        self._context = context
        self._peer = context.request.peer
        self._rejections = rejections
        self._decompress = decompress
        self._of_logs = path_of(context.request) == LOGS_PATH
        self._is_json = content_type_of(context.request) != PROTOBUF
        self._json: JsonExport | None = None
        self._response = b""

    def timeout_s(self) -> None:
        """OTLP/HTTP has no header for a timeout."""

    async def request(self, body: bytes) -> bytes:
        if not self._of_logs:  # the call fails, whatever the body contains
            return b""
        if self._decompress is not None:
            body = await self._decompressed(self._decompress, body)
        if not self._is_json:
            return body
        abandoned = threading.Event()
        convert = partial(JsonExport, is_abandoned=abandoned.is_set)
        try:
            self._json = await self._context.converter.request(convert, body)
        finally:
            abandoned.set()
        return self._json.take_request()

    async def _decompressed(self, decompress: Decompress, body: bytes) -> bytes:
        try:
            small = decompress_if_small(decompress, body, EXPORT_BYTES_MAX)
            if small is not None:
                return small
            return await self._context.decompressor.request(
                lambda data: decompress(data, EXPORT_BYTES_MAX), body, slow=True
            )
        except MessageFault as fault:
            if fault.code is not grpc.StatusCode.RESOURCE_EXHAUSTED:
                raise ServiceError(Reason.INVALID_REQUEST, str(fault)) from None
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"the decompressed export exceeds {EXPORT_BYTES_MAX} bytes: send smaller batches",
            ) from None

    def begin(self) -> None:
        """The headers depend on the status."""

    async def send(self, message: bytes) -> None:
        self._response = message

    def end(self, status: Status) -> None:
        if status.code is not grpc.StatusCode.OK:
            self.fail(http_status_of(status), status)
        elif self._json is None:
            self._respond(200, self._response, [])
        else:
            if self._json.rejected:  # the broker has not seen these records
                self._rejections.note_records(
                    self._peer, self._json.rejected, self._json.first_problem
                )
            self._respond(200, as_json(self._json.response(self._response)), [])

    def fail(self, http_status: int, status: Status) -> None:
        """Send an error. A permanent one is also reported."""
        proto = status.proto
        retry = retry_fields(http_status, proto)
        if not retry:
            self._rejections.note_export(self._peer, status.message, of_logs=self._of_logs)
        body = as_json(proto) if self._is_json else proto.SerializeToString()
        self._respond(http_status, body, retry)

    def _respond(self, http_status: int, body: bytes, fields: Fields) -> None:
        context = self._context
        content_type = JSON if self._is_json else PROTOBUF
        respond_whole(context.exchange, http_status, context.fields + fields, content_type, body)


def as_json(message: Message) -> bytes:
    """Encode a response or a ``google.rpc.Status`` as JSON."""
    if not message.ListFields():  # the usual response
        return b"{}"
    return json.dumps(json_format.MessageToDict(message), ensure_ascii=False).encode()


def content_type_of(request: HttpRequest) -> bytes:
    """Return the content type of a request, without its parameters."""
    return dict(request.fields).get(b"content-type", b"").partition(b";")[0].strip().lower()


def _encoding(request: HttpRequest) -> bytes:
    return dict(request.fields).get(b"content-encoding", b"").lower() or b"identity"
