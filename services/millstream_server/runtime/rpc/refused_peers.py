"""Logs and counts rejected connections, OTLP exports and calls of internal methods."""

import time
from collections.abc import Callable, Hashable

import grpc
import structlog
from prometheus_client import CollectorRegistry, Counter

from millstream_server.logs.ingestion.otlp.services import LOGS_METHOD, METHODS, RETRIED_CODES
from millstream_server.runtime.network.addresses import client_host
from millstream_server.runtime.rpc.callers import Context

_log = structlog.get_logger()
_REASONS = {
    grpc.StatusCode.PERMISSION_DENIED: "permission_denied",
    grpc.StatusCode.INVALID_ARGUMENT: "invalid_argument",
}
# A client repeats its mistake with every retry, so the lines in each period are limited.
_LOG_PERIOD_S = 60.0

#: Reports a rejection, given the peer's address and the reason.
OnRefused = Callable[[str, str], None]
#: See ``RefusedPeers.note_export``.
OnExportRefused = Callable[[str, str, str, int], None]


class _Logged:
    """The lines of one event that were logged in the current period."""

    def __init__(self, now_s: Callable[[], float], *, distinct_max: int, copies_max: int) -> None:
        self._now_s = now_s
        self._distinct_max = distinct_max
        self._copies_max = copies_max
        self._period_end_s = now_s()
        self._counts: dict[Hashable, int] = {}

    def admits(self, key: Hashable) -> bool:
        """Count a line, and return True if it may be logged. Identical lines have the same key."""
        if (now_s := self._now_s()) >= self._period_end_s:
            self._period_end_s = now_s + _LOG_PERIOD_S
            self._counts.clear()
        if key not in self._counts and len(self._counts) >= self._distinct_max:
            return False
        self._counts[key] = self._counts.get(key, 0) + 1
        return self._counts[key] <= self._copies_max


class RefusedPeers:
    """Reports the rejections of all ports of a node."""

    def __init__(
        self, registry: CollectorRegistry, now_s: Callable[[], float] = time.monotonic
    ) -> None:
        self._connections = _Logged(now_s, distinct_max=100, copies_max=3)
        self._exports = _Logged(now_s, distinct_max=20, copies_max=1)
        self._records = _Logged(now_s, distinct_max=20, copies_max=1)
        self._calls = _Logged(now_s, distinct_max=100, copies_max=3)
        self._counter = Counter(
            "millstream_refused_peers",
            "Rejected connections, OTLP exports and calls of internal methods.",
            ("reason",),
            registry=registry,
        )
        self._rejected_exports = Counter(
            "millstream_otlp_rejected_exports",
            "OTLP exports of logs that were rejected as a whole, and that exporters do not retry.",
            registry=registry,
        )
        self._rejected_records = Counter(
            "millstream_otlp_rejected_records",
            "Log records that were rejected from OTLP exports whose other records were stored.",
            registry=registry,
        )

    def note_connection(self, peer: str, reason: str) -> None:
        """Report a connection that was rejected, or closed because of its input."""
        self._counter.labels("connection").inc()
        if self._connections.admits((client_host(peer), reason)):
            _log.warning("connection rejected", peer=peer, reason=reason)

    def note_export(self, peer: str, method: str, reason: str, records: int) -> None:
        """Report an OTLP export that was rejected permanently. Many exporters drop the data without
        reporting the error. ``records`` is the number of rejected records of a partial success, and
        0 if the whole export failed. ``method`` is empty for a wrong path."""
        if records:
            self._rejected_records.inc(records)
            if self._records.admits(reason):
                _log.warning("OTLP records rejected", peer=peer, records=records, reason=reason)
            return
        self._counter.labels("otlp").inc()
        if method == LOGS_METHOD:
            self._rejected_exports.inc()
        if self._exports.admits(reason):
            _log.warning("OTLP export rejected", peer=peer, reason=reason)

    def note_failure(self, peer: str, method: str, code: grpc.StatusCode, details: str) -> None:
        """Report a failed gRPC call if it is an OTLP export that will not be retried."""
        if code not in RETRIED_CODES and method in METHODS.values():
            self.note_export(peer, method, details, 0)

    def note_call(
        self, method: str, context: Context, code: grpc.StatusCode, *, from_node: bool
    ) -> None:
        """Report a completed call of an internal method if its status is a rejection."""
        reason = _REASONS.get(code) if from_node else "not_a_node"
        if reason is None:
            return
        self._counter.labels(reason).inc()
        if self._calls.admits((client_host(context.peer()), method, context.details())):
            _log.warning(
                "peer rejected",
                reason=reason,
                peer=context.peer(),
                method=method,
                message=context.details(),
            )
