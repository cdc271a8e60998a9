"""A bad value in an OTLP export costs at most its own record, and temporary errors are retried."""

import json
import os
import signal
import time

import grpc
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, InstrumentationScope, KeyValue
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord, ScopeLogs
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from millstream.shared.varints import encode_varint
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.otlp.conversion import ScopeRecords, convert_logs
from millstream_server.logs.ingestion.otlp.core_fields import ResourceFields, ScopeFields
from millstream_server.logs.ingestion.otlp.lines import LineScope
from millstream_server.logs.ingestion.otlp.repair import TOO_DEEP, decode
from tests.cluster.process_status import own_workers
from tests.fakes.broker_node import with_config
from tests.waiting import until

pytestmark = pytest.mark.slow

TOPIC = "otlp-logs"
EXPORT = "/opentelemetry.proto.collector.logs.v1.LogsService/Export"


def field(number, *parts):
    value = b"".join(parts)
    return encode_varint(number << 3 | 2) + encode_varint(len(value)) + value


def text(value):
    return AnyValue(string_value=value)


def line(message, **fields):
    return LogRecord(body=text(message), **fields).SerializeToString()


def logs(*records, resource=b"", scope=b""):
    """An encoded request with one resource. Requests are merged by concatenation."""
    scope_logs = field(2, field(1, scope), *(field(2, one) for one in records))
    return field(1, field(1, resource), scope_logs)


def service(name):
    return Resource(attributes=[KeyValue(key="service.name", value=text(name))]).SerializeToString()


def nested(levels):
    """An encoded value of lists inside lists."""
    value = text("core").SerializeToString()
    for _ in range(levels):
        value = field(5, field(1, value))
    return value


async def export(broker, request):
    answer = await broker.channel.unary_unary(EXPORT)(request, timeout=60)
    return otlp.ExportLogsServiceResponse.FromString(answer).partial_success


async def failure(broker, request):
    with pytest.raises(grpc.aio.AioRpcError) as failed:
        await export(broker, request)
    return failed.value.code().name, failed.value.details()


async def stored(broker, count):
    request = pb.SubscribeRequest(topic=TOPIC, start=pb.Position(earliest=True))
    call = broker.stub.Subscribe(request, timeout=60)
    records = []
    while len(records) < count:
        records += (await call.read()).records
    call.cancel()
    assert len(records) == count
    return records


async def messages(broker, count):
    return [json.loads(one.value)["message"] for one in await stored(broker, count)]


async def test_invalid_utf8_is_escaped_in_every_string(broker):
    await broker.lead(TOPIC)
    pair = KeyValue(key="key#", value=AnyValue(array_value={"values": [text("item#")]}))
    scope = InstrumentationScope(name="name#", version="version#", attributes=[pair])
    request = logs(
        line("größe#", severity_text="level#", event_name="event#", attributes=[pair]),
        line("fine"),
        resource=service("shop#"),
        scope=scope.SerializeToString(),
    )
    schema_url = field(1, field(3, b"\xe9"), field(2, field(3, b"\xe9")))
    answer = await export(broker, request.replace(b"#", b"\xe9") + schema_url)
    assert not answer.ListFields()
    first, second = await stored(broker, 2)
    assert first.key == rb"shop\xe9"
    assert json.loads(first.value) == {
        "level": r"LEVEL\XE9",
        "severity_text": r"level\xe9",
        "service": r"shop\xe9",
        "logger": r"name\xe9",
        "message": r"größe\xe9",
        "attributes": {r"key\xe9": [r"item\xe9"]},
        "event_name": r"event\xe9",
        "scope_version": r"version\xe9",
        "scope_attributes": {r"key\xe9": [r"item\xe9"]},
    }
    assert json.loads(second.value)["message"] == "fine"


def pairs(values):
    kinds = {str: "string_value", int: "int_value"}
    return [KeyValue(key=key, value={kinds[type(one)]: one}) for key, one in values.items()]


