"""Checks each request of a connection against the ACLs before its handler runs."""

from collections.abc import Callable, Sequence
from typing import Any

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.kafka.port.exchange import DirectRoute, Exchange
from millstream_server.kafka.protocol.denials import Denial, Key, Screening
from millstream_server.kafka.protocol.messages import produce
from millstream_server.runtime.rpc.access import Resource, ResourceType
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.security.authorization.authorizer import Authorizer

_CODES = {
    ResourceType.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ResourceType.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    ResourceType.CLUSTER: ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ResourceType.TRANSACTIONAL_ID: ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
}
# An ``Access`` remembers a decision for each name, and the client chooses the names. So a
# connection discards its decisions after this many checks, which limits them to about 2 MB.
_CHECKS_MAX = 5_000

_Handler = Callable[[Any, Exchange], None]


class Gate:
    """The permissions of one connection."""

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer
        # The connection's caller, which a login replaces, and that caller with each route's access.
        self._caller: Caller | None = None
        self._callers: dict[DirectRoute, Caller] = {}
        self._checks = 0

    def begin(
        self, route: DirectRoute, handler: _Handler, request: Any, exchange: Exchange
    ) -> None:
        """Pass the allowed part of a request to its handler."""
        call = exchange.call
        if exchange.gate is None:
            if call.caller is not self._caller:
                self._caller = call.caller
                self._callers = {}
                self._checks = 0
            if (caller := self._callers.get(route)) is None:
                access = self._authorizer.access_of(call.caller, route.api.name, route.operation)
                caller = self._callers[route] = call.caller._replace(access=access)
            call.caller = caller
            exchange.gate = self.begin
        access = call.caller.access
        if access.restricted:
            resources = route.resources(request)
            self._checks += len(resources)
            if self._checks > _CHECKS_MAX:
                self._caller = None
                self._callers = {}
            for kind, name, operation in resources:
                if name is None:
                    continue
                if not self._authorizer.enforces:
                    access.denial(kind, name, operation)  # only writes the audit log
                elif not access.permits(kind, name, operation):
                    exchange.continue_with(
                        self._screen(route, handler, request, exchange, resources)
                    )
                    # With acks=0, a client may close the connection right after sending.
                    if route.api is produce.API and not request.acks:
                        exchange.on_abandoned = None
                    return
        handler(request, exchange)

    async def _screen(
        self,
        route: DirectRoute,
        handler: _Handler,
        request: Any,
        exchange: Exchange,
        resources: Sequence[Resource],
    ) -> None:
        # An ACL or a topic may have just been created through another node.
        await self._authorizer.images.catch_up()
        call = exchange.call
        denied: dict[Key, Denial] = {}
        for kind, name, operation in resources:
            if (error := call.caller.access.denial(kind, name, operation)) is None:
                continue
            if error.reason is Reason.UNAVAILABLE:
                # No code is retriable for all requests, but every client reconnects.
                exchange.connection.refuse(error.message)
                exchange.answer(None)
                return
            denied[kind, name] = _denial(kind, error)
        if denied:
            screening = Screening(call.version, denied)
            if (response := route.denials(request, screening)) is not None:
                exchange.answer(response)
                return
            call.amendments = screening.amendments
            if route.api is produce.API and not request.acks:
                # Closing the connection is the only way to notify this producer.
                exchange.connection.refuse(screening.first.message)
        handler(request, exchange)


def _denial(kind: ResourceType, error: ServiceError) -> Denial:
    """An unknown topic id is removed too, because the handler might find the topic later."""
    unknown = error.reason is Reason.UNKNOWN_TOPIC
    return Denial(ErrorCode.UNKNOWN_TOPIC_ID if unknown else _CODES[kind], error.message)
