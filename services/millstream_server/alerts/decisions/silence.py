"""Fires while no line of an expected group arrives.

With ``--silence --by service``, an expected service fires if a complete window has none of its
lines, and resolves with its next line. Time in which the cluster could not receive lines is not
counted as silence.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from millstream_server.alerts.decisions.condition import RuleValues, WindowVerdict
from millstream_server.alerts.decisions.expected_groups import ExpectingCondition
from millstream_server.alerts.decisions.outages import recovered_ms
from millstream_server.alerts.decisions.state import Alert, RuleState
from millstream_server.search.standing.arrivals.ranges import LATE_MS
from millstream_server.search.standing.windows.model import (
    NO_SHIFTS,
    Key,
    LineRef,
    QueryWindow,
    TimeShifts,
)


class _LastLine(NamedTuple):
    time_ms: int
    #: Silence counts from the arrival, so that a delayed sender is not silent.
    arrived_ms: int
    samples: tuple[LineRef, ...] = ()
    shifts: TimeShifts = NO_SHIFTS


class SilenceCondition(ExpectingCondition):
    """Watches the last line of each expected group."""

    def __init__(self, state: RuleState, step_ms: int) -> None:
        super().__init__(state, step_ms)
        self._last: dict[Key, _LastLine] = {}

    def note_late_lines(self, keys: Iterable[Key], arrival_ms: int) -> None:
        """A group whose lines arrive is not silent, whatever their timestamps are."""
        for key in (self._state.expected or {}).keys() & keys:
            if key not in self._last or self._last[key].time_ms < arrival_ms:
                self._last[key] = _LastLine(arrival_ms, arrival_ms)

    def forget(self, values: Mapping[str, str], now_ms: int) -> list[Key]:
        """Stop expecting the groups that have these values, and return their keys."""
        keys = super().forget(values, now_ms)
        for key in keys:
            self._last.pop(key, None)
            self._state.delayed.discard(key)
        return keys

    def judge(
        self, values: RuleValues, window: QueryWindow, earlier: Sequence[QueryWindow]
    ) -> WindowVerdict:
        """Fire the expected groups that are silent, and resolve those that log again."""
        state = self._state
        end_ms = window.end_ms
        window_ms = self._state.rule.window_ms
        assert state.expected is not None
        verdict = WindowVerdict(has_changed=self._is_first)
        windows = (window, *reversed(earlier))
        self._expect(state.expected, windows, verdict)
        active = state.active()
        counts = []
        for key, labels in state.expected.items():
            last = self._last[key] = self._last_line(values, windows, key)
            count = window.groups[key].count if key in window.groups else 0
            counts.append(count)
            is_delayed = 2 * (last.arrived_ms - last.time_ms) > window_ms
            if is_delayed != (key in state.delayed):
                state.delayed ^= {key}
                verdict.has_changed = True
            alert = active.get(key)
            if alert is not None:
                if count or last.time_ms > max(alert.last_line_ms, windows[-1].start_ms - 1):
                    alert.count = alert.value = count
                    verdict.resolved[key] = end_ms
                elif key in state.pending and window.is_complete and self._is_ready(end_ms):
                    verdict.confirmed_ms[key] = end_ms - self._excused_ms(alert.since_ms, end_ms)
            elif window.is_complete and not count and self._is_silent(key, last, end_ms):
                verdict.fired[key] = Alert(
                    since_ms=end_ms,
                    labels=labels,
                    value=0,
                    has_overlaps=window.has_overlaps,
                    samples=last.samples,
                    shifts=last.shifts,
                    last_line_ms=last.time_ms,
                )
        verdict.value = min(counts, default=None)
        self._is_first = False
        return verdict

    def _last_line(self, values: RuleValues, windows: Sequence[QueryWindow], key: Key) -> _LastLine:
        unseen_ms = windows[-1].start_ms - 1
        known = self._last.get(key) or _LastLine(unseen_ms, unseen_ms)
        window = next((window for window in windows if key in window.groups), None)
        if window is None:
            return known
        time_ms = window.groups[key].last_ms
        if time_ms <= known.time_ms:
            return known
        arrived_ms = min(windows[0].end_ms - self._step_ms, time_ms + LATE_MS)
        if self._is_first and key not in self._state.delayed:
            arrived_ms = time_ms
        samples = tuple(values.newest_lines(window, key))
        return _LastLine(time_ms, max(time_ms, arrived_ms), samples, window.groups[key].shifts)

    def _is_silent(self, key: Key, last: _LastLine, end_ms: int) -> bool:
        state = self._state
        window_ms = self._state.rule.window_ms
        excused_ms = self._excused_ms(last.arrived_ms, end_ms)
        if not self._is_ready(end_ms) or end_ms <= state.covered_ms.get(key, 0):
            return False
        # The next line may be late. A long window already allows for that.
        if end_ms - last.time_ms - excused_ms < min(window_ms, LATE_MS) + LATE_MS:
            return False
        return end_ms - last.arrived_ms - excused_ms >= window_ms

    def _excused_ms(self, since_ms: int, end_ms: int) -> int:
        """Return the length of the outages since a time, which does not count as silence."""
        outages = self._state.outages
        return sum(max(0, end - max(start, since_ms)) for start, end in outages if start < end_ms)

    def _is_ready(self, end_ms: int) -> bool:
        """Senders need time to connect to a new cluster, and to reconnect after an outage."""
        state = self._state
        return end_ms >= recovered_ms(state, end_ms) + min(state.rule.window_ms, LATE_MS)