async def test_core_fields_come_from_the_resource_or_else_from_the_record(broker):
    await broker.lead(TOPIC)
    resource = Resource(attributes=pairs({"service.name": "shop", "process.pid": "41"}))
    attributes = {"service.name": "other", "host.name": "web-1"}
    record = line("paid", severity_text="warn", attributes=pairs(attributes))
    await export(broker, logs(record, resource=resource.SerializeToString()))
    (found,) = await stored(broker, 1)
    assert [one.name for one in found.headers] == ["service.name", "process.pid"]
    assert json.loads(found.value) == {
        "level": "WARN",
        "message": "paid",
        "service": "shop",
        "host": "web-1",
        "pid": 41,
        "attributes": attributes,
        "severity_text": "warn",
    }


async def test_the_exception_has_the_stack_trace_and_the_message_once(broker):
    await broker.lead(TOPIC)
    python = 'Traceback (most recent call last):\n  File "a.py"\nKeyError: 7'
    cases = {
        python: {"type": "KeyError", "message": "7", "stacktrace": python + "\n"},
        "main.go:5\n*Error: no": {"type": "*Error", "message": "no", "stacktrace": "main.go:5"},
        "KeyError: 7": {"type": "KeyError", "message": 7},
        "KeyError": {"type": "KeyError"},
    }
    given = [{f"exception.{name}": one for name, one in case.items()} for case in cases.values()]
    await export(broker, logs(*(line("failed", attributes=pairs(one)) for one in given)))
    lines = [json.loads(one.value) for one in await stored(broker, len(cases))]
    assert [one["exception"] for one in lines] == list(cases)
    assert [one["attributes"] for one in lines] == given


async def test_core_fields_never_make_a_record_too_large(broker):
    await broker.lead(TOPIC, max_message_bytes="2000")
    attributes = {"exception.stacktrace": "x" * 1_500}
    assert not (await export(broker, logs(line("1", attributes=pairs(attributes))))).ListFields()
    (found,) = await stored(broker, 1)
    assert json.loads(found.value) == {"message": "1", "attributes": attributes}


async def test_values_that_are_nested_too_deeply_are_replaced_with_a_warning(broker):
    await broker.lead(TOPIC)
    deep_attribute = field(1, field(1, b"deep"), field(2, nested(2_000)))
    records = field(5, nested(2_000)), field(5, nested(40)), line("last")
    answer = await export(broker, logs(*records, resource=deep_attribute))
    assert (answer.rejected_log_records, TOO_DEEP in answer.error_message) == (0, True)
    deep, shallow, last = await messages(broker, 3)
    assert json.dumps(deep).strip('[]"') == TOO_DEEP.strip("[]")
    assert (json.dumps(shallow), last) == ("[" * 40 + '"core"' + "]" * 40, "last")


async def test_a_record_or_resource_that_cannot_be_decoded_is_rejected_alone(broker):
    await broker.lead(TOPIC)
    truncated = line("truncated")[:-2]
    request = logs(line("1"), truncated, line("2")) + logs(line("3"), resource=b"\xff")
    answer = await export(broker, request + logs(line("4"), scope=b"\xff") + logs(line("5")))
    assert answer.rejected_log_records == 3
    assert answer.error_message == "a LogRecord cannot be decoded: a field is truncated"
    assert await messages(broker, 3) == ["1", "2", "5"]


async def test_a_truncated_export_stores_nothing(broker):
    await broker.lead(TOPIC)
    many = logs(*[line("early")] * 2_500)
    assert (await failure(broker, many + logs(line("late"))[:-1]))[0] == "INVALID_ARGUMENT"
    await export(broker, logs(line("next")))
    assert await messages(broker, 1) == ["next"]


async def test_a_record_above_the_request_limit_is_rejected_alone(start_broker):
    broker = await start_broker(config=with_config(request_bytes_max=100_000))
    await broker.lead(TOPIC)
    answer = await export(broker, logs(line("1"), line("x" * 200_000), line("y" * 40_000)))
    assert answer.rejected_log_records == 1
    assert await messages(broker, 2) == ["1", "y" * 40_000]


