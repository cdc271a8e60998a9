"""The HTTP routes of Loki's query API. The first request imports their handlers."""

from collections.abc import Callable

from millstream_protocol.errors import Reason
from millstream_server.runtime.rpc.refused_peers import OnRefused
from millstream_server.runtime.transport.exchange import HttpRequest
from millstream_server.runtime.web.call import WebContext
from millstream_server.runtime.web.response import respond_text
from millstream_server.runtime.web.routes import HttpError, HttpRoute, path_of
from millstream_server.search.loki.service import PREFIX

# Loki's ruler, its deprecated API, and a client's URL that already had a path.
_OTHER_PREFIXES = (b"/loki/", b"/api/prom/", b"/prometheus/api/")
_NOT_FOUND = (
    f"page not found: Millstream serves {PREFIX}push and the query routes beside it. If the client "
    "appends such a path itself, give it only the broker's address."
)


def routes_of(
    check_sender: Callable[[HttpRequest], None],
    is_own_origin: Callable[[str, str], bool],
    is_ready: Callable[[], bool],
    on_refused: OnRefused,
) -> list[HttpRoute[WebContext]]:
    """Return the routes of a listener. ``check_sender`` raises HttpError for a foreign web page."""

    async def query(context: WebContext) -> None:
        from millstream_server.search.loki.http_endpoint import serve_query

        check_sender(context.request)
        await serve_query(context)

    async def tail(context: WebContext) -> None:
        from millstream_server.search.loki.tail import serve_tail

        # Browsers send their origin with every WebSocket handshake, and the port has checked it.
        await serve_tail(context)

    async def ready(context: WebContext) -> None:
        if is_ready():
            _respond(context, 200, "ready")
        else:
            _respond(context, 503, "this node is starting, is stopping, or is not a broker")

    def reject(context: WebContext, rejection: HttpError) -> None:
        on_refused(context.request.peer, rejection.error.message)
        _respond(context, rejection.http_status, rejection.error.message)

    wrong = dict.fromkeys((b"POST", b"PUT", b"DELETE"), _reject_method)
    return [
        HttpRoute("/ready", {b"GET": ready, b"HEAD": ready}),
        # Some WebSocket libraries send the server's own address as their origin.
        HttpRoute(f"{PREFIX}tail", {**wrong, b"GET": tail}, reject, accepts_origin=is_own_origin),
        HttpRoute(_is_query, {**wrong, b"GET": query, b"POST": query}, reject),
        HttpRoute(_is_other, dict.fromkeys((b"GET", *wrong), _explain_path), reject),
    ]


def _is_query(request: HttpRequest) -> bool:
    path = path_of(request)
    return path.startswith(PREFIX) and not path.startswith((f"{PREFIX}push/", f"{PREFIX}loki/"))


def _is_other(request: HttpRequest) -> bool:
    return request.path.startswith(_OTHER_PREFIXES)


async def _reject_method(context: WebContext) -> None:
    context.fields.append((b"allow", b"GET"))
    raise HttpError(405, Reason.UNSUPPORTED, "this route only reads logs: use GET")


async def _explain_path(context: WebContext) -> None:
    _respond(context, 404, _NOT_FOUND)


def _respond(context: WebContext, status: int, sentence: str) -> None:
    respond_text(context.request, context.exchange, status, context.fields, sentence)
