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
    awaits_lines,
    update_value,
)
from millstream_server.alerts.decisions.periods import HeldPeriod, PendingPeriods
from millstream_server.alerts.decisions.state import Alert, RuleState
from millstream_server.alerts.numbers import highest
from millstream_server.search.standing.windows.model import Key, QueryWindow


class ThresholdCondition(RuleCondition):
    """Compares the value of each group with the rule's threshold."""

    def __init__(self, state: RuleState, step_ms: int) -> None:
        super().__init__(state, step_ms)
        self._periods = PendingPeriods(state, step_ms)

    def judge(
        self, values: RuleValues, window: QueryWindow, earlier: Sequence[QueryWindow]
    ) -> WindowVerdict:
        """Fire the groups above the threshold, and resolve the others in a complete window."""
        state = self._state
        verdict = WindowVerdict(value=state.rule.empty_value)
        if worst := highest([each for each in window.groups.values() if each.value is not None]):
            verdict.value, verdict.exact_value = worst.value, worst.exact_value
        elif any(group.is_nan for group in window.groups.values()):
            verdict.value = None
        windows = (*earlier, window)
        exceeded: dict[Key, list[QueryWindow]] = {}
        for judged in windows:
            for key in self._exceeding(judged):
                exceeded.setdefault(key, []).append(judged)
        for key, found in exceeded.items():
            alert = state.alerts.get(key)
            if key in state.pending or (alert is not None and not alert.absent_ms):
                continue
            new = verdict.fired[key] = alert_for(values, found[0], key, found[0].groups[key].labels)
            if alert is None and state.rule.for_ms:
                self._judge_pending(key, new, [], windows, found, verdict)
            else:
                self._hold(new, found[-1].end_ms, window.end_ms)
        for key, alert in state.pending.items():
            known = self._periods.load(alert)
            self._judge_pending(key, alert, known, windows, exceeded.get(key, []), verdict)
        for key, alert in state.alerts.items():
            if not alert.absent_ms:
                newest_ms = exceeded[key][-1].end_ms if key in exceeded else 0
                self._judge_firing(key, alert, window, newest_ms, verdict)
        return verdict

    def _judge_firing(
        self, key: Key, alert: Alert, window: QueryWindow, newest_ms: int, verdict: WindowVerdict
    ) -> None:
        """``newest_ms`` is the end of the newest window that exceeds the threshold, or zero."""
        state = self._state
        exceeded_ms = alert.late_ms or max(state.evaluated_ms, alert.since_ms)
        if newest_ms > exceeded_ms:
            verdict.has_changed |= self._hold(alert, newest_ms, window.end_ms)
        elif window.is_complete and window.end_ms > max(alert.hold_ms, alert.since_ms):
            # Late lines fire again only in a later window, or in one with other lines.
            verdict.resolved[key] = min(window.end_ms, exceeded_ms + state.rule.window_ms)
        if key in verdict.resolved or newest_ms == window.end_ms:
            update_value(state.rule, alert, window, key)

    def _judge_pending(
        self,
        key: Key,
        alert: Alert,
        known: Sequence[HeldPeriod],
        windows: Sequence[QueryWindow],
        exceeded: Sequence[QueryWindow],
        verdict: WindowVerdict,
    ) -> None:
        """Add the windows to the known periods of a group, and confirm a period that has lasted."""
        rule = self._state.rule
        window = windows[-1]
        end_ms = window.end_ms
        first_ms, last_ms = known[-1] if known else (0, 0)
        added = [found for found in exceeded if not first_ms <= found.end_ms <= last_ms]
        periods = self._revised(known, windows, exceeded, added)
        for found in (*added, *exceeded[-1:]):
            update_value(rule, alert, found, key)
        for first_ms, last_ms in periods:
            ends_ms = (found.end_ms for found in exceeded if found.end_ms <= last_ms)
            if (confirmed_ms := max(ends_ms, default=0)) - first_ms >= rule.for_ms:
                self._periods.store(alert, [HeldPeriod(first_ms, last_ms)], end_ms)
                self._hold(alert, confirmed_ms, end_ms)
                alert.absent_ms = 0
                verdict.confirmed_ms[key] = confirmed_ms
                return
        before = _stored_times(alert)
        # Late lines can lower a statistic in every window. Such a period ends before it begins.
        periods = periods or [HeldPeriod(alert.since_ms, alert.since_ms - self._step_ms)]
        last_ms = periods[-1].last_ms
        self._periods.store(alert, periods, end_ms)
        if not known or last_ms > known[-1].last_ms:
            self._hold(alert, last_ms, end_ms)
            alert.absent_ms = 0
        # Zero stands for the last decided window, so a lasting period needs no write at each tick.
        alert.late_ms = 0 if last_ms == end_ms and not awaits_lines(window.gaps) else last_ms
        if alert.absent_ms or (window.is_complete and end_ms > max(alert.hold_ms, last_ms)):
            alert.absent_ms = last_ms + self._step_ms
        verdict.has_changed |= _stored_times(alert) != before

    def _revised(
        self,
        known: Sequence[HeldPeriod],
        windows: Sequence[QueryWindow],
        exceeded: Sequence[QueryWindow],
        added: Sequence[QueryWindow],
    ) -> list[HeldPeriod]:
        """Return a group's periods. A window that lacks lines for good continues a period."""
        window = windows[-1]
        held_ms = {found.end_ms for found in exceeded}
        below_ms = [w.end_ms for w in windows if w.end_ms not in held_ms and w.is_complete]
        periods = self._periods.revised(known, (found.end_ms for found in added), below_ms)
        is_lost = not window.is_complete and not awaits_lines(window.gaps)
        if is_lost and any(0 < window.end_ms - ms <= self._step_ms for _, ms in periods):
            return self._periods.revised(periods, [window.end_ms], ())
        return periods

    def _exceeding(self, window: QueryWindow) -> Iterator[Key]:
        state = self._state
        is_reliable = window.is_complete or state.rule.only_grows
        if is_reliable and window.end_ms > state.floor_ms:
            yield from (key for key in window.groups if self._is_above(window, key))

    def _is_above(self, window: QueryWindow, key: Key) -> bool:
        """Return True if a group exceeds the threshold, and no alert has covered the window."""
        group = window.groups[key]
        if not self._state.rule.is_crossed_by(group):
            return False
        return window.end_ms > self._state.covered_ms.get(key, 0)

    def _hold(self, alert: Alert, exceeded_ms: int, end_ms: int) -> bool:
        """Keep an alert firing while late lines arrive, because the newest window of a delayed
        sender is always empty. Return True if the alert has changed."""
        before = alert.late_ms
        delay_ms = end_ms - exceeded_ms
        alert.late_ms = exceeded_ms if delay_ms else 0
        alert.hold_ms = end_ms + min(delay_ms, self._state.rule.window_ms) if delay_ms else 0
        return alert.late_ms != before


def _stored_times(alert: Alert) -> tuple[object, ...]:
    return alert.since_ms, alert.late_ms, alert.absent_ms, alert.oldest_ms, alert.between_ms
