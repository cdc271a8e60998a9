"""OpenTelemetry's own SDKs ship logs and spans to a broker, which responds as OTLP requires."""

import json
import os
import socket
import subprocess
from functools import partial

import grpc
import pytest
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.grpc.log_exporter import OTLPLogExporter
from opentelemetry.exporter.otlp.proto.http import log_exporter as http
from opentelemetry.logs import SeverityNumber
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2_grpc import LogsServiceStub
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.resources import Resource

from millstream import Admin, Consumer, NewTopic
from millstream.testing import Cluster
from millstream_server.node.config import NodeConfig
from tests.programs import node_with
from tests.repository import ROOT

BODIES = ["größe", "", True, -7, 1.5, b"\x00\xff", [1, ["a"]], {"a": {"b": False}}, None]
BY_SERVICE = {"otlp.logs.topic": "logs.{service.name}"}


def read(cluster, count, topic="otlp-logs"):
    servers = cluster.bootstrap_servers
    with Consumer(topic, bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        return [consumer.getone() for _ in range(count)]


def messages(records):
    return [json.loads(one.value)["message"] for one in records]


def logs(service, *records, **attributes):
    """The logs of a resource; a record may be just its text."""
    attributes = {"service.name": {"string_value": service}, **attributes}
    records = [{"body": {"string_value": one}} if isinstance(one, str) else one for one in records]
    return {
        "resource": {"attributes": [{"key": key, "value": one} for key, one in attributes.items()]},
        "scope_logs": [{"log_records": records}],
    }


def export(cluster, *resources, broker=0, compression=None):
    address = cluster.bootstrap_servers.split(",")[broker]
    with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        request = ExportLogsServiceRequest(resource_logs=resources)
        return LogsServiceStub(channel).Export(request, compression=compression)


def failure(cluster, *resources, **options):
    with pytest.raises(grpc.RpcError) as failed:
        export(cluster, *resources, **options)
    return failed.value.code().name, failed.value.details()


def create(cluster, topic, configs):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(topic, configs=configs)])
        admin.wait_for_topics([topic])


def log_in_python(create_exporter):
    provider = LoggerProvider(Resource({"service.name": "shop", "replica": 3}))
    provider.add_log_record_processor(BatchLogRecordProcessor(create_exporter()))
    span = trace.SpanContext(int("ab" * 16, 16), int("cd" * 8, 16), False, trace.TraceFlags(1))
    with trace.use_span(trace.NonRecordingSpan(span)):
        for body in BODIES:
            provider.get_logger("cart").emit(
                body=body, severity_number=SeverityNumber.ERROR, attributes={"amount": 5}
            )
    provider.shutdown()


def log_in_javascript(exporter):
    package = f"@opentelemetry/exporter-logs-otlp-{exporter}"
    script = ROOT / "tests/conformance/otel_logs.js"
    subprocess.run([node_with(package), script, package], check=True)


@pytest.fixture
def endpoint_cluster(millstream_cluster, monkeypatch):
    """A cluster whose address is in the only OpenTelemetry variable that is set."""
    for name in [name for name in os.environ if name.startswith("OTEL_")]:
        monkeypatch.delenv(name)
    endpoint = f"http://{millstream_cluster.bootstrap_servers}"
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
    return millstream_cluster


SDKS = {
    "python-grpc": partial(
        log_in_python, partial(OTLPLogExporter, compression=grpc.Compression.Gzip)
    ),
    "python-http": partial(log_in_python, http.OTLPLogExporter),
    "javascript-grpc": partial(log_in_javascript, "grpc"),
    "javascript-http-json": partial(log_in_javascript, "http"),
    "javascript-http-protobuf": partial(log_in_javascript, "proto"),
}