async def test_a_record_outside_the_timestamp_bounds_is_rejected_alone(broker):
    await broker.lead(TOPIC, message_timestamp_before_max_ms="3600000")
    answer = await export(broker, logs(line("1"), line("old", time_unix_nano=10**18), line("2")))
    assert answer.rejected_log_records == 1
    assert "message.timestamp.before.max.ms" in answer.error_message
    assert await messages(broker, 2) == ["1", "2"]


async def test_a_portion_that_is_rejected_is_split_and_keeps_its_order(start_broker):
    broker = await start_broker(config=with_config(publish_records_max=3))
    await broker.lead(TOPIC)
    lines = [str(number) for number in range(20)]
    assert not (await export(broker, logs(*map(line, lines)))).ListFields()
    assert await messages(broker, 20) == lines


async def test_a_resource_may_follow_its_records_and_come_in_parts(broker):
    await broker.lead(TOPIC)
    host = Resource(attributes=[KeyValue(key="host", value=text("a"))]).SerializeToString()
    records = field(2, field(2, line("1")))
    await export(broker, field(1, field(1, host), records, field(1, service("shop"))))
    (record,) = await stored(broker, 1)
    assert [header.name for header in record.headers] == ["host", "service.name"]


@pytest.mark.parametrize(
    ("step", "reason"),
    [
        ("execute", "INVALID_REPLICATION_FACTOR"),
        ("execute", "INVALID_PARTITION_COUNT"),
        ("execute", "THROTTLED"),
        ("read_barrier", "QUORUM_UNAVAILABLE"),
    ],
)
async def test_a_topic_that_cannot_be_found_or_created_yet_is_unavailable(
    start_broker, step, reason
):
    async def fail(*_, **__):
        raise ServiceError(Reason(reason), "not now")

    broker = await start_broker(config=with_config(auto_create_topics=step == "execute"))
    setattr(broker.view, step, fail)
    assert await failure(broker, logs(line("1"))) == (
        "UNAVAILABLE",
        f"{reason}: not now; retry the request",
    )


async def test_the_retry_of_an_export_is_counted_and_not_stored(broker):
    await broker.lead(TOPIC)
    first, second = (logs(line(one, time_unix_nano=time.time_ns())) for one in "ab")
    for request in (first, first, second):
        assert not (await export(broker, request)).ListFields()
    assert await messages(broker, 2) == ["a", "b"]
    assert broker.registry.get_sample_value("millstream_otlp_duplicate_exports_total") == 1


async def test_ids_of_only_zeros_are_omitted(broker):
    await broker.lead(TOPIC)
    outside = line("1", trace_id=bytes(16), span_id=bytes(8))
    await export(broker, logs(outside, line("2", span_id=bytes(7) + b"\x01")))
    lines = [json.loads(record.value) for record in await stored(broker, 2)]
    assert lines == [{"message": "1"}, {"message": "2", "span_id": "0000000000000001"}]


@pytest.mark.parametrize("per_second", [1, 10**3, 10**6])
async def test_a_time_in_the_wrong_unit_is_reported_and_does_not_date_the_record(
    broker, per_second
):
    await broker.lead(TOPIC)
    wrong, observed_ms = 1_700_000_000 * per_second, 1_700_000_005_000
    request = logs(
        line("1", time_unix_nano=wrong, observed_time_unix_nano=observed_ms * 10**6),
        line("2", time_unix_nano=wrong),
        line("3", observed_time_unix_nano=wrong),
    )
    response = await export(broker, request)
    assert not response.rejected_log_records
    assert "must be in nanoseconds" in response.error_message
    observed, *received = [record.timestamp_ms for record in await stored(broker, 3)]
    assert observed == observed_ms < min(received)


async def test_a_worker_writes_the_same_line_as_the_event_loop(broker):
    await broker.lead(TOPIC)
    rate = KeyValue(key="rate", value=AnyValue(double_value=1e-5))
    scope = InstrumentationScope(attributes=[rate]).SerializeToString()
    for count in (1, 2_000):
        await export(broker, logs(*[line("sampled")] * count, scope=scope))
    [value] = {record.value for record in await stored(broker, 2_001)}
    assert b'"rate": 1e-05' in value


def conversion_workers():
    return own_workers("ingestion.otlp.worker")


