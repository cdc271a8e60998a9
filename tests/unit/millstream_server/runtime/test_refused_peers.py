"""Rejected connections and OTLP exports are all counted, but do not flood the node's log."""

import grpc
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from millstream_server.logs.ingestion.otlp.services import LOGS_METHOD
from millstream_server.runtime.rpc.refused_peers import RefusedPeers


def test_each_reason_for_rejecting_an_export_is_logged_once_a_minute() -> None:
    registry, clock = CollectorRegistry(), [0.0]
    refused = RefusedPeers(registry, lambda: clock[0])
    with capture_logs() as lines:
        for clock[0], reason in ((0, "traces"), (5, "traces"), (6, "metrics"), (61, "traces")):
            refused.note_export("peer", "", reason, 0)
    assert [line["reason"] for line in lines] == ["traces", "metrics", "traces"]
    assert registry.get_sample_value("millstream_refused_peers_total", {"reason": "otlp"}) == 4


def test_a_client_that_keeps_reconnecting_does_not_fill_the_log_or_hide_other_hosts() -> None:
    registry, clock = CollectorRegistry(), [0.0]
    refused = RefusedPeers(registry, lambda: clock[0])
    with capture_logs() as lines:
        for port in range(360):
            refused.note_connection(f"ipv4:10.0.0.1:{port}", "revoked")
        refused.note_connection("ipv4:10.0.0.1:5", "wrong port")
        refused.note_connection("ipv4:10.0.0.2:5", "revoked")
        clock[0] = 60
        refused.note_connection("ipv4:10.0.0.1:5", "revoked")
    assert [line["reason"] for line in lines] == [*["revoked"] * 3, "wrong port", *["revoked"] * 2]
    labels = {"reason": "connection"}
    assert registry.get_sample_value("millstream_refused_peers_total", labels) == 363


def test_lost_otlp_records_are_logged_but_an_export_that_will_be_retried_is_not() -> None:
    refused = RefusedPeers(CollectorRegistry())
    with capture_logs() as lines:
        refused.note_export("peer", LOGS_METHOD, "too large", 2)
        refused.note_failure("peer", LOGS_METHOD, grpc.StatusCode.UNAVAILABLE, "no leader")
        refused.note_failure("peer", "/other.Service/Method", grpc.StatusCode.NOT_FOUND, "other")
        refused.note_failure("peer", LOGS_METHOD, grpc.StatusCode.NOT_FOUND, "no topic")
    assert [(line["event"], line["reason"], line.get("records")) for line in lines] == [
        ("OTLP records rejected", "too large", 2),
        ("OTLP export rejected", "no topic", None),
    ]
