"""The scan of an export finds the same parts as Protobuf's parser, in short steps."""

from random import Random

import pytest
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from millstream.record.wire import encode_varint
from millstream_server.logs.ingestion.otlp.layout import ExportLayout


def field(number, value):
    return encode_varint(number << 3 | 2) + encode_varint(len(value)) + value


def group(random, shared_type, new_member):
    """A `ResourceLogs` or `ScopeLogs` whose resource or scope is split among its members."""
    parts = [field(2, new_member()) for _ in range(random.randrange(3))]
    for _ in range(random.randrange(3)):
        key = str(random.random()) * random.choice((1, 10, 1_000))
        parts.append(field(1, shared_type(attributes=[{"key": key}]).SerializeToString()))
    parts.append(field(3, b"schema"))
    random.shuffle(parts)
    return b"".join(parts)


@pytest.mark.parametrize("seed", range(3))
def test_every_record_is_found_with_its_resource_and_its_scope(seed):
    random = Random(seed)

    def record():
        return LogRecord(flags=random.randrange(1_000)).SerializeToString()

    def scope():
        return group(random, InstrumentationScope, record)

    data = b"".join(field(1, group(random, Resource, scope)) for _ in range(50))
    layout = ExportLayout()
    list(layout.scan(memoryview(data)))
    assert [
        (
            Resource.FromString(bytes(one.resource)),
            InstrumentationScope.FromString(bytes(one.encoded)),
            [LogRecord.FromString(data[layout.begins[i] : layout.ends[i]]) for i in one.records],
        )
        for one in layout.scopes()
    ] == [
        (outer.resource, inner.scope, list(inner.log_records))
        for outer in otlp.ExportLogsServiceRequest.FromString(data).resource_logs
        for inner in outer.scope_logs
        if inner.log_records
    ]


@pytest.mark.parametrize("depth", range(3))
def test_the_scan_pauses_among_many_fields_at_every_depth(depth):
    data = field(9, b"") * 10_000
    for number in (2, 1)[2 - depth :]:
        data = field(number, data)
    assert len(list(ExportLayout().scan(memoryview(data)))) > 50
