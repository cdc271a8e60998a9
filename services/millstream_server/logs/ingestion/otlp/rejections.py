"""Logs and counts permanent rejections, because many exporters drop the data without a message."""

import time
from collections.abc import Callable

import structlog
from prometheus_client import CollectorRegistry, Counter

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
            "OTLP exports of logs that were rejected as a whole, and that exporters do not retry.",
            registry=registry,
        )
        self._records = Counter(
            "millstream_otlp_rejected_records",
            "Log records that were rejected from OTLP exports whose other records were stored.",
            registry=registry,
        )
        self._retries = Counter(
            "millstream_otlp_duplicate_exports",
            "OTLP exports that were not stored, because they were retries of stored exports.",
            registry=registry,
        )

    def note_retry(self) -> None:
        """Count an export that had already been stored."""
        self._retries.inc()

    def note_export(self, peer: str, reason: str, *, of_logs: bool) -> None:
        """Report a failed export. ``of_logs`` is false for another signal and for a wrong path."""
        self._refused.count("otlp")
        if of_logs:
            self._exports.inc()
        if self._export_lines.admits(reason):
            _log.warning("OTLP export rejected", peer=peer, reason=reason)

    def note_records(self, peer: str, count: int, reason: str) -> None:
        """Report the rejected records of a partial success."""
        self._records.inc(count)
        if self._record_lines.admits(reason):
            _log.warning("OTLP records rejected", peer=peer, records=count, reason=reason)
