"""Recognizes old lines in new records, as a plain producer writes them when it imports a file.

In case of doubt a line is recent, because a wrong guess would hide it from alerts.
"""

from datetime import UTC, datetime, timedelta, timezone
from functools import lru_cache
from operator import contains

import numpy as np

from millstream_server.logs.columns.buffers import listed, taken
from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import mask_of
from millstream_server.logs.line.fine_time import NANOS_PER_MS
from millstream_server.logs.line.formats.times import DATE_LAYOUTS
from millstream_server.logs.line.line_time import line_time_ns
from millstream_server.search.scan.selected_rows import SelectedRows

AGE_MINUTES_MAX = 5
_MINUTE_MS = 60_000
_UNSET_MS = 365 * 86_400_000
# A time without a zone is latest in this one.
_LAST_ZONE = timezone(timedelta(hours=-12))
# Together, these give every reading of an ambiguous date.
_LAYOUT_CHOICES = [tuple(each[index] for each in DATE_LAYOUTS.values()) for index in (0, 1, -1)]


class OldLines:
    """Examines each line of a block at most once, for all queries."""

    def __init__(self, row_count: int) -> None:
        self._is_examined = np.zeros(row_count, bool)
        self._is_old = np.zeros(row_count, bool)

    def among(self, rows: SelectedRows) -> Mask:
        """Return the rows whose lines are much older than their records."""
        new = rows.take(~self._is_examined[rows.rows])
        if len(new):
            values = listed(taken(new.block.values, new.rows), b"")
            times_ms = new.sort_ms.tolist()
            # Most lines spell the minute of their record, which is faster to find than their time.
            minutes = map(_spelled, (new.sort_ms // _MINUTE_MS).tolist())
            is_doubtful = ~mask_of(map(contains, values, minutes))
            for index in np.flatnonzero(is_doubtful).tolist():
                self._is_old[new.rows[index]] = is_old(values[index], times_ms[index])
            self._is_examined[new.rows] = True
        return self._is_old[rows.rows]


def is_old(value: bytes | None, timestamp_ms: int) -> bool:
    """True if a line states a time that is clearly before its record's timestamp."""
    if not value or _spelled(timestamp_ms // _MINUTE_MS) in value:
        return False
    text = value.decode("utf-8", "replace")
    limit_ms = timestamp_ms - AGE_MINUTES_MAX * _MINUTE_MS
    for layouts in _LAYOUT_CHOICES:
        time_ns = line_time_ns(text, _LAST_ZONE, timestamp_ms * NANOS_PER_MS, layouts)
        # Programs write the year 1 or 1970 for a time that was never set.
        if time_ns is None or not _UNSET_MS < time_ns // NANOS_PER_MS < limit_ms:
            return False
    return True


@lru_cache(maxsize=256)
def _spelled(minute: int) -> bytes:
    return f"{datetime.fromtimestamp(60 * minute, UTC):%Y-%m-%dT%H:%M}".encode()
