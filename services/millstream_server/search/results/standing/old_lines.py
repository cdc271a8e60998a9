"""Recognizes old lines in new records, as a plain producer writes them when it imports a file.

In case of doubt a line is recent, because a wrong guess would hide it from alerts. So is a line
whose age is that of a sender with a wrong clock. The times in an event are only data.
"""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta, timezone
from functools import lru_cache
from operator import contains

import numpy as np

from millstream_server.logs.columns.buffers import listed
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import booleans_of
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.logs.fields.times.line_time import line_time_ns
from millstream_server.logs.fields.traces.spans import span_duration_ms
from millstream_server.logs.formats.times import DATE_LAYOUTS
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.standing.arrivals.ranges import ArrivalRange

AGE_MINUTES_MAX = 5
_MINUTE_MS = 60_000
_UNSET_MS = 365 * 86_400_000
# A wrong clock can give a timestamp that ``datetime`` does not accept.
_LAST_MS = 8000 * _UNSET_MS
# A time without a zone is latest in this one.
_LAST_ZONE = timezone(timedelta(hours=-12))
# Together, these give every reading of an ambiguous date.
_LAYOUT_CHOICES = [tuple(each[index] for each in DATE_LAYOUTS.values()) for index in (0, 1, -1)]


class OldLines:
    """Examines each line of a block at most once, for all queries."""

    def __init__(self, row_count: int, wrong_clocks: Sequence[ArrivalRange]) -> None:
        self._wrong_clocks = wrong_clocks
        self._is_examined = np.zeros(row_count, bool)
        self._is_old = np.zeros(row_count, bool)

    def among(self, rows: SelectedRows) -> Booleans:
        """Return the rows whose lines are much older than their records."""
        new = rows.take(~self._is_examined[rows.rows]).without_events()
        if len(new):
            values = listed(new.values, b"")
            times_ms = new.sort_ms.tolist()
            # Most lines spell the minute of their record, which is faster to find than their time.
            minutes = map(_spelled, (new.sort_ms.clip(0, _LAST_MS) // _MINUTE_MS).tolist())
            is_doubtful = ~booleans_of(map(contains, values, minutes))
            for index in np.flatnonzero(is_doubtful).tolist():
                time_ms = times_ms[index]
                age_ms = stated_age_ms(values[index], time_ms)
                if age_ms and not any(clock.has(time_ms, age_ms) for clock in self._wrong_clocks):
                    self._is_old[new.rows[index]] = True
            self._is_examined[new.rows] = True
        return self._is_old[rows.rows]


def stated_age_ms(value: bytes | None, timestamp_ms: int) -> int:
    """Return how long before its record's timestamp a line's own time is. Returns 0 unless that
    time is clearly earlier. The time of a span is its end."""
    if (
        not value
        or not 0 <= timestamp_ms < _LAST_MS
        or _spelled(timestamp_ms // _MINUTE_MS) in value
    ):
        return 0
    text = value.decode("utf-8", "replace")
    duration_ms = span_duration_ms(value)
    limit_ms = timestamp_ms - duration_ms - AGE_MINUTES_MAX * _MINUTE_MS
    latest_ms = 0
    for layouts in _LAYOUT_CHOICES:
        time_ns = line_time_ns(text, _LAST_ZONE, timestamp_ms * NANOS_PER_MS, layouts)
        # Programs write the year 1 or 1970 for a time that was never set.
        if time_ns is None or not _UNSET_MS < time_ns // NANOS_PER_MS < limit_ms:
            return 0
        latest_ms = max(latest_ms, time_ns // NANOS_PER_MS)
    return timestamp_ms - duration_ms - latest_ms


@lru_cache(maxsize=256)
def _spelled(minute: int) -> bytes:
    return f"{datetime.fromtimestamp(60 * minute, UTC):%Y-%m-%dT%H:%M}".encode()
