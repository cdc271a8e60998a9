"""The rows that a gRPC service contributes to a node's table of calls."""

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from google.protobuf.descriptor import ServiceDescriptor
from msgspec import Struct

from millstream_protocol.errors import Reason
from millstream_server.runtime.rpc.access import Operation, Resources
from millstream_server.runtime.rpc.account import REQUESTS
from millstream_server.runtime.rpc.audit import Audit, AuditLine, Names
from millstream_server.runtime.rpc.callers import Caller

PUBLIC_PREFIXES = (
    "/millstream.v1.",
    "/grpc.health.v1.",
    "/grpc.reflection.",
    "/opentelemetry.proto.collector.",
)


def is_public(path: str) -> bool:
    """True if the method ``/package.Service/Method`` belongs to a package that clients may call."""
    return path.startswith(PUBLIC_PREFIXES)


class RequestStream(Protocol):
    """The messages of a call with a stream of requests."""

    async def read(self) -> Any:
        """Return the next request, or ``grpc.aio.EOF`` after the last one. Raises ServiceError if
        the request is invalid."""

    async def read_each(self, handle: Callable[[Any], bool | None]) -> bool:
        """Pass each request to ``handle``, which is much cheaper than ``read``. Returns True as
        soon as ``handle`` does, and False after the last request. Raises like ``read``."""

    async def write(self, message: Any, /) -> None:
        """Send a response."""

    def write_now(self, message: Any, /) -> bool:
        """Send a response without waiting. ``Outlet`` calls this."""

    def when_drained(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` when more may be sent, after ``write_now`` has returned False."""

    async def send_initial_metadata(self, metadata: Any, /) -> None:
        """Send the response headers before the first response."""


class MethodRow(Struct, frozen=True):
    """One method of a service.

    ``handler`` is a method of the service's servicer. Its form depends on the kind of call:

    - unary: ``async def handler(self, request, caller)`` returns the response;
    - a stream of responses: ``async def handler(self, request, caller)`` yields the responses;
    - a stream of requests: ``async def handler(self, stream, caller)`` reads from a
      ``RequestStream``, and writes the responses to it or returns the only response.

    A response is a message or its serialised bytes. A handler fails by raising ServiceError.
    """

    method: str
    handler: Callable[[Any, Any, Caller], Any]
    operation: Operation
    resources: Resources
    #: The content of the audit line; None if the call is not audited.
    audit: Audit | None = None
    #: Replaces the parser of the request's message type. Raises ServiceError.
    parse: Callable[[bytes], Any] | None = None
    #: The ``api`` label under which the broker's request metrics count the call.
    api: str = ""
    #: True if a denial fails only the entry for that topic, because the stream also serves other
    #: topics, or if another operation allows the call too. The handler then asks
    #: ``caller.access`` about each topic itself.
    denies_entries: bool = False
    #: False if the method is open to callers without credentials.
    needs_login: bool = True
    #: True if clients call the method without credentials to learn whether they need any, as the
    #: console does. Such a call is still rejected, but it is not audited as a failed login.
    probes_login: bool = False
    #: The quotas that the start of a call waits for. None if no quota delays or counts the call.
    quotas: tuple[str, ...] | None = (REQUESTS,)
    #: The reason with which a call fails if it still exceeds a quota after waiting.
    throttled_as: Reason = Reason.THROTTLED
    #: True if an overloaded node serves the call before the other calls of clients.
    urgent: bool = False
    #: True if a unary call may wait briefly for the calls of other clients: see ``gathering``.
    gathers: bool = False
    #: True if a unary call may wait for long. Like a stream, it ends if its caller loses access.
    long_poll: bool = False
    #: Replaces the port's size limit of a request. A higher limit also needs ``parse``.
    request_bytes_max: int | None = None
    #: The paths of the HTTP routes that call this method, with the same login and size limit. A
    #: path that ends with a slash stands for all paths below it, and GET also calls the method.
    http_paths: tuple[str, ...] = ()

    def audit_line(self, request: Any | None, caller: Caller, names: Names) -> AuditLine:
        """Begin the audit line of a call. ``request`` is None if it could not be parsed."""
        assert self.audit is not None
        fields = {} if request is None else self.audit.fields(request, self.resources, names)
        return AuditLine(self.method, caller, fields, names)


class ServiceRows:
    """The rows of one service."""

    def __init__(self, descriptor: ServiceDescriptor, *rows: MethodRow, name: str = "") -> None:
        """``name`` replaces the full name in the descriptor. Raises ValueError if the service is
        not in a public package and has a method that is open to clients."""
        self.descriptor = descriptor
        self.name: str = name or descriptor.full_name
        self.rows: Mapping[str, MethodRow] = {row.method: row for row in rows}
        for row in rows:
            path = self.path(row.method)
            if not is_public(path) and row.operation is not Operation.CLUSTER_ACTION:
                raise ValueError(f"{path} is internal, so its operation must be CLUSTER_ACTION")

    def path(self, method: str) -> str:
        """Return the HTTP path of a method."""
        return f"/{self.name}/{method}"
