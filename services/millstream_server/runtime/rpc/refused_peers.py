"""Logs and counts rejected connections and calls of internal methods."""

import time
from collections.abc import Callable, Hashable

import grpc
import structlog
from prometheus_client import CollectorRegistry, Counter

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


class LogLimiter:
    """Limits how many lines of one event are logged in each period."""

    def __init__(
        self, now_s: Callable[[], float], *, distinct_max: int, duplicates_max: int
    ) -> None:
        self._now_s = now_s
        self._distinct_max = distinct_max
        self._duplicates_max = duplicates_max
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
        return self._counts[key] <= self._duplicates_max


class RefusedPeers:
    """Reports the rejections of all ports of a node."""

    def __init__(
        self, registry: CollectorRegistry, now_s: Callable[[], float] = time.monotonic
    ) -> None:
        self._connections = LogLimiter(now_s, distinct_max=100, duplicates_max=3)
        self._calls = LogLimiter(now_s, distinct_max=100, duplicates_max=3)
        self._counter = Counter(
            "millstream_refused_peers",
            "Rejected connections, OTLP exports and calls of internal methods.",
            ("reason",),
            registry=registry,
        )

    def count(self, reason: str) -> None:
        """Count a rejection under this label, without logging it."""
        self._counter.labels(reason).inc()

    def note_connection(self, peer: str, reason: str) -> None:
        """Report a connection that was rejected, or closed because of its input."""
        self.count("connection")
        if self._connections.admits((client_host(peer), reason)):
            _log.warning("connection rejected", peer=peer, reason=reason)

    def note_call(
        self, method: str, context: Context, code: grpc.StatusCode, *, from_node: bool
    ) -> None:
        """Report a completed call of an internal method if its status is a rejection."""
        reason = _REASONS.get(code) if from_node else "not_a_node"
        if reason is None:
            return
        self.count(reason)
        if self._calls.admits((client_host(context.peer()), method, context.details())):
            _log.warning(
                "peer rejected",
                reason=reason,
                peer=context.peer(),
                method=method,
                message=context.details(),
            )
