"""The rows and the HTTP routes of OTLP.

An SDK that is given only ``OTEL_EXPORTER_OTLP_ENDPOINT`` sends all its signals there. The error for
an export that a node does not serve therefore names the variable to set.
"""

import grpc
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from millstream_protocol.errors import Reason
from millstream_server.logs.ingestion.otlp.export import EXPORT, LogExports
from millstream_server.logs.ingestion.otlp.http_endpoint import LOGS_PATH, routes_of
from millstream_server.logs.ingestion.otlp.layout import EXPORT_BYTES_MAX
from millstream_server.logs.ingestion.otlp.rejections import RejectionReports
from millstream_server.logs.ingestion.writer import LineStore
from millstream_server.runtime.rpc.access import ANY_TOPIC, Operation, always
from millstream_server.runtime.rpc.account import WRITING
from millstream_server.runtime.rpc.refused_peers import RefusedPeers
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import ApiCounters, CallTable

# The handler parses an export in small steps, and derives its topics from ``otlp.logs.topic``.
_EXPORT_LOGS = MethodRow(
    EXPORT.name,
    LogExports.export,
    Operation.WRITE,
    always(ANY_TOPIC),
    parse=lambda request: request,
    api="export_logs",
    quotas=WRITING,
    # Every exporter retries after UNAVAILABLE, but some drop logs after THROTTLED.
    throttled_as=Reason.UNAVAILABLE,
    request_bytes_max=EXPORT_BYTES_MAX,
    http_paths=(LOGS_PATH,),
)
OTLP_LOGS_SERVICE = ServiceRows(EXPORT.containing_service, _EXPORT_LOGS)
LOGS_METHOD = OTLP_LOGS_SERVICE.path(EXPORT.name)


def _other_signal(signal: str, service: str) -> tuple[str, MethodRow, str]:
    return (
        service,
        replace(_EXPORT_LOGS, request_bytes_max=None, http_paths=(f"/v1/{signal}",)),
        f"Millstream stores logs, not {signal}: set OTEL_{signal.upper()}_EXPORTER=none, or send "
        f"{signal} elsewhere with OTEL_EXPORTER_OTLP_{signal.upper()}_ENDPOINT",
    )


# The service and the row of each signal, and the error of a node that does not serve it.
_SIGNALS = (
    (
        OTLP_LOGS_SERVICE.name,
        _EXPORT_LOGS,
        "this node does not have the broker role, so it does not accept logs: set "
        "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT, or the exporter's endpoint, to a broker",
    ),
    _other_signal("traces", "opentelemetry.proto.collector.trace.v1.TraceService"),
    _other_signal("metrics", "opentelemetry.proto.collector.metrics.v1.MetricsService"),
)
#: The gRPC method for each path of OTLP/HTTP.
METHODS = {row.http_paths[0]: f"/{service}/{row.method}" for service, row, _ in _SIGNALS}
# Exporters retry after these statuses of a node. After any other, they drop the records.
_RETRIED_CODES = frozenset(
    {grpc.StatusCode.CANCELLED, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAVAILABLE}
)


class OtlpReceiver:
    """Receives OTLP on all listeners of a node. Implements ``ProtocolReceiver``."""

    def __init__(
        self, registry: CollectorRegistry, refused: RefusedPeers, topic: str, key: str
    ) -> None:
        """``topic`` and ``key`` are templates."""
        self._topic = topic
        self._key = key
        self._rejections = RejectionReports(registry, refused)
        self.routes = routes_of(METHODS, self._rejections)

    def register(self, table: CallTable) -> None:
        """Reject the exports of every signal, until ``accept`` is called."""
        for service, row, message in _SIGNALS:
            table.add_unserved(service, row, message)

    def accept(self, table: CallTable, store: LineStore, counters: ApiCounters) -> None:
        """Store exported logs."""
        servicer = LogExports(store, self._rejections, self._topic, self._key)
        table.add(OTLP_LOGS_SERVICE, servicer, counters)

    def note_failure(self, peer: str, method: str, code: grpc.StatusCode, details: str) -> None:
        """Report a failed gRPC call if it is an export that will not be retried."""
        if code not in _RETRIED_CODES and method in METHODS.values():
            self._rejections.note_export(peer, details, of_logs=method == LOGS_METHOD)
