"""The metrics of alert rules. Only the evaluator reports rules and destinations.

The values of groups are never labels, because they are unbounded, and ``/metrics`` has no ACLs.
"""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from millstream.v1 import alert_service_pb2 as pb
from millstream_protocol.v1.metadata_command_pb2 import AlertRuleRecord

if TYPE_CHECKING:
    from millstream_server.alerts.delivery.outbox import DeliveryStatus

_STATES = {
    pb.ALERT_STATE_UNKNOWN: "unknown",
    pb.ALERT_STATE_OK: "ok",
    pb.ALERT_STATE_FIRING: "firing",
    pb.ALERT_STATE_FAILING: "failing",
}


def broker_metrics(rule_count: int, *, is_evaluating: bool) -> Iterator[Metric]:
    """Yield the series of every broker."""
    yield GaugeMetricFamily("millstream_alert_rules", "Alert rules in the cluster.", rule_count)
    yield GaugeMetricFamily(
        "millstream_alert_evaluator",
        "1 if this broker evaluates the alert rules, and can store their state. Only that broker "
        "reports rules and destinations.",
        int(is_evaluating),
    )


def rule_metrics(
    rules: Iterable[tuple[AlertRuleRecord, pb.AlertStatus]], now_ms: int
) -> tuple[Metric, ...]:
    """Return the series of the rules."""
    value = _gauge("value", "The rule's count or statistic, for its worst group.", "rule")
    state = _gauge(
        "state", "1 for the rule's state: ok, firing, failing or unknown.", "rule", "state"
    )
    groups = _gauge("firing_groups", "Groups or patterns for which the rule fires.", "rule")
    muted = _gauge("muted", "1 while the rule is muted.", "rule")
    for record, status in rules:
        name = record.rule.name
        if status.HasField("value"):
            value.add_metric([name], status.value)
        for number, label in _STATES.items():
            state.add_metric([name, label], int(status.state == number))
        groups.add_metric([name], status.firing_total)
        muted.add_metric([name], int(record.muted_until_ms > now_ms))
    return value, state, groups, muted


def delivery_metrics(
    names: Iterable[str], statuses: Iterable["DeliveryStatus"]
) -> tuple[Metric, ...]:
    """Return the series of the destinations. An unused destination has zeros."""
    pending = _gauge("pending_notifications", "Notifications that await delivery.", "destination")
    failing = _gauge(
        "delivery_failing",
        "1 if deliveries fail, or if a notification was dropped within the last hour.",
        "destination",
    )
    attempts = CounterMetricFamily(
        "millstream_alert_deliveries",
        "Notifications that were delivered or dropped, and attempts that failed.",
        labels=["destination", "result"],
    )
    by_name = {status.destination: status for status in statuses}
    for name in names:
        status = by_name.get(name)
        pending.add_metric([name], status.pending if status else 0)
        failing.add_metric([name], int(bool(status and status.error)))
        counts = (status.delivered, status.failed_attempts, status.dropped) if status else (0, 0, 0)
        for result, count in zip(("delivered", "failed", "dropped"), counts, strict=True):
            attempts.add_metric([name, result], count)
    return pending, failing, attempts


def _gauge(name: str, text: str, *labels: str) -> GaugeMetricFamily:
    return GaugeMetricFamily(f"millstream_alert_{name}", text, labels=labels)
