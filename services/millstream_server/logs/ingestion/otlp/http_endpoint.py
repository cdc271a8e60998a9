"""Serves a request of OTLP/HTTP as a call of the equivalent gRPC method."""

import json
import re
import threading
from collections.abc import Awaitable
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
from millstream_server.logs.ingestion.otlp.signals import LOGS, METRICS, SIGNALS, TRACES, Signal
from millstream_server.runtime.rpc.encodings import ENCODINGS
from millstream_server.runtime.transport.exchange import HttpRequest
from millstream_server.runtime.web.call import WebCall, WebContext
from millstream_server.runtime.web.error_responses import http_status_of, retry_fields
from millstream_server.runtime.web.response import JSON, respond_whole
from millstream_server.runtime.web.routes import HttpError, HttpRoute, path_of
from millstream_server.runtime.web.statuses import Status

PROTOBUF = b"application/x-protobuf"
_RPC_PATH = re.compile(rb"/\w+\.[\w.]+/\w+")


def routes_of(rejections: RejectionReports) -> list[HttpRoute[WebContext]]:
    """Return the route of each signal, and a route for wrong paths."""

    def reject(signal: Signal | None, context: WebContext, rejection: HttpError) -> None:
        status = Status.of(rejection.error)
        _respond_with_error(context, rejections, signal, rejection.http_status, status)

    routes = [
        HttpRoute(
            signal.http_path,
            {b"POST": partial(_export, signal, rejections)},
            partial(reject, signal),
        )
        for signal in SIGNALS
    ]
    return [*routes, HttpRoute(_looks_like_export, {b"POST": _reject_path}, partial(reject, None))]


def _looks_like_export(request: HttpRequest) -> bool:
    return not _RPC_PATH.match(request.path) and content_type_of(request) in (PROTOBUF, JSON)


async def _reject_path(context: WebContext) -> None:
    raise HttpError(
        404,
        Reason.INVALID_REQUEST,
        f"the path {path_of(context.request)!r} does not exist: send OTLP logs to "
        f"{LOGS.http_path}, and traces to {TRACES.http_path}. Exporters append these paths to "
        "OTEL_EXPORTER_OTLP_ENDPOINT, but use OTEL_EXPORTER_OTLP_LOGS_ENDPOINT and "
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT as they are",
    )


def _export(signal: Signal, rejections: RejectionReports, context: WebContext) -> Awaitable[None]:
    if content_type_of(context.request) not in (PROTOBUF, JSON):
        message = f"content-type must be {PROTOBUF.decode()} or {JSON.decode()}"
        raise HttpError(415, Reason.INVALID_REQUEST, message)
    encoding = _encoding(context.request)
    if encoding != b"identity" and encoding not in ENCODINGS:
        known = b", ".join(ENCODINGS)
        context.fields.append((b"accept-encoding", known))
        message = f"content-encoding must be one of identity, {known.decode()}"
        raise HttpError(415, Reason.INVALID_REQUEST, message)
    translation = _ExportTranslation(context, rejections, signal, ENCODINGS.get(encoding))
    return WebCall(context, signal.grpc_path, translation).run()


class _ExportTranslation:
    """Implements ``Translation``. The response has the content type of the request."""

    def __init__(
        self,
        context: WebContext,
        rejections: RejectionReports,
        signal: Signal,
        decompress: Decompress | None,
    ) -> None:
        self._context = context
        self._rejections = rejections
        self._decompress = decompress
        self._signal = signal
        self._json: JsonExport | None = None
        self._response = b""

    def timeout_s(self) -> None:
        """OTLP/HTTP has no header for a timeout."""

    async def request(self, body: bytes) -> bytes:
        if self._decompress is not None:
            body = await self._decompressed(self._decompress, body)
        if not _is_json(self._context):
            return body
        abandoned = threading.Event()
        convert = partial(JsonExport, self._signal, is_abandoned=abandoned.is_set)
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
        context = self._context
        export = self._json
        if status.code is not grpc.StatusCode.OK:
            http_status = http_status_of(status)
            _respond_with_error(context, self._rejections, self._signal, http_status, status)
        elif export is None:
            _respond(context, 200, self._response, [])
        else:
            if export.rejected and self._signal is not METRICS:  # the broker has not seen them
                peer = context.request.peer
                self._rejections.note_records(peer, export.rejected, export.first_problem)
            _respond(context, 200, as_json(export.response(self._response)), [])


def _respond_with_error(
    context: WebContext,
    rejections: RejectionReports,
    signal: Signal | None,
    http_status: int,
    status: Status,
) -> None:
    """Send an error. A permanent one is also reported."""
    proto = status.proto
    retry = retry_fields(http_status, proto)
    if not retry:
        rejections.note_export(context.request.peer, signal, status.code, status.message)
    body = as_json(proto) if _is_json(context) else proto.SerializeToString()
    _respond(context, http_status, body, retry)


def _respond(context: WebContext, http_status: int, body: bytes, fields: Fields) -> None:
    content_type = JSON if _is_json(context) else PROTOBUF
    respond_whole(context.exchange, http_status, context.fields + fields, content_type, body)


def _is_json(context: WebContext) -> bool:
    return content_type_of(context.request) != PROTOBUF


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
