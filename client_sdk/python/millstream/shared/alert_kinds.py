"""Classifies the kinds of alert rule, for the SDK, the metadata and the brokers."""

from millstream.v1 import alert_service_pb2 as pb


def is_observing(kind: "pb.AlertKind.ValueType") -> bool:
    """Return True for a kind that observes consumers or health, and for any later kind."""
    return kind > pb.ALERT_KIND_NEW_PATTERN and kind != pb.ALERT_KIND_BELOW
