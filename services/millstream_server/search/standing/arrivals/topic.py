"""Decides what the untimely lines of one topic are.

Late lines that arrive together form a *delivery*. Suppose that an agent was cut off for two hours.
Its delivery begins with a lag of two hours and ends near the present, so it is a *backlog*, which
the rules judge afterwards. A delivery that ends long ago, or that spans more than half a day, is an
import, and fires nothing. A lag that keeps recurring is a wrong clock (see ``clocks``).

Each of these outcomes leaves a warning, so no line is ignored silently.
"""

from collections.abc import Iterable
from typing import NamedTuple

from msgspec import Struct

from millstream_protocol.v1.standing_scan_pb2 import UntimelyRun
from millstream_server.runtime.text.quantities import counted
from millstream_server.runtime.text.time_formats import format_duration
from millstream_server.search.standing.arrivals.clocks import WrongClock, WrongClocks
from millstream_server.search.standing.arrivals.ranges import ArrivalRange

#: Lines whose timestamps are further apart belong to different deliveries.
DELIVERY_GAP_MS = 6 * 3_600_000
# A backlog has a line with at most the first lag, and none with more than the second.
_RECENT_MS = 15 * 60_000
_BACKLOG_MS_MAX = 12 * 3_600_000
# A backlog is judged after this pause, but it does not wait longer than the second time.
_QUIET_MS = 8_000
_WAIT_MS_MAX = 60_000
# Any other delivery may still reach the present after a pause.
_STALLED_MS = 5 * 60_000
_DELIVERIES_MAX = 32
_JUDGED_MAX = 32
_JUDGED_MS = 3_600_000
_WARNING_MS = 15 * 60_000


class TopicArrivalState(Struct, frozen=True, omit_defaults=True):
    """What a new evaluator cannot find in the recent lines of a topic. This class is a part of the
    format of ``__alert_state``."""

    clocks: tuple[WrongClock, ...] = ()
    #: The recent backlogs that the rules have judged.
    judged: tuple[ArrivalRange, ...] = ()


class ArrivalWarning(NamedTuple):
    """A sentence about the untimely lines of a topic."""

    text: str
    #: False for an import, which needs no attention.
    is_problem: bool


class _Delivery(Struct):
    lines: ArrivalRange
    count: int
    #: It has reached the present.
    is_current: bool
    #: Its sender has turned out to have a wrong clock.
    has_wrong_clock: bool = False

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
        self.count += other.count
        self.is_current |= other.is_current
        self.has_wrong_clock |= other.has_wrong_clock


