"""Rejected connections are all counted, but do not flood the node's log."""

from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from millstream_server.runtime.rpc.refused_peers import RefusedPeers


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
