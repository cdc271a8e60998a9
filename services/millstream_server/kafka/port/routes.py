"""The table of requests of the Kafka port: parses and counts them, and serves ApiVersions."""

import asyncio
from collections.abc import Iterable
from typing import Any

from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.kafka.port.exchange import DirectRoute, Exchange
from millstream_server.kafka.protocol.denials import nothing_to_deny
from millstream_server.kafka.protocol.encoding.api import REQUEST_HEAD
from millstream_server.kafka.protocol.encoding.wire import ELEMENTS_MAX, MalformedRequestError
from millstream_server.kafka.protocol.messages import (
    api_versions,
    produce,
    sasl_authenticate,
    sasl_handshake,
)
from millstream_server.kafka.protocol.messages.api_names import API_NAMES
from millstream_server.runtime.rpc.access import Operation, always

# A larger request that may have very many elements is parsed on a thread. Parsing the largest
# requests takes longer than Raft's election timeout.
_READ_ON_LOOP_BYTES_MAX = 128 * 1024
_NO_SASL = "authentication.mode is off: set security.protocol to PLAINTEXT or SSL"


class Routes:
    """The given routes, and those of the requests that open a connection. With authentication,
    each connection replaces the SASL handlers with those of its ``Session``."""

    def __init__(self, routes: Iterable[DirectRoute]) -> None:
        opening = (
            DirectRoute(
                api_versions.API,
                lambda: self._list_versions,
                Operation.NONE,
                always(),
                nothing_to_deny,
            ),
            DirectRoute(
                sasl_handshake.API, lambda: _refuse_sasl, Operation.NONE, always(), nothing_to_deny
            ),
            DirectRoute(
                sasl_authenticate.API,
                lambda: _refuse_login,
                Operation.NONE,
                always(),
                nothing_to_deny,
            ),
        )
        self.by_key = {route.api.key: route for route in (*routes, *opening)}
        self._on_thread = {
            key: _read_on_thread(route)
            for key, route in self.by_key.items()
            if route.api.elements_max > ELEMENTS_MAX
        }
        self._versions = [
            api_versions.ApiVersion(
                api_key=key,
                # Older librdkafka does not compress unless it sees Produce 0 (KAFKA-18659).
                min_version=0 if route.api is produce.API else min(route.api.readers),
                max_version=max(route.api.readers),
            )
            for key, route in sorted(self.by_key.items())
        ]
        # The number of requests so far, by API name.
        self.counts = {route.api.name: 0 for route in self.by_key.values()}

    def read(self, data: memoryview) -> tuple[DirectRoute, int, int, str, Any]:
        """Return the route, the version of the response, the correlation id, the client id and the
        request. Raises MalformedRequestError."""
        key, version, correlation_id, _ = REQUEST_HEAD.unpack_from(data)
        route = self.by_key.get(key)
        if route is None:
            raise MalformedRequestError(f"the request {API_NAMES.get(key, key)} is not supported")
        api = route.api
        self.counts[api.name] += 1
        if version not in api.readers:
            if api is api_versions.API:  # a newer client: every client can read version 0
                return route, 0, correlation_id, "", None
            raise MalformedRequestError(
                f"version {version} of {api.name} is not supported, "
                f"only {min(api.readers)} to {max(api.readers)}"
            )
        if len(data) > _READ_ON_LOOP_BYTES_MAX and key in self._on_thread:
            return self._on_thread[key], version, correlation_id, "", data
        client_id, request = api.read_request(data)
        return route, version, correlation_id, client_id, request

    def _list_versions(
        self, request: api_versions.ApiVersionsRequest | None, exchange: Exchange
    ) -> None:
        code = ErrorCode.UNSUPPORTED_VERSION if request is None else ErrorCode.NONE
        exchange.answer(api_versions.ApiVersionsResponse(error_code=code, api_keys=self._versions))


def _read_on_thread(route: DirectRoute) -> DirectRoute:
    """A route that takes the bytes of a request, and passes the request to the given route."""

    async def read(data: memoryview, exchange: Exchange) -> None:
        try:
            exchange.call.client_id, request = await asyncio.to_thread(route.api.read_request, data)
        except MalformedRequestError as error:
            exchange.connection.refuse(str(error))
            exchange.answer(None)
        else:
            if exchange.gate is None:
                route.new_handler()(request, exchange)
            else:
                exchange.gate(route, route.new_handler(), request, exchange)

    def begin(data: memoryview, exchange: Exchange) -> None:
        exchange.continue_with(read(data, exchange))

    return DirectRoute(route.api, lambda: begin, route.operation, always(), nothing_to_deny)


def _refuse_login(_: sasl_authenticate.SaslAuthenticateRequest, exchange: Exchange) -> None:
    code = ErrorCode.ILLEGAL_SASL_STATE
    exchange.connection.refuse(_NO_SASL)
    exchange.answer(sasl_authenticate.SaslAuthenticateResponse(code, _NO_SASL))


def _refuse_sasl(_: sasl_handshake.SaslHandshakeRequest, exchange: Exchange) -> None:
    code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
    exchange.connection.refuse(_NO_SASL)
    exchange.answer(sasl_handshake.SaslHandshakeResponse(error_code=code))
