"""Builds requests from the sample logs."""

import json
import time
from collections.abc import Iterator, Mapping
from itertools import islice
from random import Random

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

from millstream_server.cli.commands.nodes.local.sample.traffic import sample_lines

_RESOURCE = {"service.name": "shop", "host.name": "shop-1"}
#: A placeholder for the time of an export's first record.
FIRST_TIME_NS = 1_234_567_890_123_456_789
_KINDS = {str: "string_value", int: "int_value", float: "double_value", bool: "bool_value"}


def sample_logs(count: int) -> list[bytes]:
    """Return the first lines of the sample logs, without spans."""
    sample = sample_lines(time.time_ns() // 10**6, Random(1))
    return list(islice((line.value for line in sample if not line.is_span), count))


def log_export(lines: list[bytes], resource: Mapping[str, str] = _RESOURCE) -> bytes:
    """Encode sample lines as one OTLP export in Protobuf, with their fields as attributes."""
    request = ExportLogsServiceRequest()
    logs = request.resource_logs.add()
    for key, name in resource.items():
        logs.resource.attributes.add(key=key, value={"string_value": name})
    records = logs.scope_logs.add().log_records
    for line in map(json.loads, lines):
        record = records.add(
            time_unix_nano=time.time_ns() if records else FIRST_TIME_NS,
            severity_text=line.pop("level"),
            body={"string_value": line.pop("message")},
            trace_id=bytes.fromhex(line.pop("trace_id", "")),
            span_id=bytes.fromhex(line.pop("span_id", "")),
        )
        for key, value in line.items():
            if key not in ("time", "service", "host") and type(value) in _KINDS:
                record.attributes.add(key=key, value={_KINDS[type(value)]: value})
    return request.SerializeToString()


def with_new_times(body: bytes, encoding: str) -> Iterator[bytes]:
    """Repeat a request, each time with a new timestamp, because a broker does not store a retry."""

    def encoded(time_ns: int) -> bytes:
        return time_ns.to_bytes(8, "little") if encoding == "Protobuf" else b"%d" % time_ns

    before, after = body.split(encoded(FIRST_TIME_NS))
    while True:
        yield before + encoded(time.time_ns()) + after
