"""Random exports become the same lines as with a simple conversion of one record at a time."""

import json
import math
import sys
from base64 import b64encode
from contextlib import nullcontext
from datetime import UTC, datetime
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

from millstream.shared.varints import encode_varint
from millstream_server.logs.ingestion.otlp import worker
from millstream_server.logs.ingestion.otlp.export import StoredExports
from millstream_server.logs.ingestion.otlp.signals import LOGS
from millstream_server.runtime.rpc.callers import Caller

NOW_NS = 1_790_000_000 * 10**9
# This character is replaced with two bytes that are not UTF-8, after the export has been encoded.
INVALID = "\u07fe"
# A record with this body is made impossible to decode.
BROKEN = "<broken>"
TEXTS = ["", "a", "41", "paid", "}, {", "100% %b", '"\\\n\x00\x7f', "größe \u2028😀", "x" * 300]
DOUBLES = [0.0, -0.0, 1.0, 0.25, 123.456, 1e-4, 1e15]
UNUSUAL_DOUBLES = [1e-5, 1e16, 5e-324, math.inf, -math.inf, math.nan]
ORIGIN = {"service": "service.name", "host": "host.name", "pid": "process.pid"}
EXCEPTION = ["exception.type", "exception.message", "exception.stacktrace"]
LEVELS = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"]
KINDS = ["string", "int", "bool", "double", "bytes", "array", "kvlist", "none"]


