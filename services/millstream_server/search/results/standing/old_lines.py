"""Recognizes old lines in new records, as a plain producer writes them when it imports a file.

In case of doubt a line is recent, because a wrong guess would hide it from alerts.
"""

from datetime import UTC, datetime, timedelta, timezone
from functools import lru_cache

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.line.fine_time import NANOS_PER_MS
from millstream_server.logs.line.line_time import line_time_ns
from millstream_server.search.scan.column_block import ColumnBlock

AGE_MINUTES_MAX = 5
_MINUTE_MS = 60_000
_UNSET_MS = 365 * 86_400_000
# A time without a zone is latest in this one.
_LAST_ZONE = timezone(timedelta(hours=-12))


class OldLines:
    """Examines each line of a block at most once, for all queries."""

    def __init__(self, block: ColumnBlock) -> None:
        self._block = block
        self._is_examined = np.zeros(len(block.offsets), bool)
        self._is_old = np.zeros(len(block.offsets), bool)

    def among(self, wanted: Mask) -> Mask:
        """Return the wanted rows whose lines are much older than their records."""
        rows = (wanted & ~self._is_examined).nonzero()[0]
        if len(rows):
            times_ms = self._block.sort_ms[rows].tolist()
            self._is_old[rows] = list(map(is_old, self._block.values(rows), times_ms))
            self._is_examined |= wanted
        return wanted & self._is_old


def is_old(value: bytes | None, timestamp_ms: int) -> bool:
    """True if a line states a time that is clearly before its record's timestamp."""
    # Most lines spell the minute of their record, which is much faster to find than their time.
    if not value or value.find(_spelled(timestamp_ms // _MINUTE_MS)) >= 0:
        return False
    text = value.decode("utf-8", "replace")
    limit_ms = timestamp_ms - AGE_MINUTES_MAX * _MINUTE_MS
    for day_first in (False, True):
        time_ns = line_time_ns(text, _LAST_ZONE, timestamp_ms * NANOS_PER_MS, day_first)
        # Programs write the year 1 or 1970 for a time that was never set.
        if time_ns is None or not _UNSET_MS < time_ns // NANOS_PER_MS < limit_ms:
            return False
    return True


@lru_cache(maxsize=256)
def _spelled(minute: int) -> bytes:
    return f"{datetime.fromtimestamp(60 * minute, UTC):%Y-%m-%dT%H:%M}".encode()
