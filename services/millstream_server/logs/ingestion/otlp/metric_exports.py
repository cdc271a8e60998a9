"""Responds to exports of metrics, which Millstream does not store.

An SDK that is given only ``OTEL_EXPORTER_OTLP_ENDPOINT`` sends all its signals there. It would log
every failed export as an error, and export that line too. The response is therefore a partial
success that rejects every data point.
"""

from collections.abc import Callable
from typing import Any

import msgspec
from google.protobuf.message import DecodeError
from msgspec import Struct

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.otlp.export import runs_of
from millstream_server.logs.ingestion.otlp.json_export import WithJsonRecords
from millstream_server.logs.ingestion.otlp.layout import records_in
from millstream_server.logs.ingestion.otlp.message_views import MergedMetrics
from millstream_server.logs.ingestion.otlp.signals import METRICS
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.transport.client_tasks import time_is_up, yield_time_slice

_NOT_STORED = (
    "Millstream does not store metrics: set OTEL_METRICS_EXPORTER=none, or send metrics elsewhere "
    "with OTEL_EXPORTER_OTLP_METRICS_ENDPOINT"
)


class MetricExports:
    """Serves `Export` for metrics."""

    def __init__(self, count_points: Callable[[int], None]) -> None:
        self._count_points = count_points

    async def export(self, request: bytes, caller: Caller) -> Any:
        """Count the data points of an encoded request. Raises ServiceError."""
        points_in = _json_points if isinstance(request, WithJsonRecords) else _protobuf_points
        points = 0
        message = ""
        for run in await runs_of(METRICS, request):
            if time_is_up():
                await yield_time_slice()
            try:
                points += points_in(run.encoded)
            except DecodeError, msgspec.DecodeError, RecursionError:
                raise ServiceError(Reason.INVALID_REQUEST, "a Metric cannot be decoded") from None
            message = _NOT_STORED
        self._count_points(points)
        return METRICS.response(points, message)


def _protobuf_points(scope_metrics: memoryview) -> int:
    merged = MergedMetrics.FromString(scope_metrics).metrics
    return sum(len(kind.data_points) for _, kind in merged.ListFields())


class _JsonPoints(Struct, rename="camel"):
    data_points: list[msgspec.Raw] | None = None


class _JsonMetric(Struct, rename="camel"):
    gauge: _JsonPoints | None = None
    sum: _JsonPoints | None = None
    histogram: _JsonPoints | None = None
    exponential_histogram: _JsonPoints | None = None
    summary: _JsonPoints | None = None


def _json_points(scope_metrics: memoryview) -> int:
    metrics = (msgspec.json.decode(text, type=_JsonMetric) for text in records_in(scope_metrics))
    kinds = (kind for metric in metrics for kind in msgspec.structs.astuple(metric) if kind)
    return sum(len(kind.data_points or ()) for kind in kinds)
