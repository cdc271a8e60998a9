"""The stored spans and lines of a trace, with times in milliseconds after its start."""

import json
from datetime import UTC, datetime

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
START_MS = 1_769_860_800_000


def _time(at_ms):
    moment = datetime.fromtimestamp((START_MS + at_ms) / 1000, UTC)
    return moment.isoformat(timespec="microseconds").replace("+00:00", "Z")


def span(name, parent="", at=0, ms=10, kind="internal", **fields):
    """Return the timestamp and the line of a span, whose id is its name."""
    stored = {"time": _time(at), "duration_ms": ms, "span_kind": kind, "level": "INFO"}
    stored |= {"message": name, "service": "shop", "trace_id": TRACE, "span_id": name}
    stored |= {"parent_span_id": parent} if parent else {}
    return START_MS + int(at), json.dumps(stored | fields).encode()


def line(message, at=0, **fields):
    """Return the timestamp and the text of a log line."""
    stored = {"level": "INFO", "message": message, "service": "shop", "trace_id": TRACE}
    return START_MS + at, json.dumps(stored | fields).encode()
