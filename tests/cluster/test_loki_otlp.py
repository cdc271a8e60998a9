"""OTLP logs on Loki's path are stored as Loki's documentation describes."""

import json
import time

import pytest
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http import Compression
from opentelemetry.exporter.otlp.proto.http.log_exporter import OTLPLogExporter
from opentelemetry.logs import SeverityNumber
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.resources import Resource

from millstream import search
from millstream.testing import Cluster
from tests.cluster.loki_pushes import PROTOBUF, as_otlp, push
from tests.cluster.loki_queries import CATEGORIZED, get

PATH = "/otlp/v1/logs"
NOW = time.time_ns()
TRACE_ID = "ab" * 16


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        yield cluster.bootstrap_servers


def export(address, service, *records, path=PATH, **options):
    body = as_otlp({"service.name": service, **options.pop("resource", {})}, *records, **options)
    status, text = push(address, body, path=path)
    return status, json.loads(text)


def query(address, logql, headers=None):
    return get(address, "query_range", headers, query=logql, start=NOW, direction="forward")


def found(address, text):
    hits = search("@logs", text, bootstrap_servers=address)
    return [hit.value.decode() for hit in sorted(hits, key=lambda hit: hit.offset)]


def test_the_python_exporter_writes_to_its_tenant_and_both_languages_find_its_lines(address):
    tenant = {"X-Scope-OrgID": "python"}
    exporter = OTLPLogExporter(
        f"http://{address}{PATH}", headers=tenant, compression=Compression.Gzip
    )
    provider = LoggerProvider(Resource({"service.name": "shop", "k8s.namespace.name": "prod"}))
    provider.add_log_record_processor(BatchLogRecordProcessor(exporter))
    logger = provider.get_logger("cart")
    span = trace.NonRecordingSpan(trace.SpanContext(int(TRACE_ID, 16), 7, is_remote=False))
    logger.emit(body="paid", severity_number=SeverityNumber.INFO, attributes={"cart.items": 5})
    with trace.use_span(span):
        logger.emit(body="declined", severity_number=SeverityNumber.ERROR)
    provider.shutdown()

    for logql, line in {
        "| cart_items > 4": "paid",
        '| detected_level="error"': "declined",
        f'| trace_id="{TRACE_ID}" | scope_name="cart"': "declined",
    }.items():
        assert query(address, f'{{k8s_namespace_name="prod"}} {logql}', tenant).lines == [line]
    shop = "@topic=logs.python service=shop"
    assert found(address, f"{shop} cart_items>4") == ["paid"]
    assert found(address, f"{shop} level>=error") == ["declined"]
    assert found(address, f"{shop} trace_id={TRACE_ID}") == ["declined"]


def test_every_field_becomes_a_label_or_metadata(address):
    record = {
        "timeUnixNano": str(NOW + 1),
        "observedTimeUnixNano": str(NOW + 2),
        "severityText": "Warning",
        "severityNumber": 13,
        "traceId": TRACE_ID,
        "spanId": "cd" * 8,
        "flags": 1,
        "eventName": "sale",
        "droppedAttributesCount": 2,
        "body": "no stock",
        "attributes": {"a.b": {"c": 1.0, "d": [True, 0.5]}, "1st": "x", "zone": "own", "no": ""},
    }
    resource = {"k8s.pod.name": "p", "host.name": "vm1", "zone": "shared"}
    scope = {"name": "cart", "version": "2", "attributes": {"scope.kind": "test"}}
    assert export(address, "fields", record, resource=resource, scope=scope) == (200, {})
    [(labels, [entry])] = query(address, '{service_name="fields"}', CATEGORIZED).result("streams")
    assert labels == {"service_name": "fields", "k8s_pod_name": "p", "topic": "logs"}
    assert entry[:2] == [str(NOW + 1), "no stock"]
    assert entry[2]["structuredMetadata"] == {
        "host_name": "vm1",
        "zone": "own",
        "scope_name": "cart",
        "scope_version": "2",
        "scope_kind": "test",
        "observed_timestamp": str(NOW + 2),
        "severity_text": "Warning",
        "severity_number": "13",
        "detected_level": "warn",
        "trace_id": TRACE_ID,
        "span_id": "cd" * 8,
        "flags": "1",
        "event_name": "sale",
        "dropped_attributes_count": "2",
        "a_b_c": "1",
        "a_b_d": "[true,0.5]",
        "_1st": "x",
    }


