"""Fires while a count or a statistic is above a threshold.

An incomplete window can fire a count, because more lines could only raise it. It cannot fire a
percentile, and it resolves nothing. If a sender is 40 seconds behind, only the windows that ended
40 seconds ago exceed the threshold. Its alert is held for as long as such late lines keep arriving.
"""

from collections.abc import Iterator, Sequence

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
        for key, alert in verdict.fired.items():
            self._hold(alert, newest_ms[key], window.end_ms)
            verdict.confirmed_ms[key] = newest_ms[key]
        for key, alert in active.items():
            exceeded_ms = alert.late_ms or max(state.evaluated_ms, alert.since_ms)
            if newest_ms.get(key, 0) > exceeded_ms:
                verdict.has_changed |= self._hold(alert, newest_ms[key], window.end_ms)
                verdict.confirmed_ms[key] = newest_ms[key]
            elif window.is_complete and window.end_ms > max(alert.hold_ms, alert.since_ms):
                # Late lines fire again only in a later window, or in one with other lines.
                verdict.resolved[key] = min(window.end_ms, exceeded_ms + state.rule.window_ms)
            if key in verdict.resolved or newest_ms.get(key) == window.end_ms:
                update_value(state.rule, alert, window, key)
        return verdict

    def _exceeding(self, window: QueryWindow) -> Iterator[Key]:
        state = self._state
        rule = self._state.rule
        is_reliable = window.is_complete or rule.statistic.partition("(")[0] in _MONOTONIC
        if not is_reliable or window.end_ms <= state.floor_ms:
            return
        for key, group in window.groups.items():
            is_above = group.value is not None and group.value > rule.above
            if is_above and window.end_ms > state.covered_ms.get(key, 0):
                yield key

    def _hold(self, alert: Alert, exceeded_ms: int, end_ms: int) -> bool:
        """Keep an alert firing while late lines arrive, because the newest window of a delayed
        sender is always empty. Return True if the alert has changed."""
        before = alert.late_ms
        delay_ms = end_ms - exceeded_ms
        alert.late_ms = exceeded_ms if delay_ms else 0
        alert.hold_ms = end_ms + min(delay_ms, self._state.rule.window_ms) if delay_ms else 0
        return alert.late_ms != before
