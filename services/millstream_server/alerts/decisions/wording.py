"""Describes an alert for people. Of a line, the texts include at most the code of its exception."""

from collections.abc import Sequence
from decimal import Decimal

from millstream.shared.units.formats import format_duration, format_rough_duration, format_timestamp
from millstream.shared.wording import counted
from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.state import Alert, Status
from millstream_server.alerts.numbers import number_of, plain
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.search.statistics.names import parse_statistic
from millstream_server.search.terms.groups import condition_for
from millstream_server.search.terms.paired import paired_condition
from millstream_server.search.terms.templates import template_condition
from millstream_server.search.terms.values import abbreviated, exact

EXAMPLES_MAX = 5


def summary(rule: EvaluatedRule, alert: Alert, status: Status) -> str:
    """Return one sentence about a transition."""
    sentence = _transition(rule, alert, status)
    # A reminder is about the lines that have kept the alert firing since.
    if not alert.past_ms or status != "firing" or alert.reminded_ms:
        return sentence
    delay = format_rough_duration(alert.delay_ms)
    return f"{sentence}, at {format_timestamp(alert.past_ms)} (the lines arrived {delay} late)"


def _transition(rule: EvaluatedRule, alert: Alert, status: Status) -> str:
    is_firing = status == "firing"
    if is_firing and alert.absent_ms:
        return (
            f"{summary(rule, alert, 'resolved')}, but the alert keeps firing until that has lasted "
            f"{format_duration(rule.keep_firing_ms)}"
        )
    window = format_duration(rule.window_ms)
    lines = f"{counted(alert.count, 'line')} in {window}"
    if alert.role == "failure":
        if is_firing:
            return f"The rule cannot be evaluated: {alert.message}"
        return "The rule can be evaluated again"
    if alert.role == "overflow":
        return alert.message if is_firing else "No further groups are firing"
    if not rule.reads_lines:
        return alert.message
    if rule.kind == "silence":
        return f"No line in {window}" if is_firing else "Lines are arriving again"
    if rule.kind == "new_pattern":
        if is_firing:
            return f"A new pattern has {lines}"
        return "The pattern is no longer new" if alert.count else f"The pattern has {lines}"
    if alert.value is None:
        return f"{rule.statistic} has no value in {window}"
    value = f"{rule.statistic} is {_value(rule, alert)} in {window}" if rule.statistic else lines
    return (
        f"{value}, {'' if is_firing else 'no longer '}{side_of(rule)} {plain(rule.threshold, ',')}"
    )


def side_of(rule: EvaluatedRule) -> str:
    """Return the word for the side of its threshold on which a rule fires."""
    return "below" if rule.kind == "below" else "above"


def clock_error(lag_ms: int) -> str:
    """Describe a clock by the lag of its lines, such as ``2h behind``."""
    return f"{format_rough_duration(abs(lag_ms))} {'behind' if lag_ms > 0 else 'ahead'}"


def overflow_message(rule: EvaluatedRule, alerts: Sequence[Alert]) -> str:
    """Return the sentence for the alerts that are not notified separately."""
    if rule.kind == "new_pattern":
        return f"Also firing for {counted(len(alerts), 'more new pattern')}"
    groups = (group_of(rule, alert) for alert in alerts[:EXAMPLES_MAX])
    examples = ", ".join("/".join(group.values()) for group in groups)
    noun = "finding" if rule.kind == "health" else "group" if rule.reads_lines else "consumer"
    return f"Also firing for {counted(len(alerts), f'more {noun}')}, such as {examples}"


def group_of(rule: EvaluatedRule, alert: Alert) -> dict[str, str]:
    """Return the labels that distinguish an alert from the other alerts of its rule."""
    if alert.role != "group":
        return {}
    if rule.kind == "health":
        return dict(zip(("finding", "node"), alert.labels, strict=False))
    if not rule.reads_lines:
        kind, group_id, topic = alert.labels
        return {kind: group_id, "topic": topic}
    names = ("pattern",) if rule.kind == "new_pattern" else rule.group_by
    return dict(zip(names, alert.labels, strict=True))


def shown_group(rule: EvaluatedRule, alert: Alert) -> dict[str, str]:
    """Like ``group_of``, with an exception in place of the id of its pattern."""
    return {"pattern": alert.exception} if alert.exception else group_of(rule, alert)


def query_of(rule: EvaluatedRule, alert: Alert) -> str:
    """Return the query for the lines of an alert's group."""
    if alert.exception:
        return rule.narrowed(template_condition(alert.exception, is_exact=False))
    terms = [
        condition_for(LineField(name), exact(label), is_ambiguous=True)
        if column in alert.ambiguous_columns
        else condition_for(LineField(name), label)
        for column, (name, label) in enumerate(zip(rule.group_by, alert.labels, strict=False))
    ]
    if not alert.has_overlaps:
        return rule.narrowed(" ".join(terms))
    labels = ["" if label == abbreviated("") else label for label in alert.labels]
    measured = [parse_statistic(rule.statistic).field] if rule.statistic else []
    return rule.narrowed(paired_condition(rule.group_by, terms, labels, measured))


def _value(rule: EvaluatedRule, alert: Alert) -> str:
    """Round a value, unless that would move it to the other side of the threshold."""
    number = number_of(alert)
    rounded = f"{number:,.0f}" if abs(number) >= 100_000 else f"{float(number):,.6g}"
    is_beyond = rule.is_beyond(Decimal(rounded.replace(",", "")))
    return rounded if is_beyond == rule.is_beyond(number) else plain(number, ",")
