"""Notifications for the tests of their delivery."""

from millstream_server.alerts.delivery.payloads.notification import Notification, NotificationSample

TIME_MS = 1_700_000_000_000


def notification(rule="errors", status="firing", line="Checkout failed", **changes):
    fields = {
        "id": f"{rule}-{status}",
        "cluster": "c1",
        "kind": "threshold",
        "summary": "14 lines in 5m, above 10",
        "started_ms": TIME_MS,
        "at_ms": TIME_MS + (0 if status == "firing" else 5000),
        "count": 14,
        "value": 14,
        "threshold": 10,
        "samples": (
            NotificationSample(
                topic="logs.shop", partition=0, offset=7, timestamp_ms=TIME_MS, text=line
            ),
        ),
        "link": "https://console.invalid/#/logs?q=x",
    }
    return Notification(rule=rule, status=status, **fields | changes)
