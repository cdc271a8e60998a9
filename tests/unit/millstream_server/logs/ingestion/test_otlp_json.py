"""OTLP/JSON becomes the same lines as Protobuf, and a bad record costs only itself."""

import json
from random import Random
from typing import Any

import pytest
from google.protobuf import json_format
from hypothesis import given, settings
from hypothesis import strategies as st
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.common.v1.common_pb2 import AnyValue
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from prometheus_client import CollectorRegistry

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.json_cursor import PARSED_BYTES_MAX, RUN_BYTES_MAX, JsonCursor
from millstream_server.logs.ingestion.otlp import json_export
from millstream_server.logs.ingestion.otlp.conversion import ScopeRecords, convert_logs
from millstream_server.logs.ingestion.otlp.core_fields import ResourceFields, ScopeFields
from millstream_server.logs.ingestion.otlp.export import StoredExports
from millstream_server.logs.ingestion.otlp.json_export import JsonExport
from millstream_server.logs.ingestion.otlp.json_messages import JsonMessages
from millstream_server.logs.ingestion.otlp.json_records import usual_record
from millstream_server.logs.ingestion.otlp.layout import ExportLayout
from millstream_server.logs.ingestion.otlp.line_columns import lines_of
from millstream_server.logs.ingestion.otlp.lines import LineScope, line_of
from millstream_server.logs.ingestion.otlp.log_records import columns_of, plain_record
from millstream_server.logs.ingestion.otlp.rejections import RejectionReports
from millstream_server.logs.ingestion.otlp.repair import TOO_DEEP
from millstream_server.logs.ingestion.otlp.signals import LOGS
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.refused_peers import RefusedPeers

pytestmark = pytest.mark.slow

GOOD = b'{"body": {"stringValue": "good"}}'
SCOPE = LineScope(ResourceFields(), ScopeFields(b"", b""), 10**6)
TEXT = st.text('a"\\[]{},é😀\n', max_size=8)


def attributes_of(values: Any) -> Any:
    return st.lists(st.fixed_dictionaries({"key": TEXT, "value": values}), max_size=2)


VALUES = st.recursive(
    st.one_of(
        st.fixed_dictionaries({name: strategy})
        for name, strategy in {
            "string_value": TEXT,
            "bool_value": st.booleans(),
            "int_value": st.integers(-(2**63), 2**63 - 1),
            "double_value": st.floats(allow_nan=False),
            "bytes_value": st.binary(max_size=5),
        }.items()
    ),
    lambda inner: (
        st.lists(inner, max_size=2).map(lambda values: {"array_value": {"values": values}})
        | attributes_of(inner).map(lambda values: {"kvlist_value": {"values": values}})
    ),
    max_leaves=4,
)
RECORDS = st.fixed_dictionaries(
    {"body": VALUES, "attributes": attributes_of(VALUES)},
    optional={
        "time_unix_nano": st.integers(0, 2**64 - 1),
        "severity_number": st.integers(0, 24),
        "flags": st.integers(0, 2**32 - 1),
        "dropped_attributes_count": st.integers(0, 2**32 - 1),
    },
)


def body(*records: bytes, scope: bytes = b"{}") -> bytes:
    scope_logs = b'{"logRecords": [%s], "scope": %s}' % (b", ".join(records), scope)
    return b'{"resourceLogs": [{"scopeLogs": [%s]}]}' % scope_logs


def contents_of(request: bytes, are_json: bool) -> list[Any]:
    """Return the encoded resource, the encoded scope and the converted records of each scope."""
    layout, contents = ExportLayout(request), []
    list(layout.scan())
    for run in layout.runs():
        converted = convert_logs([ScopeRecords(SCOPE, bytes(run.encoded), run.count)], are_json)
        contents.append((bytes(run.resource), bytes(run.scope), converted))
    return contents


def line_in(record: bytes) -> Any:
    [(_, _, converted)] = contents_of(JsonExport(LOGS, body(record)).take_request(), True)
    [([line], _)] = converted.scopes
    return json.loads(line)


@pytest.fixture
async def store(broker: Any) -> Any:
    """A function that exports a body, and returns the number of lines and the partial success."""
    await broker.lead("logs")
    registry = CollectorRegistry()
    rejections = RejectionReports(registry, RefusedPeers(registry))
    exports = StoredExports(LOGS, broker.app.line_store, rejections, lambda _: "logs", "")

    async def run(text: bytes) -> tuple[int, Any]:
        export = JsonExport(LOGS, text)
        response = await exports.export(export.take_request(), Caller("test", "test"))
        partial = export.response(response.SerializeToString()).partial_success
        return broker.replica("logs").log.end_offset, partial

    return run


