"""Presents the state of a rule in the public API."""

from collections.abc import Iterable, Mapping, Sequence
from heapq import nlargest

from millstream.v1 import alert_service_pb2 as pb
from millstream_server.alerts.decisions.line_period import line_period
from millstream_server.alerts.decisions.machine import RuleMachine
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.state import Alert
from millstream_server.alerts.decisions.wording import query_of, shown_group
from millstream_server.logs.patterns.signatures import Signature
from millstream_server.search.terms.templates import condition_for_id

DOUBTFUL = "no line has given the rule a value yet, and it may have a mistake"
AWAITS_FIELD = "the rule is evaluated, but no line has had all of its fields yet"
Signatures = Mapping[tuple[str, ...], Signature]


def narrowed_query(rule: EvaluatedRule, alert: Alert, signatures: Signatures) -> str:
    """Return the query that finds the lines of an alert's group, or of its pattern."""
    signature = signatures.get(alert.labels)
    if signature is None or alert.exception:
        return query_of(rule, alert)
    return rule.narrowed(condition_for_id(signature))


def firing_of(machine: RuleMachine, alert: Alert) -> pb.AlertFiring:
    """Describe an alert of a group."""
    rule = machine.state.rule
    signature = machine.signatures.get(alert.labels)
    period = line_period(rule, alert, machine.state.evaluated_ms, is_open=True)
    return pb.AlertFiring(
        group=shown_group(rule, alert) if signature is None else {"pattern": signature.text},
        value=alert.value or 0,
        exact_value=alert.exact_value,
        since_ms=alert.since_ms,
        query=narrowed_query(rule, alert, machine.signatures),
        lines_since_ms=period.since_ms,
        lines_until_ms=period.until_ms,
        message=alert.message,
    )


def status_of(
    machine: RuleMachine, warnings: Sequence[str], listed_max: int, *, is_doubtful: bool
) -> pb.AlertStatus:
    """Describe a rule with its worst groups. It is OK only if there is evidence for that.
    ``is_doubtful`` says that a warning shows a probable mistake in the rule."""
    state = machine.state
    alerts = machine.state.alerts.values()
    pending = [alert for alert in state.pending.values() if not alert.absent_ms]
    status = pb.AlertStatus(
        state=pb.ALERT_STATE_UNKNOWN,
        value=machine.value if machine.gap is None else None,
        exact_value=machine.exact_value if machine.gap is None else "",
        evaluated_ms=state.evaluated_ms if machine.has_decided else 0,
        error=machine.gap.message if machine.gap else "",
        warnings=warnings,
        firing=_worst(machine, alerts, listed_max),
        firing_total=len(alerts),
        pending=_worst(machine, pending, listed_max),
        pending_total=len(pending),
    )
    if state.failure is not None:
        status.state = pb.ALERT_STATE_FAILING
        status.since_ms = state.failure.since_ms
        status.error = state.failure.message
    elif alerts:
        status.state = pb.ALERT_STATE_FIRING
        status.since_ms = min(alert.since_ms for alert in alerts)
    elif machine.gap is not None or not machine.has_decided:
        status.error = status.error or "the rule has not been evaluated yet"
    elif (is_doubtful or state.missing_fields) and not state.has_matched:
        status.error = DOUBTFUL
    elif state.expected == {}:
        status.error = "no group has logged yet, so none can fall silent"
    else:
        status.state = pb.ALERT_STATE_OK
        status.since_ms = state.quiet_since_ms
    return status


def _worst(machine: RuleMachine, alerts: Iterable[Alert], count_max: int) -> list[pb.AlertFiring]:
    worst = nlargest(count_max, alerts, key=machine.state.rule.severity)
    return [firing_of(machine, alert) for alert in worst]