@pytest.mark.full
def test_the_node_sdk_delivers_every_line_with_only_the_endpoint_set(endpoint_cluster):
    script = ROOT / "tests/conformance/otel_node_sdk.js"
    with subprocess.Popen([node_with("@opentelemetry/sdk-node"), script, "1500"]) as program:
        assert program.wait() == 0
    lines = [json.loads(one.value) for one in read(endpoint_cluster, 1_500)]
    # The SDK sends its last batches concurrently.
    assert {one["message"] for one in lines} == {f"line {number}" for number in range(1_500)}
    assert {(one["level"], one["service"], one["host"], one["pid"]) for one in lines} == {
        ("INFO", "shop", socket.gethostname(), program.pid)
    }


@pytest.mark.full
@pytest.mark.parametrize("sdk", SDKS)
def test_an_sdk_ships_bodies_of_every_kind(sdk, endpoint_cluster):
    SDKS[sdk]()
    records = read(endpoint_cluster, len(BODIES))
    assert messages(records) == ["AP8=" if isinstance(one, bytes) else one for one in BODIES]
    assert records[0].key == b"shop"
    assert dict(records[0].headers) == {"service.name": b"shop", "replica": b"3"}
    line = json.loads(records[0].value)
    del line["time"], line["observed_time"]
    assert line == {
        "level": "ERROR",
        "logger": "cart",
        "message": "größe",
        "service": "shop",
        "attributes": {"amount": 5},
        "severity_number": 17,
        "trace_id": "ab" * 16,
        "span_id": "cd" * 8,
        "trace_flags": 1,
    }


@pytest.mark.full
@pytest.mark.parametrize("protocol", ["grpc", "http/json", "http/protobuf"])
def test_the_node_sdk_ships_a_whole_span_and_logs_no_error(protocol, endpoint_cluster, monkeypatch):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
    command = [node_with("@opentelemetry/sdk-node"), ROOT / "tests/conformance/otel_spans.js"]
    [diagnostic] = subprocess.check_output(command, text=True).splitlines()
    assert diagnostic.startswith("warning")
    assert "does not store metrics" in diagnostic
    [record] = read(endpoint_cluster, 1, "otlp-traces")
    values = {"text": '\0\n"😀', "empty": "", "big": -(2**53), "tiny": 5e-324, "list": [True, None]}
    raised = {"exception.type": "TypeError", "exception.message": "no price"}
    shared = {"trace_id": "0a" * 16, "trace_state": "a=1,b=2", "trace_flags": 257}
    assert json.loads(record.value) == {
        "time": "2026-09-21T14:13:20.000000001Z",
        "duration_ms": 12.345678,
        "span_kind": "server",
        "level": "ERROR",
        "logger": "cart",
        "message": "größe",
        "service": "shop",
        "exception": "TypeError: no price",
        "error": "failed",
        "attributes": values,
        **shared,
        "span_id": "0e" * 8,
        "parent_span_id": "0c" * 8,
        "events": [
            {"time": "2026-09-21T14:13:20.000000002Z", "name": "retry", "attributes": values},
            {"time": "2026-09-21T14:13:20.000000003Z", "name": "exception", "attributes": raised},
        ],
        "links": [{**shared, "span_id": "0c" * 8, "attributes": values}],
        "scope_version": "1.2",
    }


def test_odd_values_stay_valid_json(millstream_cluster):
    odd = {"body": {"double_value": float("nan")}, "severity_number": 99}
    late = {"time_unix_nano": 2**64 - 1}
    export(millstream_cluster, logs("", odd, late, raw={"bytes_value": b"\xff"}, none={}))
    first, second = read(millstream_cluster, 2)
    assert (first.key, first.value) == (None, b'{"message": "NaN", "severity_number": 99}')
    assert dict(first.headers) == {"service.name": b"", "raw": b"\xff", "none": None}
    assert second.value == b'{"time": "2554-07-21T23:34:33.709551615Z", "message": null}'
    assert second.timestamp_ms == 2**64 // 1_000_000


