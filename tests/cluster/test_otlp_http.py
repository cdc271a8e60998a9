"""A node serves OTLP over HTTP with the statuses and bodies of the OTLP specification."""

import gzip
import json
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any

import cramjam
import grpc
import pytest
from google.rpc.status_pb2 import Status
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp

from millstream import Admin, Consumer, NewTopic, Policy, search
from millstream.testing import Cluster
from millstream_server.logs.ingestion import writer
from millstream_server.logs.ingestion.otlp.layout import EXPORT_BYTES_MAX
from millstream_server.logs.ingestion.otlp.signals import LOGS, SIGNALS, TRACES, Signal
from tests.fakes.certificate_authority import Authority
from tests.fakes.split_lines import whole_lines
from tests.programs import installed

PROTOBUF, JSON = "application/x-protobuf", "application/json"
ORIGIN = "https://app.example"
SETTINGS = {"otlp.logs.topic": "{service.name}", "cors.allowed.origins": ORIGIN}
both_types = pytest.mark.parametrize("kind", [PROTOBUF, JSON])


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(config=SETTINGS) as made:
        yield made


def export(kind: str, topic: str, *lines: str) -> bytes:
    resource = {"attributes": [{"key": "service.name", "value": {"string_value": topic}}]}
    records = [{"body": {"string_value": line}} for line in lines]
    logs = [{"resource": resource, "scope_logs": [{"log_records": records}]}]
    if kind == JSON:
        return json.dumps({"resourceLogs": logs}).encode()
    return otlp.ExportLogsServiceRequest(resource_logs=logs).SerializeToString()


def send(
    connection: HTTPConnection,
    kind: str,
    body: Any,
    path: str = "/v1/logs",
    method: str = "POST",
    **more: str,
) -> tuple[HTTPResponse, bytes]:
    headers = {name.replace("_", "-"): value for name, value in more.items()}
    connection.request(method, path, body, {"content-type": kind, **headers})
    response = connection.getresponse()
    return response, response.read()


def post(address: str, *parts: Any, **more: str) -> tuple[HTTPResponse, bytes]:
    with closing(HTTPConnection(address)) as connection:
        return send(connection, *parts, **more)


def failure(address: str, kind: str, body: bytes, **more: str) -> tuple[int, str]:
    """Return the HTTP status and the message of an error that is not to be retried."""
    response, data = post(address, kind, body, **more)
    assert "retry-after" not in response.headers
    if kind == PROTOBUF:
        assert response.headers["content-type"] == PROTOBUF
        return response.status, Status.FromString(data).message
    return response.status, json.loads(data)["message"]


def messages(cluster: Cluster, topic: str, count: int) -> list[str]:
    servers = cluster.bootstrap_servers
    with Consumer(topic, bootstrap_servers=servers, auto_offset_reset="earliest") as consumer:
        return [json.loads(consumer.getone().value)["message"] for _ in range(count)]


def create(cluster: Cluster, topic: str, configs: dict[str, str]) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(topic, configs=configs)])
        admin.wait_for_topics([topic])


@both_types
def test_one_connection_carries_plain_chunked_and_compressed_exports(
    cluster: Cluster, kind: str
) -> None:
    topic, long = f"kept-{kind[-4:]}", "x" * 300_000
    one, two, three, four = (export(kind, topic, line) for line in ("1", "2", "3", long))
    with closing(HTTPConnection(cluster.bootstrap_servers)) as connection:
        for body, more in (
            (one, {"path": "/v1/logs?source=test"}),
            (iter([two[:9], two[9:]]), {}),
            (gzip.compress(three), {"content_encoding": "gzip"}),
            (bytes(cramjam.zstd.compress(four)), {"content_encoding": "zstd"}),
        ):
            response, data = send(connection, f"{kind}; charset=utf-8", body, **more)
            assert (response.status, response.headers["content-type"]) == (200, kind)
            assert (data, response.will_close) == (b"{}" if kind == JSON else b"", False)
    assert messages(cluster, topic, 4) == ["1", "2", "3", long]


