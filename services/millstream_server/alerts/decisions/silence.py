"""Fires while no line of an expected group arrives.

With ``--silence --by service``, a service is expected once it has logged a recent line; imported
lines do not count. It fires if a complete window has none of its lines, and resolves with its next
line. Time in which the cluster could not receive lines is not counted as silence. A group that a
user has made the rule forget is expected again only if it logs after that.
"""

from collections.abc import Generator, Iterable, Mapping, Sequence
from typing import NamedTuple

from millstream_server.alerts.decisions.condition import (
    RuleCondition,
    RuleValues,
    WindowVerdict,
    fitting,
)
from millstream_server.alerts.decisions.outages import oldest_timely_ms
from millstream_server.alerts.decisions.state import Alert, RuleState
from millstream_server.search.standing.arrivals.ranges import LATE_MS
from millstream_server.search.standing.windows.model import (
    NO_SHIFTS,
    Key,
    LineRef,
    QueryWindow,
    TimeShifts,
    WindowGap,
)


class _LastLine(NamedTuple):
    time_ms: int
    #: Silence counts from the arrival, so that a delayed sender is not silent.
    arrived_ms: int
    samples: tuple[LineRef, ...] = ()
    shifts: TimeShifts = NO_SHIFTS


class SilenceCondition(RuleCondition):
    """Watches the expected groups. They never expire, because that would resolve alerts."""

    def __init__(self, state: RuleState, step_ms: int) -> None:
        super().__init__(state, step_ms)
        self._last: dict[Key, _LastLine] = {}
        self._is_first = True

    def prepare(
        self, values: RuleValues, end_ms: int
    ) -> Generator[None, None, tuple[WindowGap, ...]]:
        """Expect the groups that logged just before the rule was created."""
        state = self._state
        if state.expected is None and not state.rule.group_by:
            state.expected = {(): ()}
        elif state.expected is None:
            baseline = values.lookback(end_ms)
            if not baseline.is_complete:
                return baseline.gaps
            groups = baseline.groups.items()
            labels = {key: group.labels for key, group in groups if any(group.labels)}
            state.expected = fitting({}, labels)
            yield
        return ()

    def note_late_lines(self, keys: Iterable[Key], arrival_ms: int) -> None:
        """A group whose lines arrive is not silent, whatever their timestamps are."""
        for key in (self._state.expected or {}).keys() & keys:
            if key not in self._last or self._last[key].time_ms < arrival_ms:
                self._last[key] = _LastLine(arrival_ms, arrival_ms)

    def forget(self, values: Mapping[str, str], now_ms: int) -> list[Key]:
        """Stop expecting the groups that have these values, and return their keys."""
        state = self._state
        expected = state.expected or {}
        alerts = state.alerts | state.pending
        keys = []
        for key, labels in list(expected.items()):
            # Users see the labels of an alert, which ``distinguish`` may have changed.
            shown = alerts[key].labels if key in alerts else labels
            if values.items() <= dict(zip(state.rule.group_by, shown, strict=True)).items():
                keys.append(key)
                del expected[key]
                self._last.pop(key, None)
                state.delayed.discard(key)
                state.covered_ms[key] = now_ms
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

    def _expect(
        self,
        expected: dict[Key, tuple[str, ...]],
        windows: Sequence[QueryWindow],
        verdict: WindowVerdict,
    ) -> None:
        """Add the groups that log now. Older lines come from an import, and lines without the
        fields belong to no sender. A forgotten group needs a line after it was forgotten."""
        fresh_ms = oldest_timely_ms(self._state) - self._step_ms
        covered_ms = self._state.covered_ms
        new = {
            key: window.groups[key].labels
            for window in windows
            for key in sorted(window.groups.keys() - expected.keys())
            if window.groups[key].last_ms >= max(fresh_ms, covered_ms.get(key, fresh_ms))
            and any(window.groups[key].labels)
        }
        added = fitting(expected, new)
        expected.update(added)
        verdict.has_changed |= bool(added)
        verdict.has_too_many_groups = len(added) < len(new)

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
        recoveries_ms = (end for start, end in state.outages if start < end_ms)
        return end_ms >= max((state.floor_ms, *recoveries_ms)) + min(state.rule.window_ms, LATE_MS)
