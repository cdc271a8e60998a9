"""Fires while a count or a statistic is above a threshold.

An incomplete window can fire a count, because more lines could only raise it. It cannot fire a
percentile, and it resolves nothing. If a sender is 40 seconds behind, only the windows that ended
40 seconds ago exceed the threshold. Its alert is held for as long as such late lines keep arriving.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby

from millstream_server.alerts.decisions.condition import (
    RuleCondition,
    RuleValues,
    WindowVerdict,
    alert_for,
    update_value,
)
from millstream_server.alerts.decisions.state import Alert
from millstream_server.search.standing.windows.model import Key, QueryWindow

# Missing lines cannot have raised the count or these statistics.
_MONOTONIC = ("", "max", "distinct")


class ThresholdCondition(RuleCondition):
    """Compares the value of each group with the rule's threshold."""

    def judge(
        self, values: RuleValues, window: QueryWindow, earlier: Sequence[QueryWindow]
    ) -> WindowVerdict:
        """Fire the groups above the threshold, and resolve the others in a complete window."""
        state = self._state
        numbers = (group.value for group in window.groups.values() if group.value is not None)
        verdict = WindowVerdict(value=max(numbers, default=None if state.rule.statistic else 0))
        active = state.active()
        newest_ms: dict[Key, int] = {}
        for judged in (*earlier, window):
            for key in self._exceeding(judged):
                newest_ms[key] = judged.end_ms
                if key not in active and key not in verdict.fired:
                    verdict.fired[key] = alert_for(values, judged, key, judged.groups[key].labels)
        for key, pending in state.pending.items():
            if period := self._earlier_period(key, pending, (*earlier, window)):
                is_replayed = window.end_ms < pending.since_ms
                pending.since_ms = period[0].end_ms
                verdict.has_changed = True
                if is_replayed or self._lasts(period):
                    active.pop(key, None)
                    newest_ms[key] = period[-1].end_ms
                    verdict.fired[key] = alert_for(values, period[0], key, pending.labels)
        for key, alert in verdict.fired.items():
            self._hold(alert, newest_ms[key], window.end_ms)
            verdict.confirmed_ms[key] = newest_ms[key]
        for key, alert in active.items():
            exceeded_ms = alert.late_ms or max(state.evaluated_ms, alert.since_ms)
            if newest_ms.get(key, 0) > exceeded_ms:
                if key in state.pending and alert.late_ms:
                    self._skip_interruption(key, alert, earlier, newest_ms[key])
                verdict.has_changed |= self._hold(alert, newest_ms[key], window.end_ms)
                verdict.confirmed_ms[key] = newest_ms[key]
            elif window.is_complete and window.end_ms > max(alert.hold_ms, alert.since_ms):
                # Late lines fire again only in a later window, or in one with other lines.
                verdict.resolved[key] = min(window.end_ms, exceeded_ms + state.rule.window_ms)
            if key in verdict.resolved or newest_ms.get(key) == window.end_ms:
                update_value(state.rule, alert, window, key)
        return verdict

    def _exceeding(self, window: QueryWindow) -> Iterator[Key]:
        if not self._is_evidence(window):
            return
        for key in window.groups:
            pending = self._state.pending.get(key)
            precedes_interruption = pending is not None and window.end_ms < pending.absent_ms
            if self._is_above(window, key) and not precedes_interruption:
                yield key

    def _is_evidence(self, window: QueryWindow) -> bool:
        state = self._state
        is_reliable = window.is_complete or state.rule.statistic.partition("(")[0] in _MONOTONIC
        return is_reliable and window.end_ms > state.floor_ms

    def _is_above(self, window: QueryWindow, key: Key) -> bool:
        """Return True if a group exceeds the threshold, and no alert has covered the window."""
        group = window.groups.get(key)
        if group is None or group.value is None or group.value <= self._state.rule.above:
            return False
        return window.end_ms > self._state.covered_until_ms(key, group.labels)

    def _earlier_period(
        self, key: Key, pending: Alert, windows: Sequence[QueryWindow]
    ) -> list[QueryWindow]:
        """Return consecutive windows that exceed the threshold, and begin before a pending group's
        period. Late lines reveal them, and so does the replay that follows a look ahead. A period
        that has ended too soon to fire does not count."""

        def exceeds(window: QueryWindow) -> bool:
            return self._is_evidence(window) and self._is_above(window, key)

        open_ms = min(pending.since_ms - self._step_ms, windows[-1].end_ms)
        for period in (list(run) for is_above, run in groupby(windows, exceeds) if is_above):
            is_earlier = period[0].end_ms < pending.since_ms
            if is_earlier and (period[-1].end_ms >= open_ms or self._lasts(period)):
                return period
        return []

    def _skip_interruption(
        self, key: Key, pending: Alert, windows: Sequence[QueryWindow], exceeded_ms: int
    ) -> None:
        """Begin a period again if the windows for which it has awaited late lines have stayed below
        the threshold. Should those lines still arrive, they reveal an earlier period."""
        for window in windows:
            is_awaited = pending.late_ms < window.end_ms < exceeded_ms
            if is_awaited and window.is_complete and not self._is_above(window, key):
                if window.end_ms - self._step_ms - pending.since_ms >= self._state.rule.for_ms:
                    return  # The period has already lasted long enough.
                pending.since_ms = window.end_ms + self._step_ms

    def _lasts(self, period: Sequence[QueryWindow]) -> bool:
        return period[-1].end_ms - period[0].end_ms >= self._state.rule.for_ms

    def _hold(self, alert: Alert, exceeded_ms: int, end_ms: int) -> bool:
        """Keep an alert firing while late lines arrive, because the newest window of a delayed
        sender is always empty. Return True if the alert has changed."""
        before = alert.late_ms
        delay_ms = end_ms - exceeded_ms
        alert.late_ms = exceeded_ms if delay_ms else 0
        alert.hold_ms = end_ms + min(delay_ms, self._state.rule.window_ms) if delay_ms else 0
        return alert.late_ms != before
