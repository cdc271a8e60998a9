"""Fires while a count or a statistic is above a threshold."""

from collections.abc import Iterator, Sequence

from millstream_server.alerts.decisions.condition import Condition, Values, Verdict, alert_for
from millstream_server.alerts.decisions.state import Alert
from millstream_server.search.standing.windows.model import Key, Window

# Missing lines cannot have raised the count or these statistics.
_MONOTONIC = ("", "max", "distinct")


class Threshold(Condition):
    """See ``Condition``."""

    def judge(self, values: Values, window: Window, earlier: Sequence[Window]) -> Verdict:
        """See ``Condition``."""
        state = self._state
        numbers = (group.value for group in window.groups.values() if group.value is not None)
        verdict = Verdict(value=max(numbers, default=None if state.rule.statistic else 0))
        newest_ms: dict[Key, int] = {}
        for judged in (*earlier, window):
            for key in self._exceeding(judged):
                newest_ms[key] = judged.end_ms
                if key not in state.alerts and key not in verdict.fired:
                    verdict.fired[key] = alert_for(values, judged, key, judged.groups[key].labels)
        for key, alert in verdict.fired.items():
            self._hold(alert, newest_ms[key], window.end_ms)
        for key, alert in state.alerts.items():
            exceeded_ms = alert.late_ms or max(state.evaluated_ms, alert.since_ms)
            if newest_ms.get(key, 0) > exceeded_ms:
                verdict.has_changed |= self._hold(alert, newest_ms[key], window.end_ms)
            elif window.is_complete and window.end_ms > max(alert.hold_ms, alert.since_ms):
                # Late lines fire again only in a later window, or in one with other lines.
                verdict.resolved[key] = min(window.end_ms, exceeded_ms + state.rule.window_ms)
            if key in verdict.resolved or newest_ms.get(key) == window.end_ms:
                self._update(alert, window, key)
        return verdict

    def _exceeding(self, window: Window) -> Iterator[Key]:
        state, rule = self._state, self._state.rule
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
        before, delay_ms = alert.late_ms, end_ms - exceeded_ms
        alert.late_ms = exceeded_ms if delay_ms else 0
        alert.hold_ms = end_ms + min(delay_ms, self._state.rule.window_ms) if delay_ms else 0
        return alert.late_ms != before

    def _update(self, alert: Alert, window: Window, key: Key) -> None:
        if (group := window.groups.get(key)) is not None:
            alert.count, alert.value = group.count, group.value
        else:
            alert.count, alert.value = 0, None if self._state.rule.statistic else 0
