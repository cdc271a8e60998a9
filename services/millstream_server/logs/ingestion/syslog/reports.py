"""Counts syslog messages, and logs their loss, of which the protocol cannot notify a sender."""

import time
from typing import Literal, get_args

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from millstream_server.runtime.rpc.refused_peers import LogLimiter

_log = structlog.get_logger()

Cause = Literal["buffer_full", "kernel", "rejected", "shutdown", "too_large"]


class SyslogReports:
    """The metrics and log lines of all syslog ports of a node."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.stored = Counter(
            "millstream_syslog_stored_messages",
            "Syslog messages that were stored.",
            registry=registry,
        )
        self.connections = Gauge(
            "millstream_syslog_connections", "Connections to the syslog ports.", registry=registry
        )
        self.buffered = Gauge(
            "millstream_syslog_buffered_bytes",
            "Memory of the UDP syslog messages that are not stored yet.",
            registry=registry,
        )
        dropped = Counter(
            "millstream_syslog_dropped_messages",
            f"Syslog messages that were lost. The causes are {', '.join(get_args(Cause))}.",
            ("cause",),
            registry=registry,
        )
        # Every series exists from the start, or an alert would miss its first increase.
        self._dropped = {cause: dropped.labels(cause) for cause in get_args(Cause)}
        self._drop_lines = {cause: _limiter() for cause in get_args(Cause)}
        self._delay_lines = _limiter()

    def note_drop(self, cause: Cause, sender: str, count: int, reason: str) -> None:
        """Report lost messages. ``sender`` is an IP address, or ``unknown``."""
        if not count:
            return
        self._dropped[cause].inc(count)
        # The metrics of a stopping node are not scraped again, so its log must be complete.
        if cause == "shutdown" or self._drop_lines[cause].admits(sender):
            _log.warning(
                "syslog messages dropped", kind=cause, sender=sender, messages=count, reason=reason
            )

    def note_delay(self, reason: str) -> None:
        """Report a write that will be retried."""
        if self._delay_lines.admits(reason):
            _log.warning("syslog messages cannot be stored yet: retrying", reason=reason)


def _limiter() -> LogLimiter:
    return LogLimiter(time.monotonic, distinct_max=10, duplicates_max=1)