@settings(max_examples=20, deadline=None)
@given(st.lists(RECORDS, max_size=2), attributes_of(VALUES), st.booleans(), st.booleans())
def test_json_of_the_protobuf_library_is_converted_back(
    records: list[Any], attributes: list[Any], snake_case: bool, terse: bool
) -> None:
    scope = {"scope": {"name": "cart", "attributes": attributes}, "log_records": records}
    resource = {"resource": {"attributes": attributes}, "scope_logs": [scope, scope]}
    request = ExportLogsServiceRequest(resource_logs=[resource, resource])
    text = json_format.MessageToJson(
        request,
        preserving_proto_field_name=snake_case,
        use_integers_for_enums=terse,
        ensure_ascii=not terse,
        indent=None if terse else 2,
    )
    export = JsonExport(LOGS, text.encode())
    assert contents_of(export.take_request(), True) == contents_of(
        request.SerializeToString(), False
    )
    assert not export.response(b"").ListFields()


def usual_and_odd_records() -> list[bytes]:
    scalars = ["", "a", "7", "-1", " 1_0", "AB cd", "NaN", str(2**63), str(2**64), None, True, 0, 9]
    scalars += [-1, 2**31, 2**63, 2**64, 10**400, -0.0, 1.0, 1e-05, 1e16, float("inf"), [], {}]
    kinds = [field.json_name for field in AnyValue.DESCRIPTOR.fields]
    values = [*scalars, *({kind: value} for kind in kinds for value in scalars)]
    values.append({"stringValue": "a", "intValue": 1})
    names = [field.json_name for field in LogRecord.DESCRIPTOR.fields]
    records = [{name: value} for name in names for value in values]
    for value in values:
        pairs = [{"key": "a", "value": value}]
        records.append({"attributes": pairs, "body": {"kvlistValue": {"values": pairs}}})
        records.append({"body": {"arrayValue": {"values": [value]}}})
    return [json.dumps(record).replace("Infinity", "1e999").encode() for record in records]


def test_writing_in_bulk_agrees_with_writing_each_record() -> None:
    records = {text: usual_record(text) for text in usual_and_odd_records()}
    usual = [text for text, record in records.items() if record]
    for seed in range(20):
        texts = Random(seed).choices(usual, k=50)
        lines = lines_of(columns_of([records[text] for text in texts]), [SCOPE], [len(texts)])
        assert lines == [line_of(records[text], SCOPE) for text in texts], seed


def test_direct_decoding_agrees_with_the_full_json_mapping() -> None:
    texts = usual_and_odd_records()
    usual = {text: record for text in texts if (record := usual_record(text))}
    assert len(usual) > 100
    for text, record in usual.items():
        messages = JsonMessages()
        full = plain_record(LogRecord.FromString(messages.encode(LogRecord.DESCRIPTOR, text)))
        assert (line_of(record, SCOPE), messages.warning) == (line_of(full, SCOPE), "")
        assert record[0].time_unix_nano == full[0].time_unix_nano


def test_ids_are_hexadecimal_and_numbers_may_be_unquoted() -> None:
    record = {
        "traceId": "AB" * 16,
        "spanId": "cd" * 8,
        "timeUnixNano": 1_700_000_000_123_456_789,
        "body": {"intValue": 1e21},
        "attributes": None,
        "futureField": [{"a": "]"}],
    }
    assert line_in(json.dumps(record).encode()) == {
        "time": "2023-11-14T22:13:20.123456789Z",
        "message": 1e21,
        "trace_id": "ab" * 16,
        "span_id": "cd" * 8,
    }


@pytest.mark.parametrize(
    ("text", "converted"),
    [
        (b"caf\xe9", rb"caf\xe9"),
        (rb"half \ud83d", rb"half \ud83d"),
        (b"raw\ttab", b"raw\ttab"),
        (rb"\"}" * 1_000, b'"}' * 1_000),
    ],
    ids=["latin-1", "surrogate", "control", "escapes"],
)
def test_unusual_strings_are_kept(text: bytes, converted: bytes) -> None:
    assert line_in(GOOD.replace(b"good", text)) == {"message": converted.decode()}


@pytest.mark.parametrize(
    ("record", "problem"),
    [
        (b'{"traceId": "q83v"}', "traceId must be hexadecimal"),
        (b'{"body": "text"}', "each AnyValue must be an object"),
        (b'{"body": {"stringValue": 5}}', "stringValue must be a string"),
        (b'{"body": {"bytesValue": "*"}}', "bytesValue must be Base64"),
        (b'{"timeUnixNano": -1}', "timeUnixNano must be an unsigned 64-bit integer"),
        (b'{"severityNumber": "LOUD"}', "severityNumber must be a SeverityNumber"),
        (b'{"attributes": {"a": 1}}', "attributes must be an array"),
        (b'{"flags": tru}', "Expecting value"),
        (b"5", "each LogRecord must be an object"),
        pytest.param(b"[" * 20_000 + b"]" * 20_000, "must be an object", id="deep"),
        pytest.param(GOOD.replace(b"good", b"x" * PARSED_BYTES_MAX), "the limit is", id="large"),
    ],
)
async def test_an_invalid_record_is_rejected_alone(store: Any, record: bytes, problem: str) -> None:
    count, partial = await store(body(GOOD, record, GOOD))
    assert (count, partial.rejected_log_records) == (2, 1)
    assert problem in partial.error_message


