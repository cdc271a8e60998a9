"""Watches the disk space of deleted files, which stay open until their lines are sent."""

from collections.abc import Iterable
from typing import NamedTuple

from millstream.shared.wording import counted
from millstream_server.shipper.delivery.report import ShipReport
from millstream_server.shipper.files.rotation import RotatedLog
from millstream_server.shipper.files.rotation_rules import ABANDONED_S
from millstream_server.shipper.files.source import FileSource


class _DeletedFile(NamedTuple):
    log: RotatedLog
    source: FileSource


class DeletedSpaceGuard:
    """Warns each time that the space doubles, and releases the oldest files above a limit."""

    def __init__(self, report: ShipReport, bytes_max: int | None) -> None:
        self._report = report
        self._bytes_max = bytes_max
        self._reported_bytes = 0

    def check(self, logs: Iterable[RotatedLog], now_s: float) -> None:
        """Count the deleted files that have been waiting. Others are sent in a moment anyway."""
        waiting = [
            _DeletedFile(log, source)
            for log in logs
            for source in log.sources
            if source.deleted_wait_s is not None and now_s - source.deleted_wait_s >= ABANDONED_S
        ]
        waiting.sort(key=lambda deleted: deleted.source.position.version.modified_ns)
        held_bytes = sum(deleted.source.position.version.size for deleted in waiting)
        while self._bytes_max is not None and held_bytes > self._bytes_max:
            log, source = waiting.pop(0)
            held_bytes -= source.position.version.size
            log.release(source)
        if not waiting:
            self._reported_bytes = 0
        elif held_bytes >= 2 * self._reported_bytes:
            self._reported_bytes = max(1, held_bytes)
            self._warn(len(waiting), held_bytes)

    def _warn(self, count: int, held_bytes: int) -> None:
        if self._bytes_max is None:
            advice = "to drop such lines above a limit instead, set --deleted-bytes"
        else:
            advice = f"above --deleted-bytes ({self._bytes_max:,}), the oldest are dropped"
        self._report.warn_again(
            f"holding {counted(count, 'deleted file')} open, which keeps {held_bytes:,} bytes of "
            f"disk space in use until the lines are sent; {advice}"
        )
