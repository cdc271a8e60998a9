"""Converts between the types of alerts and their messages."""

from collections.abc import Callable
from dataclasses import fields
from decimal import Decimal
from typing import Any

from millstream._admin.alerts.types import (
    AlertBacktest,
    AlertChange,
    AlertDestination,
    AlertEvent,
    AlertFiring,
    AlertInfo,
    AlertRule,
    AlertSample,
    AlertSuggestion,
)
from millstream._errors import InvalidRequestError
from millstream.v1 import alert_service_pb2 as pb

_KINDS_WITH_THRESHOLD = (pb.ALERT_KIND_THRESHOLD, pb.ALERT_KIND_BACKLOG)


def build[Message](kind: Callable[..., Message], /, **values: Any) -> Message:
    """Create a message. Raises InvalidRequestError without the value, which may be a URL."""
    for name, value in values.items():
        try:
            kind(**{name: value})
        except TypeError, ValueError, OverflowError:
            raise InvalidRequestError(f"{name} cannot be this {type(value).__name__}") from None
    return kind(**values)


def rule_message(rule: AlertRule) -> pb.AlertRule:
    """Raises InvalidRequestError for the mistakes that the message cannot express."""
    kind = _number(pb.AlertKind, rule.kind)
    if (rule.above is None) == (kind in _KINDS_WITH_THRESHOLD):
        raise InvalidRequestError(
            f"rule {rule.name}: the kinds threshold and backlog need `above`, and other kinds "
            "cannot have it"
        )
    if (rule.below is None) == (kind == pb.ALERT_KIND_BELOW):
        raise InvalidRequestError(
            f"rule {rule.name}: the kind below needs `below`, and other kinds cannot have it"
        )
    if 0 in (rule.window_ms, rule.baseline_ms):
        raise InvalidRequestError(f"rule {rule.name}: a window or a baseline cannot be zero")
    values = {field.name: getattr(rule, field.name) for field in fields(rule)}
    message = build(pb.AlertRule, **{**values, "kind": kind})
    message.exact_above = _digits(rule.above, message.above)
    message.exact_below = _digits(rule.below, message.below)
    return message


def destination_message(destination: AlertDestination) -> pb.AlertDestination:
    """Raises InvalidRequestError."""
    kind = _number(pb.AlertDestinationKind, destination.kind)
    values = {field.name: getattr(destination, field.name) for field in fields(destination)}
    del values["revision"]
    return build(pb.AlertDestination, **{**values, "kind": kind})


def destination_of(message: pb.AlertDestination, revision: int) -> AlertDestination:
    """Convert a listed destination."""
    return AlertDestination(
        message.name,
        _name(pb.AlertDestinationKind, message.kind),
        recipients=message.recipients,
        sender=message.sender,
        body_template=message.body_template,
        content_type=message.content_type,
        revision=revision,
    )


def changes_of(response: pb.ApplyAlertsResponse) -> list[AlertChange]:
    """Return the outcomes for the destinations, and then for the rules."""
    return [
        AlertChange(kind, change.name, _name(pb.AlertAction, change.action), tuple(change.warnings))
        for kind, changes in (("destination", response.destinations), ("rule", response.rules))
        for change in changes
    ]


def info_of(alert: pb.Alert) -> AlertInfo:
    """Convert a stored rule and its state."""
    status = alert.status
    return AlertInfo(
        name=alert.rule.name,
        state=_name(pb.AlertState, status.state),
        value=status.value if status.HasField("value") else None,
        since_ms=status.since_ms or None,
        evaluated_ms=status.evaluated_ms or None,
        error=status.error,
        delivery_error=status.delivery_error,
        warnings=tuple(status.warnings),
        firing=tuple(map(_firing_of, status.firing)),
        firing_total=status.firing_total,
        muted_until_ms=alert.muted_until_ms or None,
        mute_reason=alert.mute_reason,
        rule=_rule_of(alert.rule),
        owner=alert.owner,
        source=alert.source,
        created_ms=alert.created_ms,
        updated_ms=alert.updated_ms,
        pending=tuple(map(_firing_of, status.pending)),
        pending_total=status.pending_total,
        revision=alert.revision,
        exact_value=_decimal(status.exact_value),
    )


