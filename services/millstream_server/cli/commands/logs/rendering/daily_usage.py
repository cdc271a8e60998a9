"""Turns counts per day into the averages and trends of ``millstream usage``. No I/O.

A *day* is 24 hours, counted back from the end of the time range. The last day is thus complete, and
daylight saving time changes no day's length. Only the first day of a group may be *partial*,
because the time range, the stored lines or the group's own lines begin within it.

The console has the same rules, and the tests of both run services/console/test/usage_cases.json.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from statistics import fmean

from millstream import SearchCount
from millstream_server.cli.commands.logs.rendering.local_time import DAY_MS

SIZE_STATISTIC = "sum(@bytes)"


@dataclass(frozen=True)
class UsagePeriod:
    """The part of the time range for which the topics have lines."""

    start_ms: int
    end_ms: int

    @property
    def day_count(self) -> int:
        """The number of days, including a partial one."""
        return -((self.start_ms - self.end_ms) // DAY_MS)

    @property
    def whole_day_count(self) -> int:
        """The number of days without a partial one."""
        return (self.end_ms - self.start_ms) // DAY_MS

    @property
    def first_day_ms(self) -> int:
        """The start of the first day, which precedes ``start_ms`` if that day is partial."""
        return self.end_ms - self.day_count * DAY_MS


@dataclass(frozen=True)
class GroupUsage:
    """The lines with one value, or all lines."""

    value: str
    #: The term that finds exactly these lines.
    condition: str
    period: UsagePeriod
    #: A number for each day of the period, the oldest first.
    daily_lines: list[int]
    daily_bytes: list[int]

    @property
    def lines(self) -> int:
        """The lines of the whole period."""
        return sum(self.daily_lines)

    @property
    def size_bytes(self) -> int:
        """The bytes of the whole period."""
        return sum(self.daily_bytes)

    @property
    def lines_per_day(self) -> float | None:
        """None if the period is shorter than a day."""
        return self._per_day(self.daily_lines)

    @property
    def bytes_per_day(self) -> float | None:
        """None if the period is shorter than a day."""
        return self._per_day(self.daily_bytes)

    @property
    def change(self) -> float | None:
        """How much the bytes of the last day exceed the average of the earlier days, such as 0.5
        for 50% more. None if the group has no earlier day that is certainly whole."""
        usual = self.usual_bytes
        return self.daily_bytes[-1] / usual - 1 if usual else None

    @property
    def usual_bytes(self) -> float | None:
        """The daily average before the last day, if one of those days is certainly whole."""
        earlier = self._averaged_days(self.period.day_count - 1)
        if not earlier or (len(earlier) == 1 and self._may_be_partial(earlier[0])):
            return None
        return fmean(self.daily_bytes[day] for day in earlier)

    @property
    def is_new(self) -> bool:
        """True if the group began in the last two days, after a whole day without it."""
        first_day = self._first_day
        partial_days = self.period.day_count - self.period.whole_day_count
        return first_day > partial_days and first_day >= self.period.day_count - 2

    @property
    def _first_day(self) -> int:
        return next(day for day, lines in enumerate(self.daily_lines) if lines)

    def _may_be_partial(self, day: int) -> bool:
        is_whole_start = day == 0 and self.period.whole_day_count == self.period.day_count
        return day == self._first_day and not is_whole_start

    def _averaged_days(self, end_day: int) -> range:
        """Return the days from the group's first line to ``end_day``. A partial day would lower the
        average, so it is left out unless it is the only one or has a burst."""
        days = range(self._first_day, end_day)
        if len(days) < 2 or not self._may_be_partial(days[0]):
            return days
        later = fmean(self.daily_bytes[day] for day in days[1:])
        return days if self.daily_bytes[days[0]] > later else days[1:]

    def _per_day(self, numbers: Sequence[int]) -> float | None:
        if not self.period.whole_day_count:
            return None
        return fmean(numbers[day] for day in self._averaged_days(self.period.day_count))


@dataclass(frozen=True)
class _TotalUsage(GroupUsage):
    """All lines. Each group is averaged from its own first line, so the total adds up the averages
    of its parts. It is scaled down if lines are in several parts."""

    parts: Sequence[GroupUsage]

    @property
    def lines_per_day(self) -> float | None:
        overlap = sum(part.lines for part in self.parts) / self.lines
        return _sum_of([part.lines_per_day for part in self.parts], overlap)

    @property
    def bytes_per_day(self) -> float | None:
        return _sum_of([part.bytes_per_day for part in self.parts], self._overlap)

    @property
    def usual_bytes(self) -> float | None:
        return _sum_of([part.usual_bytes for part in self.parts], self._overlap)

    @property
    def _overlap(self) -> float:
        return max(1, sum(part.size_bytes for part in self.parts)) / max(1, self.size_bytes)


def total_of(groups: Sequence[GroupUsage], whole: GroupUsage) -> GroupUsage:
    """Return the usage of all lines, with averages that agree with those of the listed groups."""
    rest = replace(
        whole,
        daily_lines=_unlisted(whole.daily_lines, [group.daily_lines for group in groups]),
        daily_bytes=_unlisted(whole.daily_bytes, [group.daily_bytes for group in groups]),
    )
    parts = [*groups, rest] if rest.lines else groups
    return _TotalUsage("", "", whole.period, whole.daily_lines, whole.daily_bytes, parts)


def _sum_of(averages: Sequence[float | None], divisor: float) -> float | None:
    known = [average for average in averages if average is not None]
    return sum(known) / divisor if known else None


def _unlisted(totals: Sequence[int], listed: Sequence[Sequence[int]]) -> list[int]:
    return [max(0, total - sum(parts)) for total, *parts in zip(totals, *listed, strict=True)]


def usage_of(counts: Iterable[SearchCount], period: UsagePeriod) -> list[GroupUsage]:
    """Return the groups of a count by day and at most one field, the largest first."""
    groups: dict[str, GroupUsage] = {}
    for count in counts:
        assert count.bucket_start_ms is not None
        value = count.values[0] if count.values else ""
        if value not in groups:
            days = period.day_count
            groups[value] = GroupUsage(value, count.condition, period, [0] * days, [0] * days)
        day = (count.bucket_start_ms - period.first_day_ms) // DAY_MS
        groups[value].daily_lines[day] += count.count
        groups[value].daily_bytes[day] += int(count.stats[SIZE_STATISTIC] or 0)
    return sorted(groups.values(), key=lambda group: (-group.size_bytes, group.value))
