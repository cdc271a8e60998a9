"""The request for version 2 of Alertmanager's API.

A reminder has the labels and the start of its firing, so Alertmanager takes it for a refresh.
"""

import re
from collections.abc import Iterable, Sequence

import msgspec

from millstream_server.alerts.delivery.payloads.label_values import label_value
from millstream_server.alerts.delivery.payloads.markdown import forwardable, forwardable_block
from millstream_server.alerts.delivery.payloads.notification import (
    Destination,
    HttpPost,
    Notification,
)
from millstream_server.alerts.delivery.payloads.text import details, double_text, excerpt, iso_time

#: Alertmanager resolves an alert that was not refreshed for this long. Prometheus uses minutes,
#: with which an outage of the cluster would look like the end of every incident.
LIFETIME_MS = 24 * 3_600_000
_TEST_LIFETIME_MS = 5 * 60_000


def request(
    destination: Destination, notifications: Sequence[Notification], now_ms: int
) -> HttpPost:
    """Return one request for all the notifications."""
    return HttpPost(url=endpoint(destination.url), body=body(notifications, now_ms))


def endpoint(url: str, resource: str = "alerts") -> str:
    """Return the URL of a resource, given Alertmanager's base URL or its URL for posting alerts."""
    base, mark, query = url.partition("#")[0].partition("?")
    base = re.sub(r"/api/v[12](/alerts)?$", "", base.rstrip("/"))
    return f"{base}/api/v2/{resource}{mark}{query}"


def body(notifications: Iterable[Notification], now_ms: int) -> bytes:
    """Return the body that fires, refreshes or resolves the alerts."""
    return msgspec.json.encode([_alert(notification, now_ms) for notification in notifications])


def _alert(notification: Notification, now_ms: int) -> dict[str, object]:
    lifetime_ms = _TEST_LIFETIME_MS if notification.kind == "test" else LIFETIME_MS
    ends_ms = now_ms + lifetime_ms if notification.status == "firing" else notification.at_ms
    lines = details(notification)
    block = forwardable_block("\n".join(lines)) if lines else ""
    annotations = {
        "summary": forwardable(excerpt(notification.summary)),
        "description": f"{notification.description}\n{block}".strip(),
        "count": str(notification.count),
        "notification_id": notification.id,
    }
    if notification.value is not None:
        annotations["value"] = notification.exact_value or double_text(notification.value)
    alert: dict[str, object] = {
        "labels": _labels(notification),
        "annotations": annotations,
        "startsAt": iso_time(notification.started_ms),
        "endsAt": iso_time(max(ends_ms, notification.started_ms)),
    }
    if notification.link:
        alert["generatorURL"] = notification.link
    return alert


def _labels(notification: Notification) -> dict[str, str]:
    """Alertmanager identifies an alert by its labels. The alert's id separates groups whose values
    are equal after escaping. A line's field never replaces a label, which may decide the route."""
    labels = {
        "alertname": notification.rule,
        "millstream_cluster": notification.cluster,
        "millstream_kind": notification.kind,
        "millstream_alert_id": notification.alert_id,
    }
    group = [(field, label_value(value)) for field, value in sorted(notification.group.items())]
    for field, value in [*sorted(notification.labels.items()), *group]:
        name = re.sub(r"[^A-Za-z0-9]", "_", field)
        while name in labels or not re.match(r"_?[A-Za-z]", name):
            name = f"field_{name}"
        labels[name] = value
    return {name: value for name, value in labels.items() if value}
