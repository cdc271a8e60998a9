"""Decides what the untimely lines of one topic are.

Late lines that arrive together form a *delivery*. Suppose that an agent was cut off for two hours.
Its delivery begins with a lag of two hours and ends within the last hour, so it is a *backlog*,
which the rules judge afterwards. A delivery that ends earlier, or that spans more than half a day,
is an import, and fires nothing. A lag that keeps recurring is a wrong clock (see ``clocks``).

Each of these outcomes is reported, so that the rules that match the lines can warn about them.
"""

from collections.abc import Iterable
from typing import Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import went_back
from millstream_protocol.v1.standing_scan_pb2 import UntimelyRun
from millstream_server.search.standing.arrivals.clocks import WrongClock, WrongClocks
from millstream_server.search.standing.arrivals.ranges import LATE_MS, ArrivalRange

#: Lines whose timestamps are further apart belong to different deliveries.
DELIVERY_GAP_MS = 6 * 3_600_000
# A backlog has a line with less than the first lag, and none with more than the second.
_RECENT_MS = 3_600_000
_BACKLOG_MS_MAX = 12 * 3_600_000
# A wrong time zone can explain this lag, so an import with such lines may be a missed incident.
_DOUBTFUL_MS = 14 * 3_600_000
# The lags of the first lines of a wrong clock differ by at most this much.
_CLOCK_SPREAD_MS = 15 * 60_000
# A backlog is judged after this pause, but it does not wait longer than the second time.
_QUIET_MS = 8_000
_WAIT_MS_MAX = 60_000
# Any other delivery may still reach the present after a pause.
_STALLED_MS = 5 * 60_000
_DELIVERIES_MAX = 32
_JUDGED_MAX = 32
_JUDGED_MS = 3_600_000
# Each report costs a scan, so the lines of wrong clocks are collected for this long.
_CLOCK_REPORT_MS = 30_000
_CLOCK_REPORTS_MAX = 16


class TopicArrivalState(Struct, frozen=True, omit_defaults=True):
    """The state that a new evaluator cannot derive from recent lines. This class is a part of the
    format of ``__alert_state``."""

    clocks: tuple[WrongClock, ...] = ()
    #: The recent backlogs that the rules have judged.
    judged: tuple[ArrivalRange, ...] = ()

    def up_to(self, now_ms: int) -> "TopicArrivalState":
        """Omit the observations that the cluster has made while its own clock was ahead."""
        return TopicArrivalState(
            tuple(clock for clock in self.clocks if not went_back(clock.seen_ms, now_ms)),
            tuple(lines for lines in self.judged if not went_back(lines.last_arrival_ms, now_ms)),
        )


class ArrivalReport(NamedTuple):
    """Some untimely lines of a topic, and how they have been treated."""

    kind: Literal["ahead", "behind", "backlog", "doubtful_import", "import"]
    lines: ArrivalRange
    #: For a clock that shows only in the text of lines: its error. Their timestamps are timely, so
    #: ``lines`` may include those of other senders.
    stated_lag_ms: int = 0

    @property
    def clock_lag_ms(self) -> int:
        """The error of a wrong clock, which is negative if the clock is ahead."""
        return self.stated_lag_ms or self.lines.lag_min_ms


class _Delivery(Struct):
    lines: ArrivalRange
    #: It has reached the present.
    is_current: bool
    #: Its sender has turned out to have a wrong clock.
    has_wrong_clock: bool = False
    #: The lines that arrived up to this time have been reported as an import.
    reported_ms: int = 0

    @property
    def is_backlog(self) -> bool:
        return self.has_wrong_clock or (self.is_current and self.may_be_backlog)

    @property
    def may_be_backlog(self) -> bool:
        return self.lines.lag_max_ms <= _BACKLOG_MS_MAX

    def is_near(self, other: "_Delivery") -> bool:
        first, second = sorted((self.lines, other.lines), key=lambda lines: lines.lag_min_ms)
        return second.lag_min_ms - first.lag_max_ms <= DELIVERY_GAP_MS

    def add(self, other: "_Delivery") -> None:
        self.lines = self.lines.joined(other.lines)
        self.is_current |= other.is_current
        self.has_wrong_clock |= other.has_wrong_clock
        self.reported_ms = max(self.reported_ms, other.reported_ms)

    def report(self) -> ArrivalReport:
        """An import can be huge, so its report has only its newest lines."""
        lines = self.lines
        if self.is_backlog:
            return ArrivalReport("behind" if self.has_wrong_clock else "backlog", lines)
        is_doubtful = lines.lag_min_ms <= _DOUBTFUL_MS
        limit_ms = _DOUBTFUL_MS + (0 if is_doubtful else lines.lag_min_ms)
        newest = replace(lines, lag_max_ms=min(lines.lag_max_ms, limit_ms))
        return ArrivalReport("doubtful_import" if is_doubtful else "import", newest)