class TopicArrivals:
    """Its memory is bounded, however many lines and senders the topic has."""

    def __init__(self, name: str, state: TopicArrivalState) -> None:
        self.name = name
        self._clocks = WrongClocks()
        self._clocks.known = list(state.clocks)
        self._judged = state.judged
        # The backlogs that have been handed out, but not yet judged.
        self._taken: list[ArrivalRange] = []
        self._deliveries: list[_Delivery] = []
        # The latest warning of each kind, with the arrival of its lines.
        self._warnings: dict[str, tuple[ArrivalWarning, int]] = {}

    @property
    def state(self) -> TopicArrivalState:
        """The part that must survive a failover."""
        return TopicArrivalState(tuple(self._clocks.known), self._judged)

    @property
    def slow_clocks(self) -> tuple[ArrivalRange, ...]:
        """The lines of the clocks that are behind."""
        return tuple(clock.lines for clock in self._clocks.known)

    @property
    def warnings(self) -> list[ArrivalWarning]:
        """The warnings about recent lines."""
        return [warning for warning, _ in self._warnings.values()]

    def observe(self, runs: Iterable[UntimelyRun], now_ms: int) -> None:
        """Take the result of a survey. Runs may come in any order."""
        for run in runs:
            lines = ArrivalRange.of(run.range)
            if lines.lag_max_ms < 0:
                self._warn_of_clock("ahead", -lines.lag_min_ms, lines)
                continue
            clock = self._clocks.observe(run, now_ms)
            if clock is not None:
                self._warn_of_clock("behind", lines.lag_min_ms, lines)
            place = lines.first_arrival_ms, lines.lag_min_ms
            settled = (*self.slow_clocks, *self._judged, *self._taken)
            if not run.is_stated and not any(each.has(*place) for each in settled):
                is_current = run.has_timely_line or lines.lag_min_ms <= _RECENT_MS
                self._add(_Delivery(lines, run.count, is_current), clock)

    def take_backlogs(self, now_ms: int) -> list[ArrivalRange]:
        """Return the backlogs that are due, given that all lines up to now have been surveyed. The
        caller passes each of them to ``note_judged``."""
        backlogs = []
        for delivery in list(self._deliveries):
            lines = delivery.lines
            quiet_ms = now_ms - lines.last_arrival_ms
            is_overdue = lines.last_arrival_ms - lines.first_arrival_ms >= _WAIT_MS_MAX
            if delivery.is_backlog and (quiet_ms >= _QUIET_MS or is_overdue):
                backlogs.append(lines)
                self._deliveries.remove(delivery)
            elif quiet_ms >= (_STALLED_MS if delivery.may_be_backlog else _WAIT_MS_MAX):
                self._deliveries.remove(delivery)
        self._taken += backlogs
        return backlogs

    def note_judged(self, backlog: ArrivalRange) -> None:
        """Record that the rules have judged a backlog, so that a failover does not repeat it."""
        self._taken.remove(backlog)
        self._judged = (*self._judged, backlog)[-_JUDGED_MAX:]

    def age(self, now_ms: int) -> None:
        """Forget what is no longer needed."""
        self._clocks.age(now_ms)
        judged = self._judged
        self._judged = tuple(each for each in judged if now_ms - each.last_arrival_ms < _JUDGED_MS)
        warnings = self._warnings.items()
        self._warnings = {kind: each for kind, each in warnings if now_ms - each[1] < _WARNING_MS}

    def _add(self, new: _Delivery, clock: WrongClock | None) -> None:
        for delivery in [each for each in self._deliveries if each.is_near(new)]:
            self._deliveries.remove(delivery)
            new.add(delivery)
        # The lines of a wrong clock may have joined an import, which must not be judged.
        is_narrow = new.lines.lag_max_ms - new.lines.lag_min_ms <= _RECENT_MS
        new.has_wrong_clock = is_narrow and (new.has_wrong_clock or clock is not None)
        self._deliveries.append(new)
        if len(self._deliveries) > _DELIVERIES_MAX:
            self._deliveries.remove(max(self._deliveries, key=lambda each: each.lines.lag_min_ms))
        self._warn_of_delivery(new)

    def _warn_of_clock(self, direction: str, error_ms: int, lines: ArrivalRange) -> None:
        text = (
            f"The timestamps of a sender of {self.name} are {format_duration(error_ms)} "
            f"{direction}, so its lines count when they arrive. Check its clock and its time zone, "
            "and whether its lines are delayed."
        )
        self._warnings[direction] = ArrivalWarning(text, is_problem=True), lines.last_arrival_ms

    def _warn_of_delivery(self, delivery: _Delivery) -> None:
        if delivery.has_wrong_clock:
            self._warnings.pop("late", None)
            return
        lag = format_duration(delivery.lines.lag_max_ms)
        text = f"{counted(delivery.count, 'line')} of {self.name} arrived up to {lag} late. "
        if delivery.is_backlog:
            text += "The rule notifies afterwards if they would have fired it."
        else:
            text += (
                "They look like an import, and fire nothing. If they are not, check the clock and "
                "the connection of their sender."
            )
        warning = ArrivalWarning(text, is_problem=delivery.may_be_backlog)
        self._warnings["late"] = warning, delivery.lines.last_arrival_ms
