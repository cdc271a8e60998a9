"""Logs and counts permanent rejections, because many exporters drop the data without a message."""

import time
from collections.abc import Callable

import grpc
import structlog
from prometheus_client import CollectorRegistry, Counter

from millstream_server.logs.ingestion.otlp.signals import LOGS, TRACES, Signal
from millstream_server.runtime.rpc.refused_peers import LogLimiter, RefusedPeers

_log = structlog.get_logger()


class RejectionReports:
    """Reports the rejected and duplicate exports of all ports of a node."""

    def __init__(
        self,
        registry: CollectorRegistry,
        refused: RefusedPeers,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._refused = refused
        self._export_lines = LogLimiter(now_s, distinct_max=20, duplicates_max=1)
        self._record_lines = LogLimiter(now_s, distinct_max=20, duplicates_max=1)
        self._exports = Counter(
            "millstream_otlp_rejected_exports",
            "OTLP exports of logs or spans that were rejected as a whole, and that exporters do "
            "not retry.",
            registry=registry,
        )
        self._records = Counter(
            "millstream_otlp_rejected_records",
            "Log records and spans that were rejected from OTLP exports whose other records were "
            "stored.",
            registry=registry,
        )
        self._retries = Counter(
            "millstream_otlp_duplicate_exports",
            "OTLP exports that were not stored, because they were retries of stored exports.",
            registry=registry,
        )
        self._data_points = Counter(
            "millstream_otlp_discarded_data_points",
            "Data points in OTLP exports of metrics, which Millstream does not store.",
            registry=registry,
        )

    def note_data_points(self, count: int) -> None:
        """Count the data points of an export of metrics."""
        self._data_points.inc(count)

    def note_retry(self) -> None:
        """Count an export that had already been stored."""
        self._retries.inc()

    def note_export(
        self, peer: str, signal: Signal | None, code: grpc.StatusCode, reason: str
    ) -> None:
        """Report a failed export. ``signal`` is None for a wrong path. The export counts as a loss
        unless the cluster was never meant to store it."""
        self._refused.count("otlp")
        if signal is LOGS or (signal is TRACES and code is not grpc.StatusCode.UNIMPLEMENTED):
            self._exports.inc()
        if self._export_lines.admits(reason):
            _log.warning("OTLP export rejected", peer=peer, reason=reason)

    def note_records(self, peer: str, count: int, reason: str) -> None:
        """Report the rejected records of a partial success."""
        self._records.inc(count)
        if self._record_lines.admits(reason):
            _log.warning("OTLP records rejected", peer=peer, records=count, reason=reason)
