"""Serves ``POST /v1/lines`` as a call of `WriteLines`.

The route accepts the content types of HTML forms, because curl sends one by default. Browsers send
``Origin`` with every POST, and the port rejects other origins before it runs a route.
"""

import json
from functools import partial

import grpc

from millstream.transport.header_fields import Fields
from millstream.v1.line_service_pb2 import WriteLinesResponse
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.entries.decompression import compression_of
from millstream_server.logs.ingestion.line_service import BODY_BYTES_MAX
from millstream_server.logs.ingestion.text.upload import request_of, too_large
from millstream_server.runtime.web.call import WebCall, WebContext
from millstream_server.runtime.web.error_responses import http_status_of, retry_fields
from millstream_server.runtime.web.response import JSON, respond_whole
from millstream_server.runtime.web.routes import HttpError, HttpRoute
from millstream_server.runtime.web.statuses import Status

LINES_PATH = "/v1/lines"
_ENCODINGS = (b"identity", b"gzip", b"zstd")
_BODY_LIMIT = f"{BODY_BYTES_MAX >> 20} MiB"
_HOW = "POST the lines as the body, as with curl --data-binary @FILE"
_LENGTH_DIGITS_MAX = 20


def route_of(method: str) -> HttpRoute[WebContext]:
    """Return the route, given the path of the gRPC method."""
    handlers = dict.fromkeys((b"GET", b"PUT"), _reject_method)
    return HttpRoute(LINES_PATH, {**handlers, b"POST": partial(_post, method)})


async def _reject_method(context: WebContext) -> None:
    context.fields.append((b"allow", b"OPTIONS, POST"))
    raise HttpError(405, Reason.UNSUPPORTED, _HOW)


async def _post(method: str, context: WebContext) -> None:
    fields = dict(context.request.fields)
    if fields.get(b"content-type", b"").lower().startswith(b"multipart/"):
        raise HttpError(415, Reason.INVALID_REQUEST, f"multipart forms are not supported: {_HOW}")
    encoding = fields.get(b"content-encoding", b"").lower() or b"identity"
    if encoding not in _ENCODINGS:
        context.fields.append((b"accept-encoding", b", ".join(_ENCODINGS)))
        raise HttpError(415, Reason.INVALID_REQUEST, "content-encoding must be gzip or zstd")
    translation = _UploadTranslation(context, is_compressed=encoding != b"identity")
    length = fields.get(b"content-length", b"")[:_LENGTH_DIGITS_MAX]
    if length.isdigit() and int(length) > BODY_BYTES_MAX:  # curl has not sent the body yet
        translation.end(Status.of(too_large(_BODY_LIMIT)))
    else:
        await WebCall(context, method, translation).run()


class _UploadTranslation:
    """Implements ``Translation``. Errors have the format of Connect."""

    def __init__(self, context: WebContext, *, is_compressed: bool) -> None:
        self._context = context
        self._is_compressed = is_compressed
        self._response = WriteLinesResponse()

    def timeout_s(self) -> None:
        """The route has no header for a timeout."""

    async def request(self, body: bytes) -> bytes:
        request = request_of(self._context.request.path.partition(b"?")[2])
        if body and self._is_compressed and not compression_of(body):
            problem = "the request has a content-encoding, but its body is not compressed"
            raise ServiceError(Reason.INVALID_REQUEST, problem)
        request.text = body
        return request.SerializeToString()

    def begin(self) -> None:
        """The headers depend on the status."""

    async def send(self, message: bytes) -> None:
        self._response.ParseFromString(message)

    def end(self, status: Status) -> None:
        if status.code is grpc.StatusCode.OK:
            present = {field.json_name: value for field, value in self._response.ListFields()}
            self._respond(200, json.dumps({"stored": 0, "rejected": 0, **present}).encode(), [])
            return
        # The transport's errors have no trailers, and do not say what to do.
        if status.code is grpc.StatusCode.RESOURCE_EXHAUSTED and not status.trailers:
            status = Status.of(too_large(_BODY_LIMIT))
        elif status.code is grpc.StatusCode.DEADLINE_EXCEEDED and not status.trailers:
            problem = (
                f"the body did not end within {self._context.body_timeout_s:g} s, and nothing was "
                "stored: send a stream of lines with 'millstream ship'"
            )
            status = Status(status.code, problem, [])
        http_status = http_status_of(status)
        self._respond(http_status, status.connect_error(), retry_fields(http_status, status.proto))

    def _respond(self, http_status: int, body: bytes, fields: Fields) -> None:
        context = self._context
        respond_whole(context.exchange, http_status, context.fields + fields, JSON, body + b"\n")
