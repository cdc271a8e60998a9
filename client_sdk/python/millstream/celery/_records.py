"""Converts between Kombu's messages and records.

The value of a record is the body of the message, unchanged. The header ``celery`` is a JSON object
with the rest: ``headers``, ``properties``, ``content-type`` and ``content-encoding``. A dead letter
keeps both, so it is a valid task when it is sent again.
"""

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Any, NamedTuple

from kombu.utils import json

from millstream.record.reserved_headers import CELERY_HEADER


class Outgoing(NamedTuple):
    """A message that is about to be published."""

    body: bytes | str
    content_type: str | None
    content_encoding: str | None
    headers: dict[str, Any]
    properties: dict[str, Any]


def encode_envelope(message: Outgoing, exchange: str, routing_key: str) -> bytes:
    """Return the value of the header ``celery``."""
    delivery_info = {"exchange": exchange, "routing_key": routing_key}
    envelope = {
        "content-type": message.content_type,
        "content-encoding": message.content_encoding,
        "headers": message.headers,
        "properties": {**message.properties, "delivery_info": delivery_info},
    }
    text: str = json.dumps(envelope, separators=(",", ":"))
    return text.encode()


def decode(value: bytes | None, headers: Iterable[tuple[str, bytes | None]]) -> dict[str, Any]:
    """Return the arguments of Kombu's ``Message``. Raises ValueError for any other record."""
    try:
        envelope = json.loads(dict(headers)[CELERY_HEADER])
        properties = dict(envelope["properties"])
        return {
            "body": value or b"",
            "content_type": envelope["content-type"],
            "content_encoding": envelope["content-encoding"],
            "headers": dict(envelope["headers"]),
            "properties": properties,
            "delivery_info": dict(properties["delivery_info"]),
        }
    except (KeyError, TypeError, ValueError) as error:
        raise ValueError(
            "the record is not a Celery message: "
            f"its header {CELERY_HEADER!r} is missing or invalid"
        ) from error


def seconds_until_due(headers: Mapping[str, Any], now: datetime) -> float | None:
    """Return how long a task with a countdown or an ETA must wait, or None if it need not."""
    eta = headers.get("eta")
    if not eta or "task" not in headers:
        return None
    try:
        due = datetime.fromisoformat(eta)
    except TypeError, ValueError:
        return None  # The worker reports the invalid task.
    if due.tzinfo is None:
        due = due.replace(tzinfo=UTC)  # The worker assumes the same.
    return (due - now).total_seconds() if due > now else None
