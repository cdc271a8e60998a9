"""Gives each entry of one source a timestamp, using the entries around it.

A line alone is often not enough. An entry without a time inherits that of the entry before it, if
both arrived together. When daylight saving time ends, the local time 02:10 occurs twice. A line
with that time belongs to the second pass if it follows a line of 02:55.
"""

from collections.abc import Container, Iterable, Sequence
from datetime import datetime, timezone, tzinfo
from itertools import compress, count, filterfalse, groupby, repeat
from operator import eq, floordiv, is_
from typing import cast

from millstream_server.logs.entries.sparse_columns import where
from millstream_server.logs.entries.time_columns import usual_times_ms
from millstream_server.logs.entries.time_conventions import TimeConventions
from millstream_server.logs.entries.unformatted_times import unformatted_time_ns
from millstream_server.logs.line.line_time import line_time_ns

_NS_PER_MS = 1_000_000
_MINUTE_MS = 60_000
# The year 2200. A later time is a misread number.
_TIMES_MS = range(1, 7_258_118_400_000)
# An entry without a time gets that of the previous entry, if both arrived within this period.
_INHERITANCE_MS = 2000
# Concurrent writers disorder lines by less than this, and the end of DST by more.
_DISORDER_MS = 5 * 60_000
# A source that began with this many unformatted times keeps them after a line that has a format.
_UNFORMATTED_MIN = 2