def backtest_of(response: pb.TestAlertRuleResponse) -> AlertBacktest:
    """Convert the result of a test."""
    return AlertBacktest(
        tuple(map(_firing_of, response.firings)),
        response.firings_total,
        response.since_ms,
        response.until_ms,
        response.step_ms,
        response.peak_value if response.HasField("peak_value") else None,
        tuple(response.warnings),
        _suggestion_of(response.suggestion) if response.HasField("suggestion") else None,
        _decimal(response.exact_peak_value),
        response.is_incomplete,
    )


def event_of(event: pb.AlertEvent) -> AlertEvent:
    """Convert an entry of the history."""
    return AlertEvent(
        event.id,
        event.rule,
        _name(pb.AlertEventKind, event.kind),
        event.time_ms,
        dict(sorted(event.group.items())),
        event.value if event.HasField("value") else None,
        event.message,
        event.muted,
        tuple(event.topics),
        event.query,
        tuple(AlertSample(line.topic, line.partition, line.offset) for line in event.samples),
        _name(pb.AlertKind, event.rule_kind or pb.ALERT_KIND_THRESHOLD),
        _decimal(event.exact_value),
    )


def _rule_of(rule: pb.AlertRule) -> AlertRule:
    above = _threshold(rule.above, rule.exact_above)
    below = _threshold(rule.below, rule.exact_below)
    return AlertRule(
        rule.name,
        rule.topics,
        rule.query,
        kind=_name(pb.AlertKind, rule.kind),
        above=above if rule.kind in _KINDS_WITH_THRESHOLD else None,
        below=below if rule.kind == pb.ALERT_KIND_BELOW else None,
        window_ms=rule.window_ms,
        statistic=rule.statistic,
        group_by=rule.group_by,
        baseline_ms=rule.baseline_ms or None,
        for_ms=rule.for_ms,
        keep_firing_ms=rule.keep_firing_ms,
        remind_ms=rule.remind_ms,
        destinations=rule.destinations,
        labels=dict(sorted(rule.labels.items())),
        description=rule.description,
        group_ids=rule.group_ids,
        findings=rule.findings,
        ignored_findings=rule.ignored_findings,
    )


def _firing_of(firing: pb.AlertFiring) -> AlertFiring:
    group = dict(sorted(firing.group.items()))
    until_ms = firing.until_ms or None
    return AlertFiring(
        group,
        firing.value,
        firing.since_ms,
        until_ms,
        firing.query,
        firing.message,
        _decimal(firing.exact_value),
    )


def _digits(threshold: float | Decimal | None, rounded: float) -> str:
    """Return the text of a threshold, if its double lacks some of its digits."""
    is_rounded = isinstance(threshold, int | Decimal) and threshold != Decimal(repr(rounded))
    return str(threshold) if is_rounded else ""


def _threshold(rounded: float, digits: str) -> float | Decimal:
    if not digits:
        return rounded
    return Decimal(digits) if "." in digits else int(digits)


def _decimal(digits: str) -> Decimal | None:
    return Decimal(digits) if digits else None


def _suggestion_of(suggestion: pb.AlertSuggestion) -> AlertSuggestion:
    return AlertSuggestion(suggestion.for_ms, suggestion.keep_firing_ms, suggestion.firings_total)


def _names(enum: Any) -> dict[int, str]:
    prefix = enum.Name(0).removesuffix("UNSPECIFIED")
    return {number: name.removeprefix(prefix).lower() for name, number in enum.items() if number}


def _name(enum: Any, number: int) -> str:
    return _names(enum).get(number, "unknown")


def _number(enum: Any, kind: str) -> int:
    for number, name in _names(enum).items():
        if name == kind:
            return number
    raise InvalidRequestError(f"the kind must be one of {', '.join(_names(enum).values())}")
