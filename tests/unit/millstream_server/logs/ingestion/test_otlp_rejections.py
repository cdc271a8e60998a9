"""Rejected OTLP exports are all counted, but do not flood the node's log."""

import grpc
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from millstream_server.logs.ingestion.otlp.receiver import OtlpReceiver
from millstream_server.logs.ingestion.otlp.rejections import RejectionReports
from millstream_server.logs.ingestion.otlp.signals import LOGS, METRICS, TRACES
from millstream_server.runtime.rpc.refused_peers import RefusedPeers


def test_each_reason_for_a_rejection_is_logged_once_a_minute() -> None:
    registry, clock = CollectorRegistry(), [0.0]
    rejections = RejectionReports(registry, RefusedPeers(registry), lambda: clock[0])
    with capture_logs() as lines:
        for clock[0], reason in ((0, "traces"), (5, "traces"), (6, "metrics"), (61, "traces")):
            rejections.note_export("peer", None, grpc.StatusCode.INVALID_ARGUMENT, reason)
        rejections.note_records("peer", 2, "too large")
    assert [line["reason"] for line in lines] == ["traces", "metrics", "traces", "too large"]
    assert (lines[-1]["event"], lines[-1]["records"]) == ("OTLP records rejected", 2)
    assert registry.get_sample_value("millstream_refused_peers_total", {"reason": "otlp"}) == 4


def test_a_failed_call_is_logged_only_if_it_is_an_export_that_will_not_be_retried() -> None:
    registry = CollectorRegistry()
    receiver = OtlpReceiver(registry, RefusedPeers(registry), topic="logs", key="")
    with capture_logs() as lines:
        receiver.note_failure("peer", LOGS.grpc_path, grpc.StatusCode.UNAVAILABLE, "no leader")
        receiver.note_failure("peer", "/other.Service/Method", grpc.StatusCode.NOT_FOUND, "other")
        receiver.note_failure("peer", LOGS.grpc_path, grpc.StatusCode.NOT_FOUND, "no topic")
    [line] = lines
    assert (line["event"], line["reason"]) == ("OTLP export rejected", "no topic")


def test_an_export_counts_as_lost_only_if_the_cluster_stores_its_signal() -> None:
    registry = CollectorRegistry()
    receiver = OtlpReceiver(registry, RefusedPeers(registry), topic="logs", key="")

    def lost_after(signal, code):
        receiver.note_failure("peer", signal.grpc_path, code, "rejected")
        return registry.get_sample_value("millstream_otlp_rejected_exports_total")

    assert lost_after(TRACES, grpc.StatusCode.UNIMPLEMENTED) == 0
    assert lost_after(METRICS, grpc.StatusCode.PERMISSION_DENIED) == 0
    assert lost_after(TRACES, grpc.StatusCode.PERMISSION_DENIED) == 1
    assert lost_after(LOGS, grpc.StatusCode.UNIMPLEMENTED) == 2
