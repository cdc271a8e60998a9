"""The scan of an export finds the same parts as Protobuf's parser, in short steps."""

from random import Random

import pytest
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from millstream.shared.varints import encode_varint
from millstream_server.logs.ingestion.otlp.layout import (
    ExportLayout,
    divided,
    records_in,
    runs_if_small,
)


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


def runs_of(request):
    layout = ExportLayout(request)
    list(layout.scan())
    return list(layout.runs())


def export_of(scope_logs):
    return field(1, field(2, scope_logs))


@pytest.mark.parametrize("seed", range(3))
def test_every_record_is_found_with_its_resource_and_its_scope(seed):
    random = Random(seed)

    def record():
        return LogRecord(flags=random.randrange(1_000)).SerializeToString()

    def scope():
        return group(random, InstrumentationScope, record)

    data = b"".join(field(1, group(random, Resource, scope)) for _ in range(50))
    assert [
        (
            Resource.FromString(bytes(run.resource)),
            InstrumentationScope.FromString(bytes(run.scope)),
            [LogRecord.FromString(record) for record in records_in(run.encoded)],
        )
        for run in runs_of(data)
    ] == [
        (outer.resource, inner.scope, list(inner.log_records))
        for outer in otlp.ExportLogsServiceRequest.FromString(data).resource_logs
        for inner in outer.scope_logs
        if inner.log_records
    ]


def test_a_small_export_has_the_runs_of_the_scan_also_if_it_is_corrupt():
    random = Random(1)

    def scope():
        return group(random, InstrumentationScope, lambda: random.randbytes(3))

    def contents(runs):
        return [(run.resource, run.scope, run.count, records_in(run.encoded)) for run in runs]

    small_count = 0
    for _ in range(1_000):
        data = b"".join(field(1, group(random, Resource, scope)) for _ in range(2))
        if random.random() < 0.5:
            at = random.randrange(len(data))
            data = data[:at] + random.randbytes(1) + data[at + 1 :]
        runs = runs_if_small(data)
        if runs is not None:
            small_count += 1
            assert contents(runs) == contents(runs_of(data))
    assert small_count > 50


@pytest.mark.parametrize(
    "data",
    [field(1, b"") * 1_000, field(1, field(2, b"") * 1_000), export_of(field(2, bytes(100_000)))],
    ids=["resources", "scopes", "bytes"],
)
def test_an_export_with_many_parts_or_bytes_is_not_small(data):
    assert runs_if_small(data) is None


@pytest.mark.parametrize("depth", range(3))
def test_the_scan_pauses_among_many_fields_at_every_depth(depth):
    data = field(9, b"") * 10_000
    for number in (2, 1)[2 - depth :]:
        data = field(number, data)
    assert len(list(ExportLayout(data).scan())) > 50


@pytest.mark.parametrize(("count", "size"), [(20_000, 0), (30, 100_000), (2, 2_000_000)])
def test_a_large_scope_is_divided_into_runs_that_keep_every_record(count, size):
    records = [b"%d" % number + bytes(size) for number in range(count)]
    runs = runs_of(export_of(b"".join(field(2, one) for one in records) + field(1, b"scope")))
    assert len(runs) > 1
    for parts in (runs, [part for run in runs for part in divided(run, 7)]):
        found = [records_in(part.encoded) for part in parts]
        assert [record for part in found for record in part] == records
        assert [(part.count, part.scope) for part in parts] == [(len(x), b"scope") for x in found]


@pytest.mark.parametrize("count", [1, 1_000])
def test_a_scope_of_any_size_may_have_padded_lengths_but_no_group(count):
    records = field(2, b"record") * count
    [run] = runs_of(export_of(records + b"\x12\x81" + b"\x80" * 7 + b"\x00!"))
    assert (run.count, records_in(run.encoded)) == (count + 1, [b"record"] * count + [b"!"])
    with pytest.raises(ValueError, match="wire type 3"):
        runs_of(export_of(records + b"\x4b\x4c"))
