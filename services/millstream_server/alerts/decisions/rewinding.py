"""Continues a rule after the clock has jumped back. It would otherwise judge no window until the
clock has reached its last window again."""

from msgspec.structs import replace

from millstream_server.alerts.decisions.announcer import Announcer
from millstream_server.alerts.decisions.outages import note_outage
from millstream_server.alerts.decisions.state import Alert, RuleState

_REASON = "the cluster's clock has jumped back; the alert fires again if its condition still holds"


def rewind(state: RuleState, announcer: Announcer, now_ms: int) -> None:
    """Remove all times after ``now_ms`` from a state. Receivers identify an alert by its start, so
    an alert that began later is resolved instead."""
    for alert in list(announcer.alerts()):
        if alert.since_ms > now_ms:
            announcer.resolve(alert, now_ms, _REASON)
        else:
            _rewind_alert(alert, now_ms)
    state.alerts = {key: alert for key, alert in state.alerts.items() if alert.since_ms <= now_ms}
    if state.overflow is not None and state.overflow.since_ms > now_ms:
        state.overflow = None
    if state.failure is not None and state.failure.since_ms > now_ms:
        state.failure = None
    state.pending = {}
    for key, waiting in state.undecided.items():
        if waiting:
            waiting.alert.since_ms = min(waiting.alert.since_ms, now_ms)
            state.undecided[key] = replace(waiting, first_ms=now_ms, since_ms=now_ms)
    state.held = [alert for alert in state.held if alert.since_ms <= now_ms]
    state.covered_ms = {key: end_ms for key, end_ms in state.covered_ms.items() if end_ms <= now_ms}
    state.announced_ms = [time_ms for time_ms in state.announced_ms if time_ms <= now_ms]
    state.evaluated_ms = now_ms
    state.floor_ms = now_ms
    state.quiet_since_ms = min(state.quiet_since_ms, now_ms)
    state.summarized_ms = min(state.summarized_ms, now_ms)
    state.skipped_ms = min(state.skipped_ms, now_ms)
    # The latest lines may have had the wrong time, so an empty window does not prove silence.
    state.outages = []
    note_outage(state, now_ms - state.rule.window_ms, now_ms)


def _rewind_alert(alert: Alert, now_ms: int) -> None:
    alert.late_ms = min(alert.late_ms, now_ms)
    alert.hold_ms = min(alert.hold_ms, now_ms)
    alert.last_line_ms = min(alert.last_line_ms, now_ms)
    alert.missing_ms = min(alert.missing_ms, now_ms)
    alert.absent_ms = min(alert.absent_ms, now_ms)
    alert.announced_ms = min(alert.announced_ms, now_ms)
    alert.reminded_ms = min(alert.reminded_ms, now_ms)
