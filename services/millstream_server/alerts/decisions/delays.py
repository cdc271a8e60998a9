"""Delays the firing and the resolution of alerts, like Prometheus' ``for`` and ``keep_firing_for``.

A condition knows nothing of these options. It reports when it begins and stops to hold for a
group, and this module decides what that means for the group's alert:

    inactive --begins--> pending --holds for ``for_ms``--> firing --stops--> kept firing
    pending --stops--> inactive          kept firing --begins--> firing
    kept firing --absent for ``keep_firing_ms``--> inactive

Only evidence moves a group on. A window that lacks lines for good interrupts neither period, but
only a window in which the condition is known to hold fires an alert, and only a complete one
resolves it. A window whose lines have yet to be read counts once they show that it holds.

An interruption may be an illusion, because a sender that flushes every 30 seconds leaves the newest
windows empty. An interrupted group therefore stays in ``RuleState.pending`` for as long as late
lines count, and ``periods`` joins the periods between which they fill the windows.
"""

from collections.abc import Sequence, Set

from msgspec import Struct
from msgspec.structs import replace

from millstream_server.alerts.decisions.condition import (
    RuleValues,
    WindowVerdict,
    fitting,
    update_samples,
    update_value,
)
from millstream_server.alerts.decisions.group_names import distinguish
from millstream_server.alerts.decisions.state import Alert, RuleState
from millstream_server.search.standing.windows.model import Key, QueryWindow, TimeShifts


class AlertTransitions(Struct):
    """What one window has changed in the alerts of a rule."""

    fired: list[Alert] = []
    resolved: list[Alert] = []
    #: The new entries for ``RuleState.covered_ms``.
    covered_ms: dict[Key, int] = {}
    #: True if the state must be stored even if no alert has fired or resolved.
    has_changed: bool = False
    has_too_many_groups: bool = False


class AlertDelays:
    """Applies the verdicts of a condition to ``RuleState.pending`` and ``RuleState.alerts``."""

    def __init__(self, state: RuleState) -> None:
        self._state = state

    def apply(
        self,
        verdict: WindowVerdict,
        values: RuleValues,
        window: QueryWindow,
        earlier: Sequence[QueryWindow],
    ) -> AlertTransitions:
        """Apply the verdict on a window. ``earlier`` has the windows that were judged again."""
        transitions = AlertTransitions(
            has_changed=verdict.has_changed or bool(verdict.resolved),
            has_too_many_groups=verdict.has_too_many_groups,
        )
        for key, covered_ms in verdict.resolved.items():
            self._stop(key, covered_ms, window.end_ms, transitions)
        new = {key: alert for key, alert in verdict.fired.items() if not self._continue(key, alert)}
        transitions.has_changed |= len(new) < len(verdict.fired)
        self._resolve_absent(window, verdict.unknown, transitions)
        for key, alert in new.items():
            distinguish(alert, key, self._state, window.groups)
        self._begin(new, transitions)
        self._fire_lasting(verdict, values, (*earlier, window), transitions)
        return transitions

    def forget_interrupted(self, oldest_end_ms: int) -> bool:
        """Forget the pending groups whose interruption precedes the oldest window that late lines
        can change. Return True if there were any."""
        pending = self._state.pending
        keys = [key for key, alert in pending.items() if 0 < alert.absent_ms < oldest_end_ms]
        for key in keys:
            del pending[key]
        return bool(keys)

    def _stop(self, key: Key, covered_ms: int, end_ms: int, transitions: AlertTransitions) -> None:
        """Take note that the condition no longer holds for a group."""
        state = self._state
        if key in state.pending:
            state.pending[key].absent_ms = end_ms
            return
        transitions.covered_ms[key] = covered_ms
        if state.rule.keep_firing_ms:
            state.alerts[key].absent_ms = end_ms
        else:
            transitions.resolved.append(state.alerts.pop(key))

    def _continue(self, key: Key, new: Alert) -> bool:
        """Continue the alert of a group whose condition holds again. Return False if the group
        must begin a new period."""
        state = self._state
        if kept := state.alerts.get(key):
            state.alerts[key] = replace(
                _continuing(kept, new),
                is_announced=kept.is_announced,
                is_summarized=kept.is_summarized,
                announced_ms=kept.announced_ms,
                reminded_ms=kept.reminded_ms,
            )
            return True
        state.pending.pop(key, None)
        return False

    def _resolve_absent(
        self, window: QueryWindow, unknown: Set[Key], transitions: AlertTransitions
    ) -> None:
        state = self._state
        if not window.is_complete:
            return
        for key, alert in [item for item in state.alerts.items() if item[1].absent_ms]:
            if key in unknown:
                continue
            update_value(state.rule, alert, window, key)
            if window.end_ms - alert.absent_ms >= state.rule.keep_firing_ms:
                transitions.resolved.append(state.alerts.pop(key))
                transitions.covered_ms[key] = window.end_ms

    def _begin(self, new: dict[Key, Alert], transitions: AlertTransitions) -> None:
        """Add groups. The two tables share their space, so that a pending group can always fire."""
        state = self._state
        if not new:
            return
        fitted = fitting(state.alerts | state.pending, new)
        transitions.has_changed |= bool(fitted)
        transitions.has_too_many_groups |= len(fitted) < len(new)
        if state.rule.for_ms:
            state.pending.update(fitted)
        else:
            state.alerts.update(fitted)
            transitions.fired.extend(fitted.values())

    def _fire_lasting(
        self,
        verdict: WindowVerdict,
        values: RuleValues,
        windows: Sequence[QueryWindow],
        transitions: AlertTransitions,
    ) -> None:
        state = self._state
        for key, confirmed_ms in verdict.confirmed_ms.items():
            alert = state.pending.get(key)
            if alert is None or confirmed_ms - alert.since_ms < state.rule.for_ms:
                continue
            window = next((late for late in windows if late.end_ms == alert.late_ms), windows[-1])
            alert.since_ms = window.end_ms
            update_value(state.rule, alert, window, key)
            update_samples(values, alert, window, key)
            state.alerts[key] = state.pending.pop(key)
            transitions.fired.append(alert)


def _continuing(old: Alert, new: Alert) -> Alert:
    """Return a new alert with the identity of an old one. Its links still reach a backlog."""
    backlog = TimeShifts(later_ms=old.past_ms and old.since_ms - old.past_ms + old.shifts.later_ms)
    return replace(
        new,
        since_ms=old.since_ms,
        labels=old.labels,
        exception=old.exception or new.exception,
        ambiguous_columns=old.ambiguous_columns,
        has_overlaps=old.has_overlaps or new.has_overlaps,
        shifts=new.shifts.joined(old.shifts).joined(backlog),
    )