class RandomExport:
    """Builds an export. Each field is in none, some or all of its records."""

    def __init__(self, seed):
        self.random = random = Random(seed)
        self.kinds = random.choice([["string"], random.sample(KINDS, 3), KINDS])
        self.texts = random.choice([TEXTS, TEXTS, TEXTS[1:], TEXTS * 9 + [INVALID]])
        self.doubles = random.choice([DOUBLES, DOUBLES + UNUSUAL_DOUBLES])
        self.keys = random.choice([["a", "b", ""], ["a", "}, {", *ORIGIN.values(), *EXCEPTION]])
        self.odd_times = random.choice([[], [1, NOW_NS // 10**3, 10**16 - 1, 10**16, 2**64 - 1]])
        self.broken_share = random.choice([0, 0, 0, 0.05])
        self.shares = {}

    def value(self, depth=0):
        random = self.random
        match random.choice(self.kinds if depth < 2 else ["int", "string"]):
            case "string":
                return {"string_value": random.choice(self.texts)}
            case "int":
                return {"int_value": random.choice([0, 1, -(2**63), random.randrange(10**6)])}
            case "bool":
                return {"bool_value": random.random() < 0.5}
            case "double":
                return {"double_value": random.choice(self.doubles)}
            case "bytes":
                return {"bytes_value": random.choice([b"", b"\xfb\xff", b"text"])}
            case "array":
                values = [self.value(depth + 1) for _ in range(random.randrange(3))]
                return {"array_value": {"values": values}}
            case "kvlist":
                return {"kvlist_value": {"values": self.pairs(depth + 1)}}
        return {}

    def pairs(self, depth=0):
        keys = self.random.choices(self.keys, k=self.random.randrange(4))
        return [{"key": key, "value": self.value(depth)} for key in keys]

    def time_ns(self):
        usual = [NOW_NS, NOW_NS + self.random.randrange(10**10), NOW_NS - 10**15 + 7]
        return self.random.choice(usual + self.odd_times)

    def record(self):
        random = self.random
        fields = {
            "time_unix_nano": self.time_ns(),
            "observed_time_unix_nano": self.time_ns(),
            "severity_number": random.choice([1, 9, 17, 24, 25, -1]),
            "severity_text": random.choice(["INFO", "warn", "ß%", "level" * 10]),
            "body": self.value(),
            "attributes": self.pairs(),
            "event_name": random.choice(self.texts),
            "trace_id": random.choice([bytes(16), b"\x01", bytes([random.randrange(99)]) * 16]),
            "span_id": random.choice([bytes(8), bytes(range(8))]),
            "flags": random.choice([1, 2**32 - 1]),
            "dropped_attributes_count": random.randrange(3),
        }
        for name in list(fields):
            if random.random() >= self.shares.setdefault(name, random.choice([0, 0.5, 1])):
                del fields[name]
        if random.random() < self.broken_share:
            fields["body"] = {"string_value": BROKEN}
        return fields

    def request(self):
        random = self.random
        request = ExportLogsServiceRequest()
        counts = random.choice([[0, 1, 2], [1, 5, 20], [40]])
        for _ in range(random.randint(1, 3)):
            logs = request.resource_logs.add(resource={"attributes": self.pairs()})
            for _ in range(random.randint(1, 2)):
                name, version = random.choices(self.texts, k=2)
                logs.scope_logs.add(
                    scope={"name": name, "version": version, "attributes": self.pairs()},
                    log_records=[self.record() for _ in range(random.choice(counts))],
                )
        return request


def encoded(request):
    body = b"\x0a" + encode_varint(len(BROKEN)) + BROKEN.encode()
    data = request.SerializeToString().replace(body, b"\x0a\x7f" + BROKEN.encode())
    return data.replace(INVALID.encode(), b"\xe9\xe9")


def repaired(text):
    return text.replace(INVALID, r"\xe9\xe9")


def plain(value):
    kind = value.WhichOneof("value")
    content = getattr(value, kind) if kind else None
    match kind:
        case "string_value":
            return repaired(content)
        case "array_value":
            return [plain(element) for element in content.values]
        case "kvlist_value":
            return as_dict(content.values)
        case "bytes_value":
            return b64encode(content).decode()
        case "double_value" if not math.isfinite(content):
            return json.dumps(content)
    return content


def as_dict(pairs):
    return {pair.key: plain(pair.value) for pair in pairs}


def dumps(value):
    return json.dumps(value, ensure_ascii=False)


def present(**fields):
    return {name: value for name, value in fields.items() if value}


def time_text(time_ns):
    second = datetime.fromtimestamp(time_ns // 10**9, UTC)
    return f"{second:%Y-%m-%dT%H:%M:%S}.{time_ns % 10**9:09}Z" if time_ns else ""


def origin_of(attributes):
    origin = present(**{name: attributes.get(key) for name, key in ORIGIN.items()})
    if isinstance(origin.get("pid"), str) and origin["pid"].isdecimal():
        origin["pid"] = int(origin["pid"])
    return origin


def exception_of(attributes):
    values = [attributes.get(key) for key in EXCEPTION]
    if not any(values):
        return {}
    kind, message, stack = (
        "" if value is None else value if isinstance(value, str) else dumps(value)
        for value in values
    )
    stack = stack.rstrip("\n")
    if stack and message.strip() in stack:
        return {"exception": stack}
    summary = ": ".join(part for part in (kind, message) if part)
    return {"exception": f"{stack}\n{summary}" if stack else summary}


def expected_line(resource, scope, record, bytes_max):
    attributes = as_dict(record.attributes)
    number = record.severity_number
    level = record.severity_text.upper() or (LEVELS[(number - 1) // 4] if 1 <= number <= 24 else "")
    time = time_text(record.time_unix_nano or record.observed_time_unix_nano)
    before = present(time=time, level=level, logger=repaired(scope.name))
    before["message"] = plain(record.body)
    core = origin_of(attributes) | origin_of(as_dict(resource.attributes))
    after = present(
        attributes=attributes,
        severity_text=record.severity_text != level and record.severity_text,
        severity_number=number,
        event_name=repaired(record.event_name),
        trace_id=any(record.trace_id) and record.trace_id.hex(),
        span_id=any(record.span_id) and record.span_id.hex(),
        trace_flags=record.flags,
        observed_time=time_text(record.observed_time_unix_nano),
        dropped_attributes_count=record.dropped_attributes_count,
        scope_version=repaired(scope.version),
        scope_attributes=as_dict(scope.attributes),
    )
    line = dumps(before | core | exception_of(attributes) | after).encode()
    without_core = dumps(before | after).encode()
    return without_core if len(without_core) <= bytes_max < len(line) else line


def expected_timestamp_ms(record):
    times_ns = (record.time_unix_nano, record.observed_time_unix_nano)
    return next((time_ns // 10**6 for time_ns in times_ns if time_ns >= 10**16), None)


class CollectingWriter:
    """Replaces the store and its writer. A worker's task runs in this process."""

    def __init__(self, bytes_max):
        self.publisher = Mock()
        self.bytes_max = bytes_max
        self.stored = []
        self.tasks = 0
        self.rejected = 0
        self.first_error = None
        self.topic_ids = ()

    def writer(self, caller, size, shared):
        return nullcontext(self)

    async def target(self, source):
        return SimpleNamespace(line_bytes_max=self.bytes_max, has_policies=False)

    async def submit_to_worker(self, task):
        self.tasks += 1
        return worker.run_task(task)

    async def add_or_split(self, target, lines, timestamps_ms):
        await self.add_all(target, lines, timestamps_ms)

    async def add_all(self, target, lines, timestamps_ms):
        self.stored += zip(lines, timestamps_ms, strict=True)

    def reject(self, count, error):
        self.rejected += count

    async def finish(self):
        pass

    async def export(self, request, signal=LOGS):
        exports = StoredExports(signal, self, Mock(), lambda _: "logs", "")
        return await exports.export(request, Caller("", ""))


@pytest.mark.parametrize("first_seed", [0, 100, 200])
async def test_random_exports_have_the_lines_of_the_reference(first_seed):
    for seed in range(first_seed, first_seed + 30):
        request = RandomExport(seed).request()
        writer = CollectingWriter(bytes_max=300 if seed % 3 == 0 else 10**6)
        response = await writer.export(encoded(request))
        records = [
            (logs.resource, scope_logs.scope, record)
            for logs in request.resource_logs
            for scope_logs in logs.scope_logs
            for record in scope_logs.log_records
        ]
        valid = [entry for entry in records if entry[-1].body.string_value != BROKEN]
        assert writer.stored == [
            (expected_line(*entry, writer.bytes_max), expected_timestamp_ms(entry[-1]))
            for entry in valid
        ], seed
        assert writer.rejected == len(records) - len(valid), seed
        times_ns = [record.time_unix_nano or record.observed_time_unix_nano for *_, record in valid]
        has_warning = "must be in nanoseconds" in response.partial_success.error_message
        assert has_warning == any(0 < time_ns < 10**16 for time_ns in times_ns), seed


@pytest.mark.parametrize(
    ("body", "tasks"),
    [
        ({"string_value": "x" * 300}, 0),
        ({"string_value": "x" * 1_000}, 1),
        ({"string_value": "x" * 300 + INVALID}, 1),
        ({"array_value": {"values": [{}] * 150}}, 1),
    ],
    ids=["text", "much text", "repair", "structure"],
)
async def test_a_medium_export_needs_a_worker_unless_it_is_mostly_valid_text(body, tasks):
    scope_logs = {"log_records": [{"body": body}] * 200}
    writer = CollectingWriter(10**6)
    await writer.export(
        encoded(ExportLogsServiceRequest(resource_logs=[{"scope_logs": [scope_logs]}]))
    )
    assert (len(writer.stored), writer.tasks) == (200, tasks)


async def statements_for(count):
    """Count the lines of Python that run during a usual export of ``count`` records."""
    request = ExportLogsServiceRequest()
    records = request.resource_logs.add().scope_logs.add().log_records
    for number in range(count):
        values = {
            "host.name": {"string_value": "web-1"},
            "user": {"int_value": number},
            "took": {"array_value": {"values": [{"double_value": number / 8}]}},
        }
        records.add(
            time_unix_nano=NOW_NS + number * 10**9,
            severity_text="INFO",
            body={"string_value": f"order {number}"},
            attributes=[{"key": key, "value": value} for key, value in values.items()],
            trace_id=number.to_bytes(16),
        )
    events = []

    def trace(frame, event, argument):
        events.append(event)
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        await CollectingWriter(10**6).export(request.SerializeToString())
    finally:
        sys.settrace(previous)
    return events.count("line")


async def test_no_python_statement_runs_once_per_record_of_a_usual_export():
    few = await statements_for(300)
    assert await statements_for(600) < few + 100