class SourceTimeline:
    """Reads the times of consecutive lines. ``now_ms`` is when a line was written at the latest."""

    def __init__(self, zone: tzinfo, conventions: TimeConventions | None) -> None:
        self._conventions = conventions or TimeConventions(zone)
        self._zone = zone
        self._has_format = False
        self._unformatted_count = 0
        self._read_ms = 0
        self._minute = -1
        # The zone of the second pass, if the clock passes through ``_minute`` twice.
        self._repeated_zone: tzinfo | None = None
        self._last_ms = 0
        self._last_arrived_ms = -_INHERITANCE_MS

    def preview(self, text: str, now_ms: int) -> None:
        """Learn the meanings of ambiguous times from the lines that are read next."""
        self._conventions.learn(text, now_ms)

    def read(self, text: str, now_ms: int) -> int | None:
        """Return the time that a line states, or None."""
        now_ns = now_ms * _NS_PER_MS
        (text,) = self._conventions.with_offsets((text,))
        time_ns = self._time_ns(text, self._zone, now_ns)
        if time_ns is None:
            return None
        time_ms = time_ns // _NS_PER_MS
        if time_ms not in _TIMES_MS:
            return None
        if time_ms // _MINUTE_MS != self._minute:
            self._minute = time_ms // _MINUTE_MS
            self._repeated_zone = self._second_pass_zone(self._minute)
        if self._repeated_zone is not None:
            later_ns = self._time_ns(text, self._repeated_zone, now_ns) or time_ns
            later_ms = later_ns // _NS_PER_MS
            went_back = time_ms < self._read_ms - _DISORDER_MS
            is_current = self._read_ms < time_ms - _DISORDER_MS and abs(later_ms - now_ms) < 5000
            if went_back or is_current:
                time_ms = later_ms
        self._read_ms = time_ms
        return time_ms

    def _time_ns(self, text: str, zone: tzinfo, now_ns: int) -> int | None:
        time_ns = line_time_ns(text, zone, now_ns, self._conventions.layouts)
        if time_ns is not None:
            self._has_format = True
        elif not self._has_format or self._unformatted_count >= _UNFORMATTED_MIN:
            time_ns = unformatted_time_ns(text, zone, now_ns, self._conventions.layouts)
            self._unformatted_count += time_ns is not None
        return time_ns

    def usual_times(self, texts: Sequence[str], now_ms: int) -> list[int | None]:
        """Return the result of ``usual_times_ms``, without affecting the times of later lines.
        An unusual time is 0."""
        texts = self._conventions.with_offsets(texts)
        times = usual_times_ms(texts, self._zone, now_ms * _NS_PER_MS, self._conventions.layouts)
        return _zero_for_invalid(times)

    def read_all(
        self, texts: Sequence[str], usual: list[int | None], now_ms: int, unneeded: Container[int]
    ) -> list[int | None]:
        """Like ``read`` for each line, given their ``usual_times``. Only the lines with an unusual
        time are read one by one. ``unneeded`` has the indexes of lines for which None will do, and
        must be empty until the timeline ``is_settled``."""
        if self._may_be_repeated(filter(None, usual)):
            return list(map(self.read, texts, repeat(now_ms)))
        unusual = list(compress(count(), map(eq, usual, repeat(0))))
        unusual_ms: dict[int, int | None] = dict.fromkeys(unusual)
        start = 0
        for index in filterfalse(unneeded.__contains__, unusual):
            self.note_read(usual[start:index])
            unusual_ms[index] = self.read(texts[index], now_ms)
            start = index + 1
        self.note_read(usual[start:])
        return list(map(unusual_ms.get, count(), usual))

    @property
    def is_settled(self) -> bool:
        """True once no line can change whether unformatted times are read."""
        return self._has_format or self._unformatted_count >= _UNFORMATTED_MIN

    def note_parsed_time(self) -> None:
        """Count a time that only a user's parser could read as unformatted."""
        self._unformatted_count += not self._has_format

    def _independent(self, times_ms: dict[int, int]) -> dict[int, int]:
        """Return the valid times, unless the lines before them could change their meaning."""
        valid = where(_TIMES_MS.__contains__, times_ms)
        return {} if self._may_be_repeated(valid.values()) else valid

    def _may_be_repeated(self, times_ms: Iterable[int]) -> bool:
        """Return True if the clock passes through any of some times twice."""
        if isinstance(self._zone, timezone):
            return False
        return any(map(self._second_pass_zone, set(map(floordiv, times_ms, repeat(_MINUTE_MS)))))

    def note_read(self, times_ms: list[int | None]) -> None:
        """Continue after some lines whose times were read in bulk."""
        if last_ms := next(filter(None, reversed(times_ms)), None):
            self._has_format = True
            self._read_ms = last_ms

    def _second_pass_zone(self, minute: int) -> tzinfo | None:
        """Return the zone of the second pass, if the clock passes through a minute twice."""
        local = datetime.fromtimestamp(minute * 60, self._zone)
        offset = local.replace(fold=1).utcoffset()
        is_repeated = offset != local.utcoffset()
        return timezone(offset) if is_repeated and offset is not None else None

    def states_time(self, text: str, now_ms: int) -> bool:
        """Return True if a text has a time, without affecting the times of later lines."""
        layouts = self._conventions.layouts
        return line_time_ns(text, self._zone, now_ms * _NS_PER_MS, layouts) is not None

    def each_states_time(self, texts: Sequence[str], now_ms: int) -> Iterable[bool]:
        """Like ``states_time`` for each text, but returns False for an unusual time."""
        times = usual_times_ms(texts, self._zone, now_ms * _NS_PER_MS, self._conventions.layouts)
        return map(bool, _zero_for_invalid(times))

    def complete(
        self, times: list[int | None], arrivals: list[int], following_ms: int | None
    ) -> list[int]:
        """Fill in the missing times of consecutive entries, so that they sort in their order.
        ``following_ms`` is the time of the next entry, if it is known."""
        completed: list[int] = []
        # These entries have their time of arrival, unless the next stated time is earlier.
        guessed = 0
        for are_missing, group in groupby(map(is_, times, repeat(None))):
            start = len(completed)
            end = start + len(list(group))
            if are_missing:
                for arrived_ms, together in groupby(arrivals[start:end]):
                    size = len(list(together))
                    inherits = arrived_ms - self._last_arrived_ms < _INHERITANCE_MS
                    completed += [self._last_ms if inherits else arrived_ms] * size
                    guessed += 0 if inherits else size
                continue
            stated = cast("list[int]", times[start:end])
            if guessed:
                _limit_last(completed, guessed, stated[0])
                guessed = 0
            completed += stated
            self._last_ms = stated[-1]
            self._last_arrived_ms = arrivals[end - 1]
        if guessed and following_ms is not None:
            _limit_last(completed, guessed, following_ms)
        return completed


def _zero_for_invalid(times: list[int | None]) -> list[int | None]:
    stated = list(filter(None, times))
    if not stated or (min(stated) in _TIMES_MS and max(stated) in _TIMES_MS):
        return times
    zeros: dict[int | None, int] = dict.fromkeys(filterfalse(_TIMES_MS.__contains__, stated), 0)
    return list(map(zeros.get, times, times))


def _limit_last(times: list[int], last_count: int, limit_ms: int) -> None:
    times[-last_count:] = map(min, times[-last_count:], repeat(limit_ms))