@pytest.mark.parametrize("version", ["--http1.1", "--http2", "--http2-prior-knowledge"])
def test_an_export_may_be_larger_than_other_requests(cluster: Cluster, version: str) -> None:
    """``--http2`` asks for an upgrade from HTTP/1.1, as Java's HTTP client does."""
    topic = f"large{version}"
    # The padding is an unknown field of 40 MiB.
    body = export(PROTOBUF, topic, "1") + b"\x7a\x80\x80\x80\x14" + bytes(40 * 2**20)
    command = [installed("curl", "curl"), "-sS", "--fail", "--noproxy", "*", version]
    command += ["-H", f"content-type: {PROTOBUF}", "--data-binary", "@-"]
    url = f"http://{cluster.bootstrap_servers}/v1/logs"
    subprocess.run([*command, url], input=body, check=True)
    assert messages(cluster, topic, 1) == ["1"]


def test_an_export_over_tls_needs_a_client_certificate(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    context = ssl.create_default_context(cafile=authority.ca)
    with Cluster(config=authority.node("test", 1)) as secure:
        address, body = secure.bootstrap_servers, export(JSON, "shop", "1")
        with closing(HTTPSConnection(address, context=context)) as plain, pytest.raises(OSError):
            send(plain, JSON, body)
        context.load_cert_chain(*authority.issue("shipper"))
        with closing(HTTPSConnection(address, context=context)) as connection:
            assert send(connection, JSON, body)[0].status == 200


def test_a_partial_success_counts_invalid_records(cluster: Cluster) -> None:
    body = export(JSON, "partial", "1", "bad").replace(b'"bad"', b"7")
    response, data = post(cluster.bootstrap_servers, JSON, body)
    assert (response.status, json.loads(data)["partialSuccess"]["rejectedLogRecords"]) == (200, "1")
    assert messages(cluster, "partial", 1) == ["1"]


@both_types
def test_an_oversized_record_is_masked_whole_and_keeps_its_fields(
    cluster: Cluster, kind: str
) -> None:
    topic = f"long{len(kind)}"
    address = cluster.bootstrap_servers
    create(cluster, topic, {"max.message.bytes": "4096"})
    with Admin(bootstrap_servers=address) as admin:
        admin.create_policy(Policy(topic, topic, mask_fields="session"))
    fields = {"note": "green tea " * 900, "session": "secret " * 900, "order": 7}
    assert post(address, kind, export(kind, topic, "1", json.dumps(fields), "2"))[0].status == 200
    assert len(list(search(topic, f"order=7 service={topic}", bootstrap_servers=address))) == 1
    lines = whole_lines(search(topic, "", bootstrap_servers=address))
    bodies = [json.loads(json.loads(line)["message"]) for line in lines]
    assert bodies == [1, fields | {"session": f"MASKED-{topic}"}, 2]


def test_a_misspelled_field_in_json_gets_a_warning(cluster: Cluster) -> None:
    body = export(JSON, "misspelled", "1").replace(b"log_records", b"logs")
    response, data = post(cluster.bootstrap_servers, JSON, body)
    assert response.status == 200
    assert "unknown field 'logs'" in json.loads(data)["partialSuccess"]["errorMessage"]


@both_types
def test_a_permanent_error_has_a_status_in_the_encoding_of_the_request(
    cluster: Cluster, kind: str
) -> None:
    good = export(kind, "never", "1")
    bomb = bytes(cramjam.zstd.compress(bytes(EXPORT_BYTES_MAX + 1), 1))
    for body, more, status, sentence in (
        (good[:-1], {}, 400, "ExportLogsServiceRequest"),
        (good, {"content_encoding": "snappy"}, 400, "cannot be decompressed"),
        (good, {"content_encoding": "br"}, 415, "gzip, zstd, snappy"),
        (bomb, {"content_encoding": "zstd"}, 413, "send smaller batches"),
        (export(kind, "__consumer_offsets", "1"), {}, 403, "__consumer_offsets"),
        (good, {"origin": "https://other.example"}, 403, "cors.allowed.origins"),
        (good, {"method": "PUT"}, 405, "POST"),
        (good, {"path": "/"}, 404, "send OTLP logs to /v1/logs"),
        (good, {"path": "/v1/logs/v1/logs"}, 404, "OTEL_EXPORTER_OTLP_ENDPOINT"),
        (good, {"path": "/otlp/v1/traces"}, 404, "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"),
        # This cluster routes its logs by service.
        (b"{}" if kind == JSON else b"", {"path": "/v1/traces"}, 404, "otlp.traces.topic"),
    ):
        found, message = failure(cluster.bootstrap_servers, kind, body, **more)
        assert (found, sentence in message) == (status, True), message


def test_a_body_above_the_limit_or_of_another_type_is_rejected(cluster: Cluster) -> None:
    assert failure(cluster.bootstrap_servers, PROTOBUF, bytes(EXPORT_BYTES_MAX + 1))[0] == 413
    assert failure(cluster.bootstrap_servers, "text/plain", b"a line")[0] == 415


def test_a_page_of_a_listed_origin_may_export(cluster: Cluster) -> None:
    asked = {"origin": ORIGIN, "access_control_request_headers": "content-type"}
    preflight, _ = post(cluster.bootstrap_servers, "", b"", method="OPTIONS", **asked)
    assert preflight.headers["access-control-allow-headers"] == "content-type"
    response, _ = post(cluster.bootstrap_servers, JSON, b"{}", origin=ORIGIN)
    assert (response.status, response.headers["access-control-allow-origin"]) == (200, ORIGIN)


def test_a_temporary_error_has_retry_after() -> None:
    with Cluster(config={"default.replication.factor": 3}) as small:
        response, data = post(small.bootstrap_servers, JSON, export(JSON, "shop", "1"))
    assert (response.status, response.headers["retry-after"]) == (503, "2")
    assert json.loads(data)["code"] == grpc.StatusCode.UNAVAILABLE.value[0]


def test_a_node_without_the_broker_role_names_the_variable_for_each_signal() -> None:
    with Cluster(brokers=2) as split:
        address = f"127.0.0.1:{split._nodes[1].port}"
        status, message = failure(address, JSON, export(JSON, "shop", "1"))
        assert (status, "does not have the broker role" in message) == (404, True)
        with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
            for signal in SIGNALS:
                with pytest.raises(grpc.RpcError) as failed:
                    channel.unary_unary(signal.grpc_path)(b"")
                assert failed.value.code() is grpc.StatusCode.UNIMPLEMENTED
                variable = f"OTEL_EXPORTER_OTLP_{signal.name.upper()}_ENDPOINT"
                assert variable in failed.value.details()


@pytest.mark.parametrize("kind", [PROTOBUF, JSON, "grpc"])
def test_lost_lines_are_counted_once_in_the_metrics(
    cluster: Cluster, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    address, topic, large = cluster.bootstrap_servers, f"lost-{kind[-4:]}", "x" * 2_000
    create(cluster, topic, {"max.message.bytes": "1024"})
    monkeypatch.setattr(writer, "PIECE_BYTES_MIN", 1024)  # A long line is then rejected.
    value_of = cluster._nodes[1]._node._metrics.get_sample_value
    names = [f"millstream_otlp_rejected_{unit}_total" for unit in ("exports", "records")]

    def counted(body: bytes, signal: Signal = LOGS) -> list[float]:
        before = {name: value_of(name) for name in names}
        if kind == "grpc":
            with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
                channel.unary_unary(signal.grpc_path).future(body).code()
        else:
            post(address, kind, body, signal.http_path)
        return [value_of(name) - before[name] for name in names]

    assert counted(export(kind, topic, "kept")) == [0, 0]
    assert counted(export(kind, topic, large, "kept", large)) == [0, 2]
    assert counted(export(kind, topic, large, large)) == [1, 0]
    assert counted(bytes(EXPORT_BYTES_MAX + 1)) == [1, 0]
    assert counted(b"{}" if kind == JSON else b"", TRACES) == [0, 0]
    if kind == JSON:
        assert counted(export(kind, topic, large, "kept", "bad").replace(b'"bad"', b"7")) == [0, 2]
