"""Serves a request below ``/loki/api/v1/`` as a call of `QueryLoki`."""

import grpc

from millstream.v1.loki_query_service_pb2 import QueryLokiRequest, QueryLokiResponse
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.text.tenants import DEFAULT_TENANT
from millstream_server.runtime.transport.exchange import HttpRequest
from millstream_server.runtime.web.call import WebCall, WebContext
from millstream_server.runtime.web.error_responses import http_status_of, retry_fields
from millstream_server.runtime.web.response import JSON, PRIVATE_FIELDS, respond_whole
from millstream_server.runtime.web.routes import path_of
from millstream_server.runtime.web.statuses import Status
from millstream_server.search.loki.service import METHOD, PREFIX

_FORM = b"application/x-www-form-urlencoded"


async def serve_query(context: WebContext) -> None:
    """Respond to a GET request, or to a POST request with a form."""
    await WebCall(context, METHOD, _Query(context)).run()


def request_of(request: HttpRequest, body: bytes = b"") -> bytes:
    """Return the serialised request of the call. Raises ServiceError."""
    fields = dict(request.fields)
    if body and not fields.get(b"content-type", b"").lower().startswith(_FORM):
        problem = f"send the parameters in the URL, or with the content-type {_FORM.decode()}"
        raise ServiceError(Reason.INVALID_REQUEST, problem)
    return QueryLokiRequest(
        route=path_of(request).removeprefix(PREFIX),
        parameters=b"&".join((body, request.path.partition(b"?")[2])),
        tenants=_tenants_in(request),
        categorize_labels=b"categorize-labels"
        in fields.get(b"x-loki-response-encoding-flags", b""),
    ).SerializeToString()


def _tenants_in(request: HttpRequest) -> str:
    """Return ``X-Scope-OrgID``. Only a query without it covers all tenants, so an empty header
    names the default tenant, as in a push. Raises ServiceError."""
    headers = {
        value.decode("latin-1") or DEFAULT_TENANT
        for name, value in request.fields
        if name == b"x-scope-orgid"
    }
    if len(headers) > 1:  # A client may have added one to that of its proxy.
        raise ServiceError(Reason.INVALID_REQUEST, "X-Scope-OrgID: send this header only once")
    return headers.pop() if headers else ""


def respond_error(context: WebContext, status: Status) -> None:
    """Send an error as plain text, which Grafana shows to its user."""
    http_status = http_status_of(status)
    fields = [*context.fields, *PRIVATE_FIELDS, *retry_fields(http_status, status.proto)]
    body = f"{status.message}\n".encode()
    respond_whole(context.exchange, http_status, fields, b"text/plain; charset=utf-8", body)


class _Query:
    """Implements ``Translation``. The call sends nothing until its result is complete."""

    def __init__(self, context: WebContext) -> None:
        self._context = context
        self._has_begun = False

    def timeout_s(self) -> None:
        """A client cancels its query by disconnecting."""

    async def request(self, body: bytes) -> bytes:
        return request_of(self._context.request, body)

    def begin(self) -> None:
        """The headers depend on whether the query succeeds."""

    async def send(self, message: bytes) -> None:
        context = self._context
        if not self._has_begun:
            self._has_begun = True
            context.exchange.respond(
                200, [*context.fields, *PRIVATE_FIELDS, (b"content-type", JSON)]
            )
        await context.exchange.write(QueryLokiResponse.FromString(message).json)

    def end(self, status: Status) -> None:
        if not self._has_begun:
            respond_error(self._context, status)
        elif status.code is grpc.StatusCode.OK:
            self._context.exchange.end(b"")
        else:
            # This makes the JSON invalid, so that no client takes a part for the whole result.
            self._context.exchange.end(f"\nerror: {status.message}\n".encode())
