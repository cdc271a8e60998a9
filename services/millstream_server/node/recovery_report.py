"""Logs the progress of log recovery: a line every few seconds, and one at the end."""

import structlog

from millstream_server.runtime.system.interfaces import Clock
from millstream_server.storage.directory import RecoveryProgress

_log = structlog.get_logger()
_INTERVAL_MS = 2_000


class RecoveryReport:
    """Logs the progress of recovery. It is called on the recovery threads."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._begun_ms = self._logged_ms = clock.monotonic_ms()

    def __call__(self, progress: RecoveryProgress) -> None:
        """Log the progress if a line is due, or the recovery is finished."""
        now_ms = self._clock.monotonic_ms()
        if progress.logs_done == progress.logs_total:
            self._write("logs recovered", progress, now_ms)
        elif now_ms - self._logged_ms >= _INTERVAL_MS:
            self._logged_ms = now_ms
            self._write("recovering logs", progress, now_ms)

    def _write(self, event: str, progress: RecoveryProgress, now_ms: int) -> None:
        _log.info(
            event,
            logs_done=progress.logs_done,
            logs_total=progress.logs_total,
            scanned_bytes=progress.scanned_bytes,
            truncated_bytes=progress.truncated_bytes,
            corrupt_logs=progress.damaged_logs,
            duration_ms=now_ms - self._begun_ms,
        )
