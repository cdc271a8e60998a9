"""The row and the HTTP routes of Loki's push API.

The modules that serve a push are imported by the first push, because many nodes never receive one.
"""

from collections.abc import Awaitable, Callable
from functools import cached_property
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry

from millstream.v1.line_service_pb2 import PushStreamsRequest, PushStreamsResponse
from millstream_server.logs.fields.loki.otlp_names import LOKI_OTLP_PATH
from millstream_server.logs.ingestion.line_service import (
    line_service_with,
    register_unserved,
    topic_of,
)
from millstream_server.logs.ingestion.loki.reports import PushReports
from millstream_server.logs.ingestion.retries import RetryFilter
from millstream_server.logs.ingestion.writer import LineStore
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.table import ApiCounters, CallTable
from millstream_server.runtime.web.call import Translation, WebCall, WebContext
from millstream_server.runtime.web.converter import ThreadedConverter
from millstream_server.runtime.web.routes import HttpRoute

if TYPE_CHECKING:
    from millstream_server.logs.ingestion.loki.push import PushRequest

_METHOD = "PushStreams"
# Loki's deprecated path accepts the same formats.
_PUSH_PATHS = ("/loki/api/v1/push", "/api/prom/push")


class PushServicer:
    """Serves `PushStreams`."""

    def __init__(self, store: LineStore, decoder: ThreadedConverter, reports: PushReports) -> None:
        self._retries = RetryFilter(store, reports.note_retry)
        self._decoder = decoder
        self._reports = reports

    async def push_streams(
        self, request: "PushStreamsRequest | PushRequest", caller: Caller
    ) -> PushStreamsResponse:
        """Store the lines of a push, and count them. Raises ServiceError."""
        topic = topic_of(request)
        response = await self._store_push(request, topic, caller, self._retries, self._decoder)
        self._reports.note_result(caller.address, response)
        return response

    @cached_property
    def _store_push(self) -> Callable[..., Awaitable[PushStreamsResponse]]:
        from millstream_server.logs.ingestion.loki.storing import store_push

        return store_push


LOKI_PUSH_SERVICE = line_service_with(
    _METHOD,
    PushServicer.push_streams,
    api="push_streams",
    http_paths=(*_PUSH_PATHS, LOKI_OTLP_PATH),
)
_METHOD_PATH = LOKI_PUSH_SERVICE.path(_METHOD)


class LokiReceiver:
    """Receives pushes on all listeners of a node. Implements ``ProtocolReceiver``."""

    def __init__(self, registry: CollectorRegistry, decoder: ThreadedConverter) -> None:
        self._decoder = decoder
        self._reports = PushReports(registry)
        self.routes = [
            *(HttpRoute(path, {b"POST": self._post}) for path in _PUSH_PATHS),
            HttpRoute(LOKI_OTLP_PATH, {b"POST": self._post_otlp}),
        ]

    def register(self, table: CallTable) -> None:
        """Reject pushes, until ``accept`` is called."""
        register_unserved(table, LOKI_PUSH_SERVICE)

    def accept(self, table: CallTable, store: LineStore, counters: ApiCounters) -> None:
        """Store pushed lines."""
        table.add(LOKI_PUSH_SERVICE, PushServicer(store, self._decoder, self._reports), counters)

    def _post(self, context: WebContext) -> Awaitable[None]:
        return WebCall(context, _METHOD_PATH, self._translation(context, self._reports)).run()

    def _post_otlp(self, context: WebContext) -> Awaitable[None]:
        from millstream_server.logs.ingestion.loki.otlp_endpoint import OtlpPushTranslation

        return WebCall(context, _METHOD_PATH, OtlpPushTranslation(context, self._reports)).run()

    @cached_property
    def _translation(self) -> Callable[[WebContext, PushReports], Translation]:
        from millstream_server.logs.ingestion.loki.http_endpoint import PushTranslation

        return PushTranslation