def test_topic_and_key_come_from_the_resource():
    with Cluster(config={**BY_SERVICE, "otlp.logs.key": "{service.name}@{host}"}) as cluster:
        answer = export(cluster, logs("a b", "1", host={"int_value": 7}), logs("", "2"))
        assert not answer.HasField("partial_success")
        assert read(cluster, 1, "logs.a_b")[0].key == b"a b@7"
        assert messages(read(cluster, 1, "logs.unknown")) == ["2"]


def test_any_broker_takes_large_exports_in_order():
    lines = [f"{number:0400}" for number in range(15_000)]
    with Cluster(brokers=3) as cluster:
        for broker in range(3):
            export(cluster, logs("shop", *lines[broker * 5_000 :][:5_000]), broker=broker)
        assert messages(read(cluster, len(lines))) == lines


@pytest.mark.full
@pytest.mark.parametrize("compression", [None, grpc.Compression.Gzip])
def test_an_export_may_have_64_mib(millstream_cluster, compression):
    lines = [f"{number:0{256 * 1024 - 64}}" for number in range(256)]
    answer = export(millstream_cluster, logs("shop", *lines), compression=compression)
    assert not answer.HasField("partial_success")
    assert messages(read(millstream_cluster, len(lines))) == lines
    too_large = logs("shop", *lines, lines[0])
    code, _ = failure(millstream_cluster, too_large, compression=compression)
    assert code == "RESOURCE_EXHAUSTED"


def test_too_few_brokers_for_a_new_topic_is_a_temporary_error():
    with Cluster(config={"default.replication.factor": 3}) as cluster:
        assert failure(cluster, logs("shop", "1"))[0] == "UNAVAILABLE"


def test_records_that_can_never_be_stored_are_counted_and_the_others_stored():
    with Cluster(config={**BY_SERVICE, "auto.create.topics.enable": False}) as cluster:
        # This leaves no space for the pieces of a long record.
        create(cluster, "logs.shop", {"max.message.bytes": "280"})
        answer = export(cluster, logs("shop", "1", "x" * 1_000, "2"), logs("other", "3", "4"))
        assert answer.partial_success.rejected_log_records == 3
        assert "max.message.bytes=280" in answer.partial_success.error_message
        assert messages(read(cluster, 2, "logs.shop")) == ["1", "2"]
        assert failure(cluster, logs("other", "5")) == (
            "NOT_FOUND",
            "there is no topic 'logs.other'",
        )


def test_what_may_work_later_gets_the_status_that_exporters_try_again():
    with Cluster(brokers=3) as cluster:
        create(cluster, "otlp-logs", {"min.insync.replicas": "3"})
        cluster.kill(4)
        assert failure(cluster, logs("shop", "1"))[0] == "UNAVAILABLE"


def test_an_empty_export_succeeds_and_one_that_would_swell_is_refused(millstream_cluster):
    assert not export(millstream_cluster, logs("shop")).HasField("partial_success")
    code, message = failure(millstream_cluster, logs("x" * 100_000, *[{}] * 10_000))
    assert (code, message.endswith("send smaller batches")) == ("INVALID_ARGUMENT", True)


@pytest.mark.parametrize(
    ("topic", "code"), [("", "UNIMPLEMENTED"), ("{service.name}", "PERMISSION_DENIED")]
)
def test_logs_can_be_switched_off_and_reach_no_internal_topic(topic, code):
    with Cluster(config={"otlp.logs.topic": topic}) as cluster:
        assert failure(cluster, logs("__consumer_offsets", "1"))[0] == code


@pytest.mark.parametrize(
    ("key", "template", "problem"),
    [("topic", "logs/{a}", "characters"), ("topic", "{a", "braces"), ("key", "{}", "braces")],
)
def test_a_wrong_template_is_refused_at_the_start(key, template, problem):
    with pytest.raises(ValueError, match=problem):
        NodeConfig.model_validate({f"otlp.logs.{key}": template})
