"""Serves a request of OTLP/HTTP as a call of the equivalent gRPC method."""

import re
import threading
from functools import partial
from typing import TYPE_CHECKING

import grpc

from millstream.transport.header_fields import Fields
from millstream.transport.messages import Decompress, MessageFault, decompress_if_small
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.otlp.http_responses import (
    as_json,
    http_status_of,
    retry_fields,
)
from millstream_server.logs.ingestion.otlp.services import (
    EXPORT_BYTES_MAX,
    LOGS_METHOD,
    LOGS_PATH,
    METHODS,
)
from millstream_server.runtime.rpc.encodings import ENCODINGS
from millstream_server.runtime.rpc.refused_peers import OnExportRefused
from millstream_server.runtime.transport.exchange import Exchange, Request
from millstream_server.runtime.transport.server_call import FindHandler
from millstream_server.runtime.web.call import WebCall
from millstream_server.runtime.web.converter import Converter
from millstream_server.runtime.web.response import JSON, respond_whole
from millstream_server.runtime.web.statuses import Status

if TYPE_CHECKING:
    from millstream_server.logs.ingestion.otlp.from_json.export import JsonExport

_PROTOBUF = b"application/x-protobuf"
_RPC_PATH = re.compile(rb"/\w+\.[\w.]+/\w+")


def is_otlp(request: Request) -> bool:
    """True for a request to a path of OTLP, and for one that looks like an export to a wrong
    path."""
    return _path(request) in METHODS or (
        _content_type(request) in (_PROTOBUF, JSON) and not _RPC_PATH.match(request.path)
    )


class OtlpEndpoint:
    """Handles the requests for which ``is_otlp`` is true."""

    def __init__(
        self, converter: Converter, on_refused: OnExportRefused, patience_s: float
    ) -> None:
        """See ``WebFront``."""
        self._converter = converter
        # A thread of its own, so that compressed Protobuf does not wait for the conversion of JSON.
        # It is only one, because a small body may expand to the largest size.
        self._unpacker = Converter(class_bounds_bytes=())
        self._on_refused = on_refused
        self._patience_s = patience_s

    def close(self) -> None:
        """Stop the thread that decompresses."""
        self._unpacker.close()

    async def answer(
        self, find_handler: FindHandler, request: Request, exchange: Exchange, fields: Fields
    ) -> None:
        """Serve a POST request. The response includes the header ``fields``."""
        method, encoding = METHODS.get(_path(request)), _encoding(request)
        if method is None:
            http_status = 404
            why = (
                f"the path {_path(request)!r} does not exist: send OTLP logs to {LOGS_PATH}. "
                "Exporters append this path to OTEL_EXPORTER_OTLP_ENDPOINT, but use "
                "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT as it is"
            )
        elif _content_type(request) not in (_PROTOBUF, JSON):
            http_status = 415
            why = f"content-type must be {_PROTOBUF.decode()} or {JSON.decode()}"
        elif encoding != b"identity" and encoding not in ENCODINGS:
            http_status, known = 415, b", ".join(ENCODINGS)
            why = f"content-encoding must be one of identity, {known.decode()}"
            fields = [*fields, (b"accept-encoding", known)]
        else:
            reply = _Reply(request, exchange, fields, self._on_refused)
            export = _Export(
                method, ENCODINGS.get(encoding), reply, self._unpacker, self._converter
            )
            await WebCall(request, method, export).run(exchange, find_handler, self._patience_s)
            return
        error = ServiceError(Reason.INVALID_REQUEST, why)
        self.reject(request, exchange, fields, http_status, error)

    def reject(
        self,
        request: Request,
        exchange: Exchange,
        fields: Fields,
        http_status: int,
        error: ServiceError,
    ) -> None:
        """Respond to a request that does not become a call."""
        _Reply(request, exchange, fields, self._on_refused).fail(http_status, Status.of(error))


class _Reply:
    """Sends the response in the encoding of its request."""

    def __init__(
        self,
        request: Request,
        exchange: Exchange,
        fields: Fields,
        on_refused: OnExportRefused,
    ) -> None:
        self.is_json = _content_type(request) != _PROTOBUF
        self._exchange = exchange
        self._fields = fields
        #: Reports a rejection, given its reason and the ``records`` of ``note_export``.
        self.note = partial(on_refused, request.peer, METHODS.get(_path(request), ""))

    def send(self, http_status: int, body: bytes, fields: Fields) -> None:
        content_type = JSON if self.is_json else _PROTOBUF
        respond_whole(self._exchange, http_status, self._fields + fields, content_type, body)

    def fail(self, http_status: int, status: Status) -> None:
        """Send an error. A permanent one is also reported."""
        proto = status.proto
        retry = retry_fields(http_status, proto)
        if not retry:
            self.note(status.message, 0)
        body = as_json(proto) if self.is_json else proto.SerializeToString()
        self.send(http_status, body, retry)


class _Export:
    """Implements ``Translation``."""

    def __init__(
        self,
        method: str,
        decompress: Decompress | None,
        reply: _Reply,
        unpacker: Converter,
        converter: Converter,
    ) -> None:
        self._method = method
        self._decompress = decompress
        self._reply = reply
        self._unpacker = unpacker
        self._converter = converter
        self._json: JsonExport | None = None
        self._response = b""

    def timeout_s(self) -> None:
        """OTLP/HTTP has no header for a timeout."""

    async def request(self, body: bytes) -> bytes:
        if self._method != LOGS_METHOD:  # the call fails, whatever the body contains
            return b""
        if self._decompress is not None:
            body = await self._unpacked(self._decompress, body)
        if not self._reply.is_json:
            return body
        # A node without the broker role does not load OpenTelemetry's messages at its start.
        from millstream_server.logs.ingestion.otlp.from_json.export import JsonExport

        abandoned = threading.Event()
        convert = partial(JsonExport, is_abandoned=abandoned.is_set)
        try:
            self._json = await self._converter.request(convert, body)
        finally:
            abandoned.set()
        return self._json.take_request()

    async def _unpacked(self, decompress: Decompress, body: bytes) -> bytes:
        try:
            small = decompress_if_small(decompress, body, EXPORT_BYTES_MAX)
            if small is not None:
                return small
            return await self._unpacker.request(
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
            self._reply.fail(http_status_of(status), status)
        elif self._json is None:
            self._reply.send(200, self._response, [])
        else:
            if self._json.rejected:  # the broker has not seen these records
                self._reply.note(self._json.first_problem, self._json.rejected)
            self._reply.send(200, as_json(self._json.response(self._response)), [])


def _path(request: Request) -> str:
    return request.path.partition(b"?")[0].decode("latin-1")


def _content_type(request: Request) -> bytes:
    return dict(request.fields).get(b"content-type", b"").partition(b";")[0].strip().lower()


def _encoding(request: Request) -> bytes:
    return dict(request.fields).get(b"content-encoding", b"").lower() or b"identity"
