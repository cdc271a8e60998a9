"""Counts pushed lines, and logs failed pushes."""

import time

import structlog
from prometheus_client import CollectorRegistry, Counter

from millstream.v1.line_service_pb2 import PushStreamsResponse
from millstream_server.runtime.rpc.refused_peers import LogLimiter

_log = structlog.get_logger()


class PushReports:
    """Reports the pushes of all listeners of a node."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._limiter = LogLimiter(time.monotonic, distinct_max=20, duplicates_max=1)
        lines = Counter(
            "millstream_loki_pushed_lines",
            "Lines in completed requests to /loki/api/v1/push, by result: stored or rejected.",
            ("result",),
            registry=registry,
        )
        self._stored = lines.labels("stored")
        self._rejected = lines.labels("rejected")
        self._dropped = Counter(
            "millstream_loki_rejected_pushes",
            "Requests to /loki/api/v1/push that failed with a status that senders do not retry.",
            registry=registry,
        )

    def note_result(self, peer: str, result: PushStreamsResponse) -> None:
        """Count the lines of a completed push, and log those that were rejected."""
        self._stored.inc(result.stored)
        if not result.rejected:
            return
        self._rejected.inc(result.rejected)
        reason = result.first_error
        if self._limiter.admits(reason):
            _log.warning("Loki lines rejected", peer=peer, lines=result.rejected, reason=reason)

    def note_failure(self, peer: str, http_status: int, reason: str) -> None:
        """Log a push that failed, and count it if its lines are lost."""
        if http_status < 500 and http_status != 429:
            self._dropped.inc()
        if self._limiter.admits(reason):
            _log.warning("Loki push failed", peer=peer, status=http_status, reason=reason)
