"""Logs and counts rejected connections, and rejected calls of internal methods."""

import grpc
import structlog
from prometheus_client import CollectorRegistry, Counter

from millstream_server.runtime.rpc.callers import Context

_log = structlog.get_logger()
_REASONS = {
    grpc.StatusCode.PERMISSION_DENIED: "permission_denied",
    grpc.StatusCode.INVALID_ARGUMENT: "invalid_argument",
}


class RefusedPeers:
    """Reports the rejections of all ports of a node."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._counter = Counter(
            "millstream_refused_peers",
            "Rejected connections, and rejected calls of internal methods.",
            ("reason",),
            registry=registry,
        )

    def note_connection(self, peer: str, reason: str) -> None:
        """Report a connection that was rejected, or closed because of its input."""
        self._counter.labels("connection").inc()
        _log.warning("connection refused", peer=peer, reason=reason)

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