async def test_only_large_exports_need_a_worker_and_a_dead_one_is_replaced(broker):
    await broker.lead(TOPIC)
    others = set(conversion_workers())
    await export(broker, logs(*[line("small")] * 500))
    assert set(conversion_workers()) <= others
    large = logs(*[line("large")] * 2_000)
    await export(broker, large)
    [worker] = set(conversion_workers()) - others
    assert os.getpriority(os.PRIO_PROCESS, worker) == os.nice(0)
    os.kill(worker, signal.SIGKILL)
    await until(lambda: worker not in conversion_workers())
    await export(broker, large)
    assert await messages(broker, 4_500) == ["small"] * 500 + ["large"] * 4_000
    await broker.stop()
    assert set(conversion_workers()) <= others


@pytest.mark.parametrize("receiver_id", [1, 2], ids=["leader", "forwarded"])
async def test_an_export_of_many_pieces_keeps_its_order_and_its_resources(
    start_broker, receiver_id
):
    brokers = {node_id: await start_broker(node_id=node_id) for node_id in (1, 2)}
    await brokers[1].lead(TOPIC, message_timestamp_before_max_ms="3600000")
    request, expected = b"", []
    for name, count in (("shop", 6_000), ("cart", 3), ("mail", 2_000)):
        records = [line(str(number)) for number in range(count)]
        records[2:2] = line("old", time_unix_nano=10**18), line("truncated")[:-2]
        request += logs(*records, resource=service(name))
        expected += [
            (name.encode(), name.encode(), {"message": str(number), "service": name})
            for number in range(count)
        ]
    assert (await export(brokers[receiver_id], request)).rejected_log_records == 6
    found = await stored(brokers[1], len(expected))
    assert [
        (record.key, record.headers[0].value, json.loads(record.value)) for record in found
    ] == expected


@given(st.binary(max_size=40))
def test_any_body_is_decoded(body):
    record, pruned = decode(LogRecord, field(5, field(1, body)))
    assert (record.body.string_value, pruned) == (body.decode(errors="backslashreplace"), False)


@given(st.binary(max_size=40))
def test_random_bytes_are_decoded_or_raise_value_error(data):
    try:
        record, _ = decode(LogRecord, data)
    except ValueError:
        return
    assert LogRecord.FromString(record.SerializeToString()).ByteSize() == record.ByteSize()


def lines_of(records, bytes_max):
    scope = LineScope(ResourceFields(), ScopeFields(b"", b""), bytes_max)
    encoded = ScopeLogs(log_records=records).SerializeToString()
    [(lines, _)] = convert_logs([ScopeRecords(scope, encoded, len(records))], are_json=False).scopes
    return lines


@given(st.floats(allow_nan=False, allow_infinity=False), st.text(), st.sampled_from([0, 1000]))
@example(1e16, "", 0)
@example(1e-05, "\x00\x7f\u2028é", 1000)
def test_a_line_has_the_same_text_as_from_the_json_module(number, key, bytes_max):
    value = AnyValue(double_value=number)
    record = LogRecord(body=value, attributes=[KeyValue(key=key, value=value)])
    expected = json.dumps({"message": number, "attributes": {key: number}}, ensure_ascii=False)
    for count in (1, 20):
        assert lines_of([record] * count, bytes_max) == [expected.encode()] * count


@pytest.mark.parametrize("text", ["plain", "}, {", '"}, {"', "\x00\x7f\u2028é\\"])
def test_records_that_share_attributes_keep_their_own_values_and_order(text: str) -> None:
    lists = [[], [("a", text), ("b", "1")], [], [("b", "1"), ("a", text), ("b", "2")], [(text, "")]]
    lists *= 4
    scope = ScopeLogs()
    for pairs in lists:
        attributes = [KeyValue(key=key, value=AnyValue(string_value=value)) for key, value in pairs]
        scope.log_records.add(body=AnyValue(string_value=text), attributes=attributes)
    for line, pairs in zip(lines_of(scope.log_records, 1_000), lists, strict=True):
        fields = {"message": text, "attributes": dict(pairs)} if pairs else {"message": text}
        assert line == json.dumps(fields, ensure_ascii=False).encode()
