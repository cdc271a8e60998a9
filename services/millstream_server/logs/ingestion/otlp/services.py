"""The methods and paths of OTLP, and the errors for exports that a node does not serve.

An SDK that is given only ``OTEL_EXPORTER_OTLP_ENDPOINT`` sends all its signals there. Each error
therefore names the variable to set.
"""

from __future__ import annotations  # grpc.RpcMethodHandler takes no parameters at run time

from functools import partial
from typing import Any

import grpc

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.callers import Context
from millstream_server.runtime.rpc.errors import abort

LOGS_METHOD = "/opentelemetry.proto.collector.logs.v1.LogsService/Export"
LOGS_PATH = "/v1/logs"
# Collectors send large batches, and drop a batch that is rejected.
EXPORT_BYTES_MAX = 64 * 1024 * 1024
EXPORT_RECORDS_MAX = 4_000_000

_TRACES_METHOD = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
_METRICS_METHOD = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export"
#: The gRPC method for each path of OTLP/HTTP.
METHODS = {LOGS_PATH: LOGS_METHOD, "/v1/traces": _TRACES_METHOD, "/v1/metrics": _METRICS_METHOD}
#: Exporters retry after these statuses of a node. After any other, they drop the records.
RETRIED_CODES = frozenset(
    {grpc.StatusCode.CANCELLED, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.UNAVAILABLE}
)


def _only_logs(signal: str) -> str:
    return (
        f"Millstream stores logs, not {signal}: set OTEL_{signal.upper()}_EXPORTER=none, or send "
        f"{signal} elsewhere with OTEL_EXPORTER_OTLP_{signal.upper()}_ENDPOINT"
    )


_WHY_UNSERVED = {
    LOGS_METHOD: (
        "this node does not have the broker role, so it does not accept logs: set "
        "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT, or the exporter's endpoint, to a broker"
    ),
    _TRACES_METHOD: _only_logs("traces"),
    _METRICS_METHOD: _only_logs("metrics"),
}


class UnservedExports(grpc.GenericRpcHandler):
    """Rejects the exports that have no row in the node's table of calls."""

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[Any, Any] | None:
        """See ``grpc.GenericRpcHandler``."""
        why = _WHY_UNSERVED.get(details.method)
        if why is None:
            return None
        # The handler of a stream of requests starts before the request is decompressed.
        return grpc.stream_unary_rpc_method_handler(partial(self._reject, why))

    async def _reject(self, why: str, _requests: object, context: Context) -> None:
        await abort(context, ServiceError(Reason.UNSUPPORTED, why))
