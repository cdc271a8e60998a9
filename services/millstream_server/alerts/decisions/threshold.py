"""Fires while a count or a statistic is above a threshold.

An incomplete window can fire a count, because more lines could only raise it. It cannot fire a
percentile, and it resolves nothing. If a sender is 40 seconds behind, only the windows that ended
40 seconds ago exceed the threshold. Its alert is held for as long as such late lines keep arriving.
"""

from collections.abc import Iterator, Mapping, Sequence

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
        windows = {judged.end_ms: judged for judged in (*earlier, window)}
        for key, pending in state.pending.items():
            if period := self._extended_period(key, pending, windows):
                pending.since_ms = period[0].end_ms
                verdict.has_changed = True
                if period[-1].end_ms - pending.since_ms >= state.rule.for_ms:
                    active.pop(key, None)
                    newest_ms[key] = period[-1].end_ms
                    verdict.fired[key] = alert_for(values, period[0], key, pending.labels)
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
        if not self._is_evidence(window):
            return
        for key in window.groups:
            if self._is_above(window, key) and window.end_ms > self._state.covered_ms.get(key, 0):
                yield key

    def _is_evidence(self, window: QueryWindow) -> bool:
        state = self._state
        is_reliable = window.is_complete or state.rule.statistic.partition("(")[0] in _MONOTONIC
        return is_reliable and window.end_ms > state.floor_ms

    def _is_above(self, window: QueryWindow, key: Key) -> bool:
        group = window.groups.get(key)
        return (
            group is not None and group.value is not None and group.value > self._state.rule.above
        )

    def _extended_period(
        self, key: Key, pending: Alert, windows: Mapping[int, QueryWindow]
    ) -> list[QueryWindow]:
        """If late lines have filled the windows just before a pending group's period, return the
        windows of the longer period that exceed the threshold, oldest first."""

        def exceeds(end_ms: int) -> bool:
            window = windows.get(end_ms)
            return window is not None and self._is_evidence(window) and self._is_above(window, key)

        since_ms = pending.since_ms
        while exceeds(since_ms - self._step_ms):
            since_ms -= self._step_ms
        if since_ms == pending.since_ms:
            return []
        ends = range(since_ms, pending.absent_ms or max(windows) + 1, self._step_ms)
        return [windows[end_ms] for end_ms in ends if exceeds(end_ms)]

    def _hold(self, alert: Alert, exceeded_ms: int, end_ms: int) -> bool:
        """Keep an alert firing while late lines arrive, because the newest window of a delayed
        sender is always empty. Return True if the alert has changed."""
        before = alert.late_ms
        delay_ms = end_ms - exceeded_ms
        alert.late_ms = exceeded_ms if delay_ms else 0
        alert.hold_ms = end_ms + min(delay_ms, self._state.rule.window_ms) if delay_ms else 0
        return alert.late_ms != before
