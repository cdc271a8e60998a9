"""Handles an HTTP request that is not gRPC: rejects it, serves a preflight or a file of the
console, or runs a call."""

import re
from collections.abc import Callable, Iterable
from contextlib import suppress

from google.protobuf import descriptor_pool
from google.protobuf.descriptor import MethodDescriptor

from millstream.transport import Limits
from millstream.transport.header_fields import HEADER_LIST_BYTES_MAX, Fields, list_bytes
from millstream.transport.windows import HeldBytes
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.otlp.http_endpoint import OtlpEndpoint, is_otlp
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.rpc.refused_peers import OnExportRefused, OnRefused
from millstream_server.runtime.rpc.rows import is_public
from millstream_server.runtime.transport.exchange import Accepted, Exchange, HttpHandler, Request
from millstream_server.runtime.transport.pending_logins import PendingLogins
from millstream_server.runtime.transport.server_call import FindHandler
from millstream_server.runtime.transport.time_budget import Share
from millstream_server.runtime.web import cors
from millstream_server.runtime.web.call import WebCall
from millstream_server.runtime.web.console import Console, authority_of
from millstream_server.runtime.web.converter import Converter
from millstream_server.runtime.web.http1 import Http1Connection
from millstream_server.runtime.web.protocols import WebProtocol
from millstream_server.runtime.web.response import JSON, Response, respond_text, respond_whole
from millstream_server.runtime.web.rpc_translation import RpcTranslation
from millstream_server.runtime.web.statuses import Status

_PATH = re.compile(r"/([\w.]+)/(\w+)", re.ASCII)
_ONLY_POST = "this port serves gRPC, gRPC-Web, Connect and OTLP calls, which are sent with POST"
_ALLOW = (b"allow", b"OPTIONS, POST")
# The paths that a browser requests when a person enters the node's address.
_PAGE_LOAD = (b"/", b"/favicon.ico")
_NO_CONSOLE = "This node does not serve the web console: set console.enable=true on a broker."
_CONTENT_TYPES = (
    "content-type must be application/json or application/proto for a unary method, "
    "application/connect+json or application/connect+proto for a stream, or "
    "application/grpc-web or application/grpc-web-text for either"
)


class _NoCall(Exception):
    """A request that is rejected with an HTTP status, before a protocol applies."""

    def __init__(self, http_status: int, reason: Reason, message: str) -> None:
        self.http_status = http_status
        self.error = ServiceError(reason, message)


