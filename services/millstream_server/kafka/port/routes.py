"""Which requests are served: reads them, and tells clients the list."""

from collections.abc import Iterable
from typing import Any

from millstream_server.kafka.port.exchange import DirectRoute, Exchange
from millstream_server.kafka.protocol.encoding.api import REQUEST_HEAD
from millstream_server.kafka.protocol.encoding.wire import MalformedRequestError
from millstream_server.kafka.protocol.messages import api_versions, produce, sasl_handshake
from millstream_server.kafka.protocol.messages.api_names import API_NAMES
from millstream_server.kafka.protocol.messages.error_codes import ErrorCode


class Routes:
    """The given routes, and those of the requests that open a connection."""

    def __init__(self, routes: Iterable[DirectRoute]) -> None:
        opening = (
            DirectRoute(api_versions.API, lambda: self._list_versions),
            DirectRoute(sasl_handshake.API, lambda: _refuse_sasl),
        )
        self._by_key = {route.api.key: route for route in (*routes, *opening)}
        self._versions = [
            api_versions.ApiVersion(
                api_key=key,
                # Older librdkafka does not compress unless it sees Produce 0 (KAFKA-18659).
                min_version=0 if route.api is produce.API else min(route.api.readers),
                max_version=max(route.api.readers),
            )
            for key, route in sorted(self._by_key.items())
        ]
        # Requests so far, by name.
        self.counts = {route.api.name: 0 for route in self._by_key.values()}

    def read(self, data: memoryview) -> tuple[DirectRoute, int, int, str, Any]:
        """Route, version of the response, correlation id, client id and request. Raises
        MalformedRequestError."""
        key, version, correlation_id, _ = REQUEST_HEAD.unpack_from(data)
        route = self._by_key.get(key)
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
        try:
            client_id, request = api.read_request(data)
        except MalformedRequestError as error:
            raise MalformedRequestError(
                f"a request {api.name} of version {version} is malformed: {error}"
            ) from None
        return route, version, correlation_id, client_id, request

    def _list_versions(
        self, request: api_versions.ApiVersionsRequest | None, exchange: Exchange
    ) -> None:
        code = ErrorCode.UNSUPPORTED_VERSION if request is None else ErrorCode.NONE
        exchange.answer(api_versions.ApiVersionsResponse(error_code=code, api_keys=self._versions))


def _refuse_sasl(_: sasl_handshake.SaslHandshakeRequest, exchange: Exchange) -> None:
    code = ErrorCode.UNSUPPORTED_SASL_MECHANISM
    exchange.connection.refuse("SASL is not supported: set security.protocol to PLAINTEXT or SSL")
    exchange.answer(sasl_handshake.SaslHandshakeResponse(error_code=code))
