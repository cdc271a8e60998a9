"""Logs and counts rejected connections, OTLP exports and calls of internal methods."""

import time
from collections.abc import Callable

import grpc
import structlog
from prometheus_client import CollectorRegistry, Counter

from millstream_server.runtime.rpc.callers import Context

_log = structlog.get_logger()
_REASONS = {
    grpc.StatusCode.PERMISSION_DENIED: "permission_denied",
    grpc.StatusCode.INVALID_ARGUMENT: "invalid_argument",
}
# An exporter repeats its mistake every few seconds, so each reason is logged once in this period.
_EXPORT_LOG_PERIOD_S = 60.0
_EXPORT_LINES_MAX = 20

#: Reports a rejection, given the peer's address and the reason.
OnRefused = Callable[[str, str], None]


class RefusedPeers:
    """Reports the rejections of all ports of a node."""

    def __init__(
        self, registry: CollectorRegistry, now_s: Callable[[], float] = time.monotonic
    ) -> None:
        self._now_s = now_s
        self._period_end_s = now_s()
        self._logged_exports: set[str] = set()
        self._counter = Counter(
            "millstream_refused_peers",
            "Rejected connections, OTLP exports and calls of internal methods.",
            ("reason",),
            registry=registry,
        )

    def note_connection(self, peer: str, reason: str) -> None:
        """Report a connection that was rejected, or closed because of its input."""
        self._counter.labels("connection").inc()
        _log.warning("connection refused", peer=peer, reason=reason)

    def note_export(self, peer: str, reason: str) -> None:
        """Report an OTLP export that was rejected permanently. Many exporters drop the data without
        reporting the error."""
        self._counter.labels("otlp").inc()
        if (now_s := self._now_s()) >= self._period_end_s:
            self._period_end_s = now_s + _EXPORT_LOG_PERIOD_S
            self._logged_exports.clear()
        if reason not in self._logged_exports and len(self._logged_exports) < _EXPORT_LINES_MAX:
            self._logged_exports.add(reason)
            _log.warning("OTLP export rejected", peer=peer, reason=reason)

    def note_call(
        self, method: str, context: Context, code: grpc.StatusCode, *, from_node: bool
    ) -> None:
        """Report a completed call of an internal method if its status is a rejection."""
        reason = _REASONS.get(code) if from_node else "not_a_node"
        if reason is not None:
            self._counter.labels(reason).inc()
            _log.warning(
                "peer refused",
                reason=reason,
                peer=context.peer(),
                method=method,
                message=context.details(),
            )