class TopicArrivals:
    """Its memory is bounded, however many lines and senders the topic has."""

    def __init__(self, name: str, state: TopicArrivalState, cluster_clock: ClockState) -> None:
        self.name = name
        self._clocks = WrongClocks()
        self._clocks.known = list(state.clocks)
        self._clocks.follow_jump(cluster_clock)
        self._judged = state.judged
        # The backlogs that have been handed out, but not yet judged.
        self._taken: list[ArrivalRange] = []
        self._deliveries: list[_Delivery] = []
        self._reports: list[ArrivalReport] = []
        self._clock_reports: list[ArrivalReport] = []
        self._clocks_reported_ms = 0
        self._ahead_seen_ms = 0

    @property
    def state(self) -> TopicArrivalState:
        """The part that must survive a failover."""
        return TopicArrivalState(tuple(self._clocks.known), self._judged)

    @property
    def slow_clocks(self) -> tuple[ArrivalRange, ...]:
        """The lines of the clocks that are behind."""
        return tuple(clock.lines for clock in self._clocks.known)

    @property
    def wrong_clock_ms(self) -> int:
        """The arrival of the latest line of a wrong clock, or zero."""
        seen_ms = (clock.seen_ms for clock in self._clocks.known if clock.is_seen)
        return max([self._ahead_seen_ms, *seen_ms])

    def observe(self, runs: Iterable[UntimelyRun], now_ms: int) -> None:
        """Take the result of a survey. Runs may come in any order."""
        for run in runs:
            lines = ArrivalRange.of(run.range)
            if lines.lag_max_ms < 0:
                self._ahead_seen_ms = max(self._ahead_seen_ms, lines.last_arrival_ms)
                self._note_clock(ArrivalReport("ahead", lines))
                continue
            clock = self._clocks.observe(run, now_ms)
            if clock is not None and run.is_stated:
                timely = replace(lines, lag_min_ms=-LATE_MS, lag_max_ms=LATE_MS)
                self._note_clock(ArrivalReport("behind", timely, lines.lag_min_ms))
            elif clock is not None:
                self._note_clock(ArrivalReport("behind", lines))
            place = lines.first_arrival_ms, lines.lag_min_ms
            settled = (*self.slow_clocks, *self._judged, *self._taken)
            if not run.is_stated and not any(each.has(*place) for each in settled):
                is_current = run.has_timely_line or lines.lag_min_ms < _RECENT_MS
                self._add(_Delivery(lines, is_current), clock)

    def take_backlogs(self, now_ms: int) -> list[ArrivalRange]:
        """Return the backlogs that are due, given that all lines up to now have been surveyed. The
        caller passes each of them to ``note_judged``."""
        backlogs = []
        for delivery in list(self._deliveries):
            lines = delivery.lines
            quiet_ms = now_ms - lines.last_arrival_ms
            is_overdue = lines.last_arrival_ms - lines.first_arrival_ms >= _WAIT_MS_MAX
            unreported_ms = lines.last_arrival_ms - max(
                delivery.reported_ms, lines.first_arrival_ms
            )
            is_reported = delivery.reported_ms == lines.last_arrival_ms
            if delivery.is_backlog and (quiet_ms >= _QUIET_MS or is_overdue):
                backlogs.append(lines)
                self._reports.append(delivery.report())
                self._deliveries.remove(delivery)
            elif not is_reported and (quiet_ms >= _QUIET_MS or unreported_ms >= _STALLED_MS):
                delivery.reported_ms = lines.last_arrival_ms
                self._reports.append(delivery.report())
            elif quiet_ms >= (_STALLED_MS if delivery.may_be_backlog else _WAIT_MS_MAX):
                self._deliveries.remove(delivery)
        if self._clock_reports and now_ms - self._clocks_reported_ms >= _CLOCK_REPORT_MS:
            self._reports += self._clock_reports
            self._clock_reports = []
            self._clocks_reported_ms = now_ms
        del self._reports[: -(_DELIVERIES_MAX + _CLOCK_REPORTS_MAX)]
        self._taken += backlogs
        return backlogs

    def take_reports(self) -> list[ArrivalReport]:
        """Return the reports that ``take_backlogs`` has found to be due, the oldest first."""
        reports = self._reports
        self._reports = []
        return reports

    def note_judged(self, backlog: ArrivalRange) -> None:
        """Record that the rules have judged a backlog, so that a failover does not repeat it."""
        self._taken.remove(backlog)
        self._judged = (*self._judged, backlog)[-_JUDGED_MAX:]

    def age(self, now_ms: int) -> None:
        """Forget what is no longer needed."""
        self._clocks.age(now_ms)
        judged = self._judged
        self._judged = tuple(each for each in judged if now_ms - each.last_arrival_ms < _JUDGED_MS)

    def _add(self, new: _Delivery, clock: WrongClock | None) -> None:
        for delivery in [each for each in self._deliveries if each.is_near(new)]:
            self._deliveries.remove(delivery)
            new.add(delivery)
        # The lines of a wrong clock may have joined an import, which must not be judged.
        is_narrow = new.lines.lag_max_ms - new.lines.lag_min_ms <= _CLOCK_SPREAD_MS
        new.has_wrong_clock = is_narrow and (new.has_wrong_clock or clock is not None)
        self._deliveries.append(new)
        if len(self._deliveries) > _DELIVERIES_MAX:
            self._deliveries.remove(max(self._deliveries, key=lambda each: each.lines.lag_min_ms))

    def _note_clock(self, new: ArrivalReport) -> None:
        for index, report in enumerate(self._clock_reports):
            is_alike = bool(report.stated_lag_ms) == bool(new.stated_lag_ms)
            if is_alike and abs(report.clock_lag_ms - new.clock_lag_ms) <= LATE_MS:
                self._clock_reports[index] = report._replace(lines=report.lines.joined(new.lines))
                return
        if len(self._clock_reports) < _CLOCK_REPORTS_MAX:
            self._clock_reports.append(new)
