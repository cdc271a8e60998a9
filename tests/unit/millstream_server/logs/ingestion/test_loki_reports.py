"""The metrics and log lines about Loki's pushes."""

from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from millstream.v1.line_service_pb2 import PushStreamsResponse
from millstream_server.logs.ingestion.loki.reports import PushReports


def test_rejected_lines_are_always_counted_and_each_reason_is_logged_once():
    reports = PushReports(registry := CollectorRegistry())
    with capture_logs() as lines:
        for _ in range(2):
            reports.note_result("a", PushStreamsResponse(stored=5, rejected=2, first_error="old"))
    assert [(line["lines"], line["reason"]) for line in lines] == [(2, "old")]
    for result, count in (("stored", 10), ("rejected", 4)):
        name = "millstream_loki_pushed_lines_total"
        assert registry.get_sample_value(name, {"result": result}) == count


def test_only_pushes_that_senders_drop_are_counted_as_rejected():
    reports = PushReports(registry := CollectorRegistry())
    for status in (400, 403, 429, 503):
        reports.note_failure("a", status, "reason")
    assert registry.get_sample_value("millstream_loki_rejected_pushes_total") == 2
