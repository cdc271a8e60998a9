"""Counts pushed lines, and logs failed pushes."""

import time
from collections.abc import Iterator

import structlog
from prometheus_client import CollectorRegistry, Counter
from prometheus_client.core import CounterMetricFamily
from prometheus_client.registry import Collector

from millstream.v1.line_service_pb2 import PushStreamsResponse
from millstream_server.runtime.rpc.refused_peers import LogLimiter

_log = structlog.get_logger()


class PushReports(Collector):
    """Reports the pushes of all listeners of a node."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._limiter = LogLimiter(time.monotonic, distinct_max=20, duplicates_max=1)
        self._stored = 0
        self._rejected = 0
        registry.register(self)
        self._dropped = Counter(
            "millstream_loki_rejected_pushes",
            "Requests to Loki's push routes that failed with a status that senders do not retry.",
            registry=registry,
        )
        self._retries = Counter(
            "millstream_loki_duplicate_pushes",
            "Requests to Loki's push routes that were not stored, because they were retries of "
            "stored requests.",
            registry=registry,
        )

    def note_retry(self) -> None:
        """Count a push that had already been stored."""
        self._retries.inc()

    def collect(self) -> Iterator[CounterMetricFamily]:
        """Report the counts of lines. They are plain numbers, because every push changes them."""
        lines = CounterMetricFamily(
            "millstream_loki_pushed_lines",
            "Lines in completed requests to Loki's push routes, by result: stored or rejected.",
            labels=("result",),
        )
        lines.add_metric(("stored",), self._stored)
        lines.add_metric(("rejected",), self._rejected)
        yield lines

    def note_result(self, peer: str, result: PushStreamsResponse) -> None:
        """Count the lines of a completed push, and log those that were rejected."""
        self._stored += result.stored
        if not result.rejected:
            return
        self._rejected += result.rejected
        reason = result.first_error
        if self._limiter.admits(reason):
            _log.warning("Loki lines rejected", peer=peer, lines=result.rejected, reason=reason)

    def note_failure(self, peer: str, http_status: int, reason: str) -> None:
        """Log a push that failed, and count it if its lines are lost."""
        if http_status < 500 and http_status != 429:
            self._dropped.inc()
        if self._limiter.admits(reason):
            _log.warning("Loki push failed", peer=peer, status=http_status, reason=reason)
