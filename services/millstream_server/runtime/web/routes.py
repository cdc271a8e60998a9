"""A table of HTTP routes, which selects the handlers of a request. This module does no I/O."""

from collections.abc import Awaitable, Callable, Mapping

from msgspec import Struct

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.transport.exchange import HttpRequest


class HttpError(Exception):
    """Rejects a request with an HTTP status, before the response has begun."""

    def __init__(self, http_status: int, reason: Reason, message: str) -> None:
        self.http_status = http_status
        self.error = ServiceError(reason, message)


class HttpRoute[Context](Struct, frozen=True):
    """One row of a route table. Its handlers read a request and respond through a ``Context``."""

    #: A path without a query, or a function that recognizes the route's requests.
    match: str | Callable[[HttpRequest], bool]
    #: By HTTP method. The port responds to other methods with 405.
    handlers: Mapping[bytes, Callable[[Context], Awaitable[None]]]
    #: Sends and reports an error, if the route's protocol does not use the port's format for it.
    reject: Callable[[Context, HttpError], None] | None = None
    #: Accepts an origin that the port would reject, given the request's authority.
    accepts_origin: Callable[[str, str], bool] | None = None


class RouteTable[Context]:
    """Selects the route with the request's path, or else the first route that recognizes it."""

    def __init__(self, *routes: HttpRoute[Context]) -> None:
        """The last route must match ``any_request``."""
        assert routes[-1].match is any_request
        self._by_path = {route.match: route for route in routes if isinstance(route.match, str)}
        self._others = [(route.match, route) for route in routes if callable(route.match)]

    def find(self, request: HttpRequest) -> HttpRoute[Context]:
        """Return the route of a request."""
        return self._by_path.get(path_of(request)) or next(
            route for matches, route in self._others if matches(request)
        )


def any_request(request: HttpRequest) -> bool:
    """Match every request."""
    return True


def path_of(request: HttpRequest) -> str:
    """Return the path of a request, without its query."""
    return request.path.partition(b"?")[0].decode("latin-1")
