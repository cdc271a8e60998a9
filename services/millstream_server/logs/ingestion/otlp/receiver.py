"""The rows and the HTTP routes of OTLP."""

from collections.abc import Callable
from typing import Any

import grpc
from prometheus_client import CollectorRegistry

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.otlp.export import StoredExports
from millstream_server.logs.ingestion.otlp.http_endpoint import routes_of
from millstream_server.logs.ingestion.otlp.layout import EXPORT_BYTES_MAX
from millstream_server.logs.ingestion.otlp.metric_exports import MetricExports
from millstream_server.logs.ingestion.otlp.rejections import RejectionReports
from millstream_server.logs.ingestion.otlp.signals import LOGS, METRICS, SIGNALS, TRACES, Signal
from millstream_server.logs.ingestion.writer import LineStore
from millstream_server.runtime.rpc.access import ANY_TOPIC, Operation, always
from millstream_server.runtime.rpc.account import WRITING
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.refused_peers import RefusedPeers
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import ApiCounters, CallTable


def _service(signal: Signal, handler: Callable[..., Any]) -> ServiceRows:
    # The handler parses an export in small steps, and derives its topics from a setting.
    row = MethodRow(
        signal.method.name,
        handler,
        Operation.WRITE,
        always(ANY_TOPIC),
        parse=lambda request: request,
        api=f"export_{signal.name}",
        quotas=WRITING,
        # Every exporter retries after UNAVAILABLE, but some drop logs after THROTTLED.
        throttled_as=Reason.UNAVAILABLE,
        gathers=signal is not METRICS,
        request_bytes_max=EXPORT_BYTES_MAX,
        http_paths=(signal.http_path,),
    )
    return ServiceRows(signal.service, row)


OTLP_SERVICES = {
    LOGS: _service(LOGS, StoredExports.export),
    TRACES: _service(TRACES, StoredExports.export),
    METRICS: _service(METRICS, MetricExports.export),
}
_SIGNAL_OF_METHOD = {signal.grpc_path: signal for signal in SIGNALS}
# Exporters retry after these statuses of a node. After any other, they drop the records.
_RETRIED_CODES = frozenset(
    {grpc.StatusCode.CANCELLED, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAVAILABLE}
)


class OtlpReceiver:
    """Receives OTLP on all listeners of a node. Implements ``ProtocolReceiver``."""

    def __init__(
        self, registry: CollectorRegistry, refused: RefusedPeers, topic: str, key: str
    ) -> None:
        """``topic`` and ``key`` are templates. ``topic`` applies to logs."""
        self._topic = topic
        self._key = key
        self._rejections = RejectionReports(registry, refused)
        self.routes = routes_of(self._rejections)

    def register(self, table: CallTable) -> None:
        """Reject the exports of every signal, until ``accept`` is called."""
        for signal, service in OTLP_SERVICES.items():
            message = (
                f"this node does not have the broker role, so it does not accept {signal.name}: "
                f"set OTEL_EXPORTER_OTLP_{signal.name.upper()}_ENDPOINT, or the exporter's "
                "endpoint, to a broker"
            )
            table.add_unserved(service.name, service.rows[signal.method.name], message)

    def accept(self, table: CallTable, store: LineStore, counters: ApiCounters) -> None:
        """Store exported logs and spans, and discard metrics."""
        rejections = self._rejections
        for signal, topic in ((LOGS, self._logs_topic), (TRACES, store.traces_topic)):
            servicer = StoredExports(signal, store, rejections, topic, self._key)
            table.add(OTLP_SERVICES[signal], servicer, counters)
        table.add(OTLP_SERVICES[METRICS], MetricExports(rejections.note_data_points), counters)

    def note_failure(self, peer: str, method: str, code: grpc.StatusCode, details: str) -> None:
        """Report a failed gRPC call if it is an export that will not be retried."""
        if code not in _RETRIED_CODES and method in _SIGNAL_OF_METHOD:
            self._rejections.note_export(peer, _SIGNAL_OF_METHOD[method], code, details)

    def _logs_topic(self, caller: Caller) -> str:
        if not self._topic:
            raise ServiceError(
                Reason.UNSUPPORTED,
                "this broker does not accept OTLP logs: otlp.logs.topic is empty",
            )
        return self._topic
