"""The body for a JSON webhook. Programs read it, so it may only gain keys."""

import msgspec

from millstream_server.alerts.delivery.payloads.notification import SAMPLES_MAX, Notification
from millstream_server.alerts.delivery.payloads.text import inert, iso_time, shortened

_LENGTH_MAX = 4000


def body(notification: Notification) -> bytes:
    """Log text is unescaped data here, under keys that no chat service displays."""
    group = {name: shortened(value, _LENGTH_MAX) for name, value in notification.group.items()}
    # An error has no log text, and its names and commands must be fit to paste.
    summary = notification.summary
    summary = shortened(summary, _LENGTH_MAX) if notification.kind == "error" else inert(summary)
    samples = [
        {
            "topic": sample.topic,
            "partition": sample.partition,
            "offset": sample.offset,
            "time": iso_time(sample.timestamp_ms),
            "line": shortened(sample.text, _LENGTH_MAX),
        }
        for sample in notification.samples[:SAMPLES_MAX]
    ]
    return msgspec.json.encode(
        {
            "id": notification.id,
            "alert_id": notification.alert_id,
            "status": notification.status,
            "cluster": notification.cluster,
            "rule": notification.rule,
            "kind": notification.kind,
            "description": notification.description,
            "labels": notification.labels,
            "group": group,
            "pattern": shortened(notification.pattern, _LENGTH_MAX),
            "summary": summary,
            "count": notification.count,
            "value": notification.value,
            "threshold": notification.threshold,
            "started": iso_time(notification.started_ms),
            "time": iso_time(notification.at_ms),
            "samples": samples,
            "link": notification.link,
        }
    )
