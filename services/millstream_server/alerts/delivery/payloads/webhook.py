"""The body for a JSON webhook. Programs read it, so it may only gain keys."""

import msgspec

from millstream_server.alerts.delivery.payloads.markdown import forwardable
from millstream_server.alerts.delivery.payloads.notification import (
    SAMPLES_MAX,
    Destination,
    HttpPost,
    Notification,
    NotificationSample,
)
from millstream_server.alerts.delivery.payloads.text import excerpt, iso_time, shortened
from millstream_server.runtime.text.json_numbers import json_number

_LENGTH_MAX = 4000


def request(destination: Destination, notification: Notification) -> HttpPost:
    """Return the request."""
    return HttpPost(url=destination.url, body=body(notification))


def body(notification: Notification) -> bytes:
    """Return the JSON object."""
    document = values(notification)
    # Relays post the summary to chats, and it can name groups. An error has no log text.
    if notification.kind != "error":
        document["summary"] = forwardable(excerpt(notification.summary))
    return msgspec.json.encode(document)


def values(notification: Notification) -> dict[str, object]:
    """Return the keys of the JSON object, with unescaped values."""
    group = {name: shortened(value, _LENGTH_MAX) for name, value in notification.group.items()}
    return {
        "id": notification.id,
        "alert_id": notification.alert_id,
        "status": notification.status,
        "reminder": notification.is_reminder,
        "cluster": notification.cluster,
        "rule": notification.rule,
        "kind": notification.kind,
        "description": notification.description,
        "labels": notification.labels,
        "group": group,
        "pattern": shortened(notification.pattern, _LENGTH_MAX),
        "patterns": [shortened(pattern, _LENGTH_MAX) for pattern in notification.patterns],
        "summary": shortened(notification.summary, _LENGTH_MAX),
        "count": notification.count,
        "value": _number(notification.value, notification.exact_value),
        "threshold": _number(notification.threshold, notification.exact_threshold),
        "started": iso_time(notification.started_ms),
        "time": iso_time(notification.at_ms),
        "samples": list(map(_line, notification.samples[:SAMPLES_MAX])),
        "consequences": list(map(_line, notification.consequences)),
        "link": notification.link,
    }


def _number(rounded: float | None, digits: str) -> object:
    return msgspec.Raw(digits) if digits else json_number(rounded)


def _line(sample: NotificationSample) -> dict[str, object]:
    return {
        "topic": sample.topic,
        "partition": sample.partition,
        "offset": sample.offset,
        "time": iso_time(sample.timestamp_ms),
        "line": shortened(sample.text, _LENGTH_MAX),
    }