def test_bodies_become_text_and_lines_without_a_time_keep_their_order(address):
    bodies = {
        "é": "é",
        "": None,
        "true": True,
        "15": 15.0,
        '{"a":[1],"b":"c"}': {"b": "c", "a": [1]},
    }
    assert export(address, "bodies", *({"body": one} for one in bodies.values())) == (200, {})
    assert query(address, '{service_name="bodies"}').lines == list(bodies)


def test_an_attribute_that_states_a_level_replaces_the_severity(address):
    records = [
        {"body": text, "severityNumber": 17, "attributes": {"level": text}}
        for text in ("debug", "boss")
    ]
    export(address, "levels", *records)
    assert found(address, "service=levels level>=error") == ["boss"]
    assert query(address, '{service_name="levels", detected_level="debug"}').lines == ["debug"]
    assert query(address, '{service_name="levels"} | level="boss"').lines == ["boss"]


def test_an_invalid_record_is_reported_as_a_partial_success(address):
    status, response = export(address, "partial", {"body": "kept"}, {"traceId": "not hex"})
    assert (status, response["partialSuccess"]["rejectedLogRecords"]) == (200, "1")
    assert found(address, "service=partial") == ["kept"]
    assert export(address, "partial", {"traceId": "not hex"})[0] == 400


@pytest.mark.parametrize(
    ("record", "warning"), [({"timeUnixNano": "7"}, "nanoseconds"), ({"bdy": 1}, "bdy")]
)
def test_a_doubtful_record_is_stored_with_a_warning(address, record, warning):
    status, response = export(address, warning, record | {"body": "kept"})
    assert (status, list(response["partialSuccess"])) == (200, ["errorMessage"])
    assert warning in response["partialSuccess"]["errorMessage"]
    assert query(address, f'{{service_name="{warning}"}}').lines == ["kept"]


@pytest.mark.parametrize(
    ("body", "headers", "reason"),
    [
        (b"[", {}, "ExportLogsServiceRequest"),
        (b"\x0a\x05", PROTOBUF, "ExportLogsServiceRequest"),
        (b"{}", {"Content-Type": "text/plain"}, "content-type"),
        (b"{}", {"Content-Encoding": "gzip"}, "gzip"),
        (b"{}", {"X-Scope-OrgID": "a|b"}, "one tenant"),
    ],
)
def test_an_invalid_export_is_rejected_with_its_reason(address, body, headers, reason):
    status, text = push(address, body, headers, PATH)
    assert (status, reason in text) == (400, True)


@pytest.mark.parametrize("path", [PATH, "/v1/logs"])
@pytest.mark.parametrize(
    ("second_time", "count"),
    [({"timeUnixNano": str(NOW)}, 2), ({"observedTimeUnixNano": str(NOW)}, 2), ({}, 4)],
)
def test_a_retry_is_recognized_if_every_record_has_a_time(address, path, second_time, count):
    service = f"retry{len(path)}{''.join(second_time)}"
    records = {"body": "a", "timeUnixNano": str(NOW)}, {"body": "b", **second_time}
    for _ in range(2):
        assert export(address, service, *records, path=path) == (200, {})
    assert len(found(address, f"service={service}")) == count


@pytest.mark.parametrize("path", [PATH, "/v1/logs"])
@pytest.mark.parametrize("copies", [1, 20])
@pytest.mark.parametrize(("later_ns", "stored"), [(0, 2), (1, 1), (10**6, 1)])
def test_equal_exports_with_one_whole_millisecond_are_all_stored(
    address, path, copies, later_ns, stored
):
    service = f"loop{len(path)}x{copies}x{later_ns}"
    whole_ns = NOW - NOW % 10**6
    records = [{"body": "a", "timeUnixNano": str(whole_ns + ns)} for ns in (0, later_ns)] * copies
    for _ in range(2):
        assert export(address, service, *records, path=path) == (200, {})
    query = f"service={service}"
    assert len(found(address, query)) == stored * len(records)