class WebFront:
    """See ``Web``."""

    def __init__(
        self,
        origins: Iterable[str],
        on_refused: OnRefused,
        on_export_refused: OnExportRefused,
        patience_s: float = 60.0,
        *,
        console: Console | None = None,
    ) -> None:
        """``on_export_refused`` is called for a rejected OTLP request, and ``on_refused`` for any
        other. Clients get ``patience_s`` for the headers of a request, and again for its body."""
        self._origins = frozenset(origin.encode() for origin in origins)
        self._console = console
        self._on_refused = on_refused
        self._patience_s = patience_s
        self._converter = Converter()
        self._otlp = OtlpEndpoint(self._converter, on_export_refused, patience_s)

    def close(self) -> None:
        """See ``Web``."""
        self._converter.close()
        self._otlp.close()

    def http1_connection(
        self,
        limits: Limits,
        held: HeldBytes,
        share: Share,
        answer: HttpHandler,
        on_lost: Callable[[Accepted], None],
        pending_logins: PendingLogins | None,
    ) -> Accepted:
        """See ``Web``."""
        return Http1Connection(
            limits, held, share, self._patience_s, answer, on_lost, self._on_refused, pending_logins
        )

    async def answer(self, find_handler: FindHandler, request: Request, exchange: Exchange) -> None:
        """See ``Web``."""
        fields: Fields = []
        try:
            fields = self._admit(request)
            if list_bytes(request.fields) > HEADER_LIST_BYTES_MAX:
                message = f"the request headers exceed {HEADER_LIST_BYTES_MAX} bytes"
                raise _NoCall(431, Reason.REQUEST_TOO_LARGE, message)
            if request.method == b"POST" and is_otlp(request):
                await self._otlp.answer(find_handler, request, exchange, fields)
            elif request.method == b"POST":
                await self._call(find_handler, request, exchange, fields)
            elif request.method == b"OPTIONS":
                exchange.respond(204, fields + cors.preflight_fields(dict(request.fields)))
                exchange.end(b"")
            elif self._console is not None and _asks_for_file(request):
                await self._console.answer(request, exchange, self._on_refused)
            elif _asks_for_file(request) and request.path.partition(b"?")[0] in _PAGE_LOAD:
                respond_text(request, exchange, 405, [*fields, _ALLOW], _NO_CONSOLE)
            else:
                # Connect's GET is rejected too, because pages can send it without an origin header.
                fields.append(_ALLOW)
                raise _NoCall(405, Reason.UNSUPPORTED, _ONLY_POST)
        except _NoCall as refusal:
            if request.method != b"HEAD" and is_otlp(request):
                self._otlp.reject(request, exchange, fields, refusal.http_status, refusal.error)
                return
            self._on_refused(request.peer, refusal.error.message)
            body = b"" if request.method == b"HEAD" else Status.of(refusal.error).connect_error()
            respond_whole(exchange, refusal.http_status, fields, JSON, body)

    def _admit(self, request: Request) -> Fields:
        """Check the origin, and return the headers for every response to this caller. The port's
        own origin is checked too, because any page can obtain it by DNS rebinding. Only
        ``ConsoleOrigins`` makes exceptions, and those need no CORS headers."""
        origins = [value for name, value in request.fields if name == b"origin"]
        for origin in origins:
            if origin not in self._origins:
                self._check_is_console(origin.decode("latin-1"), request)
        return cors.response_fields(origins[0]) if origins and origins[0] in self._origins else []

    def _check_is_console(self, origin: str, request: Request) -> None:
        message = f"the origin {origin!r} is not in cors.allowed.origins"
        if self._console is None:
            raise _NoCall(403, Reason.PERMISSION_DENIED, message)
        if not self._console.origins.may_call(origin, authority_of(request)):
            raise _NoCall(403, Reason.PERMISSION_DENIED, f"{message} or console.origins")

    async def _call(
        self, find_handler: FindHandler, request: Request, exchange: Exchange, fields: Fields
    ) -> None:
        bytes_max = MESSAGE_BYTES_MAX if request.anonymous is None else request.anonymous.bytes_max
        protocol = WebProtocol.of(dict(request.fields), bytes_max)
        if protocol is None:
            raise _NoCall(415, Reason.INVALID_REQUEST, _CONTENT_TYPES)
        response = Response(exchange, protocol, fields)
        try:
            method = _method_at(request.path.decode("latin-1"))
        except ServiceError as error:
            response.end(Status.of(error))
            return
        if not protocol.carries(stream=method.server_streaming):
            raise _NoCall(415, Reason.INVALID_REQUEST, _CONTENT_TYPES)
        translation = RpcTranslation(method, protocol, response, self._converter)
        call = WebCall(request, request.path.decode(), translation)
        await call.run(exchange, find_handler, self._patience_s)


def _asks_for_file(request: Request) -> bool:
    """True for a GET or HEAD request, unless it is a call that was sent with the wrong method."""
    is_call = is_otlp(request) or is_public(request.path.decode("latin-1"))
    return request.method in (b"GET", b"HEAD") and not is_call


def _method_at(path: str) -> MethodDescriptor:
    """Raises ServiceError unless the method is public and takes one request."""
    method: MethodDescriptor | None = None
    if is_public(path) and (match := _PATH.fullmatch(path)):
        with suppress(KeyError):
            method = descriptor_pool.Default().FindServiceByName(match[1]).methods_by_name[match[2]]
    if method is None:
        raise ServiceError(Reason.UNSUPPORTED, f"there is no public method {path!r}")
    if method.client_streaming:
        raise ServiceError(
            Reason.UNSUPPORTED,
            f"{method.name} takes a stream of requests, which needs gRPC: gRPC-Web and Connect "
            "serve methods with one request, such as Publish and Subscribe",
        )
    return method
