"""A row of the Kafka port's table of requests, and the context that its handler receives."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Protocol

from msgspec import Struct

from millstream_server.kafka.protocol.denials import Amendment, Denials
from millstream_server.kafka.protocol.encoding.api import Api
from millstream_server.runtime.rpc.access import Operation, Resources
from millstream_server.runtime.rpc.audit import AuditLine, Names
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow


class ClientConnection(Protocol):
    """The connection on which a request arrived."""

    #: Called with the connection once it has closed.
    on_closed: Callable[["ClientConnection"], None] | None

    @property
    def short_of_memory(self) -> bool:
        """True if responses should be as small as they can be."""


class Call(Struct):
    """The header of a request, and its caller."""

    version: int
    client_id: str
    caller: Caller
    # The ``audit`` of the request's route.
    audit: MethodRow | None = None
    # These add the entries that the ACLs denied to the response.
    amendments: Sequence[Amendment] = ()
    # Set for the handler of a ``Route``.
    connection: ClientConnection | None = None

    @property
    def host(self) -> str:
        """The client's address, without the port."""
        return self.caller.host

    @property
    def listener(self) -> str:
        """The name of the client's listener, which selects the addresses that it receives."""
        return self.caller.listener.name

    async def audited[Result](
        self, grpc_request: Any, work: Awaitable[Result], names: Names
    ) -> Result:
        """Await the work for one part of the request, and write the same audit line as for the
        equivalent gRPC request ``grpc_request``. The work fails by raising ServiceError."""
        with self.audit_line(grpc_request, names) as line:
            line.response = result = await work
        return result

    def audit_line(self, grpc_request: Any, names: Names) -> AuditLine:
        """Begin the audit line for one part of the request."""
        assert self.audit is not None
        return self.audit.audit_line(grpc_request, self.caller, names)


class Route:
    """A request type with an asynchronous handler. A connection runs one handler at a time, and
    cancels it when it closes. To send a client to another node, raise ConnectionAbortedError."""

    def __init__[Request, Response](
        self,
        api: Api[Request, Response],
        handler: Callable[[Request, Call], Awaitable[Response]],
        operation: Operation,
        resources: Resources,
        denials: Denials,
        audit: MethodRow | None = None,
    ) -> None:
        """``audit`` is the gRPC method under whose name each part of the request is audited."""
        self.api: Api[Any, Any] = api
        self.handler: Callable[[Any, Call], Awaitable[Any]] = handler
        self.operation = operation
        self.resources = resources
        self.denials = denials
        self.audit = audit
