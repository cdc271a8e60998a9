"""Fires while a count or a statistic is below a threshold.

Missing lines lower a count, so only a window that has all its lines is evidence. A line may take a
minute to arrive, so the rule judges the window that ended a minute ago, and only if it is complete.
After an outage, it judges no window that ended before the cluster accepted lines again.

An expected group without lines has a count and a sum of zero. It has no average, which is not
below anything.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from millstream_server.alerts.decisions.condition import RuleValues, WindowVerdict, update_value
from millstream_server.alerts.decisions.expected_groups import ExpectingCondition
from millstream_server.alerts.decisions.outages import recovered_ms
from millstream_server.alerts.decisions.state import Alert
from millstream_server.search.standing.windows.model import Key, QueryWindow, WindowGap, WindowGroup


class BelowCondition(ExpectingCondition):
    """Compares the value of each group with the rule's threshold."""

    def window(self, values: RuleValues, end_ms: int) -> QueryWindow:
        """Return the lines of the window that ended a minute earlier. The gaps of the newest window
        apply too, because they may hide late lines."""
        newest = values.window(end_ms)
        if not self._is_ready(end_ms):
            return newest
        settled = values.window(self._settled_ms(end_ms))
        gaps = [*newest.gaps, *settled.gaps]
        is_low = map(self._state.rule.is_crossed_by, self._groups(settled).values())
        if settled.shortfall and any(is_low):
            gaps.append(WindowGap("lost", f"its value is low, but {settled.shortfall}"))
        return replace(settled, end_ms=end_ms, gaps=tuple(gaps))

    def judge(
        self, values: RuleValues, window: QueryWindow, earlier: Sequence[QueryWindow]
    ) -> WindowVerdict:
        """Fire the groups below the threshold, and resolve the others."""
        state = self._state
        rule = state.rule
        verdict = WindowVerdict(has_changed=self._is_first)
        self._is_first = False
        if state.expected is not None:
            self._expect(state.expected, [window], verdict)
        groups = self._groups(window)
        measured = (group for group in groups.values() if group.value is not None)
        if window.is_complete and (worst := max(measured, key=rule.severity, default=None)):
            verdict.value, verdict.exact_value = worst.value, worst.exact_value
        if not (window.is_complete and self._is_ready(window.end_ms)):
            verdict.unknown = set(state.alerts)
            return verdict
        active = state.active()
        low = {key: group for key, group in groups.items() if rule.is_crossed_by(group)}
        for key, group in low.items():
            alert = active.get(key)
            if alert is None:
                samples = tuple(values.newest_lines(window, key)) if group.count else ()
                alert = Alert(since_ms=window.end_ms, labels=group.labels, samples=samples)
                verdict.fired[key] = alert
            update_value(rule, alert, window, key)
            verdict.confirmed_ms[key] = window.end_ms
        for key in sorted(active.keys() - low.keys()):
            if window.end_ms > active[key].hold_ms:  # A backlog's alert waits for further lines.
                update_value(rule, active[key], window, key)
                verdict.resolved[key] = window.end_ms
        return verdict

    def _groups(self, window: QueryWindow) -> Mapping[Key, WindowGroup]:
        """Return the groups to judge. The expected ones are zero if they have no value."""
        expected = self._state.expected
        if expected is None:
            return window.groups
        return {
            key: group
            if (group := window.groups.get(key)) and (group.value is not None or group.is_nan)
            else WindowGroup(labels, group.count if group else 0, 0, 0, 0)
            for key, labels in expected.items()
        }

    def _settled_ms(self, end_ms: int) -> int:
        time_ms = end_ms - self._state.rule.wait_ms
        return time_ms - time_ms % self._step_ms

    def _is_ready(self, end_ms: int) -> bool:
        return self._settled_ms(end_ms) > recovered_ms(self._state, end_ms)