@pytest.mark.parametrize(
    ("text", "name", "kind", "stored"),
    [
        (body(GOOD).replace(b"logRecords", b"logs"), "logs", "ScopeLogs", 0),
        (body(b'{"message": "a"}', b'{"later": 1}'), "message", "LogRecord", 2),
        (body(GOOD, b'{"body": {"string": "a"}}'), "string", "AnyValue", 2),
        (body(GOOD, scope=b'{"title": "a"}'), "title", "InstrumentationScope", 1),
        (b'{"resourceLogs": [], "a": 1}', "a", "ExportLogsServiceRequest", 0),
    ],
)
async def test_a_warning_names_the_first_unknown_field(
    store: Any, text: bytes, name: str, kind: str, stored: int
) -> None:
    count, partial = await store(text)
    assert (count, partial.rejected_log_records) == (stored, 0)
    assert f"'{name}' was ignored: the fields of {kind} are" in partial.error_message


async def test_a_warning_does_not_repeat_an_unusual_name(store: Any) -> None:
    count, partial = await store(body(rb'{"ann\ud83d": 1}'))
    assert count == 1
    assert "<a name of 4 characters> was ignored" in partial.error_message


def test_the_schema_urls_of_real_exporters_cause_no_warning() -> None:
    url = {"schemaUrl": "https://schemas.example/1"}
    logs = {"resource": url, "scopeLogs": [{"logRecords": [{}], **url}], **url}
    assert (
        not JsonExport(LOGS, json.dumps({"resourceLogs": [logs]}).encode())
        .response(b"")
        .ListFields()
    )


async def test_a_warning_follows_the_reason_for_a_rejected_record(store: Any) -> None:
    _, partial = await store(body(b'{"message": "a"}', b'{"traceId": "q"}'))
    assert "hexadecimal; the unknown field" in partial.error_message


def test_an_export_fails_if_an_invalid_scope_leaves_no_record() -> None:
    with pytest.raises(ServiceError, match="InstrumentationScope in JSON: name must be a string"):
        JsonExport(LOGS, body(GOOD, GOOD, scope=b'{"name": 1}'))


@pytest.mark.parametrize("text", [b"{}", b' {"resourceLogs": null} ', b'{"resourceLogs":[]}'])
def test_an_export_may_be_empty(text: bytes) -> None:
    export = JsonExport(LOGS, text)
    assert (export.take_request(), export.response(b"").ListFields()) == (b"", [])


def test_a_document_that_is_truncated_or_no_export_is_rejected() -> None:
    whole = body(GOOD.replace(b"good", rb"a\"b"))
    others = [whole + whole, b"[]", b'{"message": "a line"}', b'{"resourceLogs": {}}', b"{1: 2}"]
    for text in [*(whole[:size] for size in range(len(whole))), *others]:
        with pytest.raises(ServiceError) as caught:
            JsonExport(LOGS, text)
        assert caught.value.reason is Reason.INVALID_REQUEST


def test_the_conversion_stops_at_too_many_records(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(json_export, "EXPORT_RECORDS_MAX", 10)
    with pytest.raises(ServiceError, match="send smaller batches"):
        JsonExport(LOGS, body(*[b"{}"] * 10))


@pytest.mark.parametrize("value", [["a"] * 1_000, {"a": "b" * 300_000}, "\\" * 1_001, [[], {}]])
def test_the_cursor_finds_the_end_of_a_value_that_needs_several_matches(value: object) -> None:
    text = json.dumps(value).encode()
    assert JsonCursor(text + b", 1]").value() == text


def test_the_conversion_stops_when_its_sender_has_disconnected() -> None:
    two_runs = [GOOD] * (RUN_BYTES_MAX // len(GOOD) + 1)
    with pytest.raises(ServiceError, match="disconnected"):
        JsonExport(LOGS, body(*two_runs), iter([False, False, False, True]).__next__)


@pytest.mark.parametrize("depth", [50, 70, 100, 400, 5_000])
@pytest.mark.parametrize(
    ("opening", "closing"),
    [
        (rb'{"kvlistValue":{"values":[{"key":"\"{","value":', b"}]}}"),
        (b'{"arrayValue":{"values":[', b',{"intValue":2}]}}'),
    ],
    ids=["maps", "lists"],
)
def test_a_deeply_nested_value_is_replaced_and_the_rest_of_its_record_is_kept(
    opening: bytes, closing: bytes, depth: int
) -> None:
    value = opening * depth + b'{"intValue":1}' + closing * depth
    line = line_in(b'{"body": %s, "severityText": "ERROR"}' % value)
    assert line["level"] == "ERROR"
    assert TOO_DEEP in json.dumps(line["message"])
