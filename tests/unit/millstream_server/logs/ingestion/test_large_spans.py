"""A span that is too large is shortened, and keeps its IDs, times, status and pattern."""

import json

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from millstream.logging.shortening import MARK
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.traces.spans import is_received_span
from millstream_server.logs.ingestion.otlp.signals import TRACES
from millstream_server.logs.patterns.signatures import signature_of
from tests.unit.millstream_server.logs.ingestion.test_otlp_lines import NOW_NS, CollectingWriter

BYTES_MAX = 20_000
KEPT = (
    *("time", "duration_ms", "span_kind", "level", "service", "status"),
    *("trace_id", "span_id", "parent_span_id"),
)
PYTHON = (
    'Traceback (most recent call last):\n{}  File "/srv/shop/api.py", line 7, in pay\n    x\n{}'
)
FRAMES = '  File "/srv/shop/api.py", line 3, in walk\n    walk()\n' * 2000
SPRING = "\tat org.springframework.web.Filter.doFilter(Filter.java:9)\n" * 300
EXCEPTIONS = {
    "many frames": PYTHON.format(FRAMES, "KeyError: 'price'"),
    "a long message": PYTHON.format("", f"KeyError: '{'ü' * 5000}' in {'x y ' * 20_000}"),
    "a message of many lines": PYTHON.format("", "ValueError: bad rows\n" + f"{'a' * 99}\n" * 900),
    "a cause in the middle": (
        f"shop.PayException: no\n{SPRING}\tat shop.Api.pay(Api.java:1)\n"
        f"Caused by: java.sql.SQLException: lock\n{SPRING}\tat shop.Db.save(Db.java:3)\n{SPRING}"
    ),
}


def pairs(values):
    return [{"key": key, "value": {"string_value": text}} for key, text in values.items()]


async def stored(bytes_max, attributes=None, **fields):
    span = {
        "trace_id": b"t" * 16,
        "span_id": b"s" * 8,
        "parent_span_id": b"p" * 8,
        "name": "GET /pay",
        "start_time_unix_nano": NOW_NS,
        "end_time_unix_nano": NOW_NS + 10,
        "status": {"code": 2, "message": "failed"},
        "attributes": pairs({**(attributes or {}), "http.status_code": "500"}),
    }
    resource = {"attributes": pairs({"service.name": "shop"})}
    scopes = [{"spans": [span | fields]}]
    request = ExportTraceServiceRequest(
        resource_spans=[{"resource": resource, "scope_spans": scopes}]
    )
    writer = CollectingWriter(bytes_max)
    await writer.export(request.SerializeToString(), TRACES)
    [(line, _)] = writer.stored
    return line


async def shortened(bytes_max=BYTES_MAX, **fields):
    """Return the shortened span, after comparing it with the whole one."""
    whole, short = await stored(10**8, **fields), await stored(bytes_max, **fields)
    assert len(short) <= bytes_max < len(whole)
    assert is_received_span(short)
    original, span = json.loads(whole), json.loads(short)
    assert [span[name] for name in KEPT] == [original[name] for name in KEPT]
    assert span["shortened_from_bytes"] == len(whole)
    [signature] = {signature_of(ParsedLine("t", None, line, ())) for line in (whole, short)}
    assert signature.is_error
    return span


def raising(stack):
    return [{"name": "exception", "attributes": pairs({"exception.stacktrace": stack})}]


@pytest.mark.parametrize("name", EXCEPTIONS)
async def test_a_huge_exception_keeps_its_pattern(name):
    assert MARK in (await shortened(events=raising(EXCEPTIONS[name])))["exception"]


async def test_an_exception_that_fits_once_loses_only_its_copy():
    stack = PYTHON.format(FRAMES[: FRAMES.index("  File", 15_000)], "KeyError: 'price'")
    assert (await shortened(events=raising(stack)))["exception"] == stack


async def test_only_the_longest_value_loses_its_middle_and_no_word_is_cut():
    span = await shortened(attributes={"sql": "ann@shop.example " * 9000, "url": "u" * 900})
    assert span["attributes"]["url"] == "u" * 900
    assert set(span["attributes"]["sql"].replace(MARK, " ").split()) == {"ann@shop.example"}
    assert MARK in span["attributes"]["sql"]


async def test_events_that_are_left_out_are_counted_and_the_last_one_remains():
    events = [{"name": f"row {number}"} for number in range(3000)]
    span = await shortened(events=events, dropped_events_count=7)
    assert len(span["events"]) + span["dropped_events_count"] == 3007
    assert span["events"][-1] == {"name": "row 2999"}


async def test_a_span_fits_even_a_tiny_limit():
    texts = {f"name {number}": "text " * 200 for number in range(100)}
    span = await shortened(600, attributes=texts, links=[{"attributes": pairs(texts)}])
    assert span["dropped_links_count"] == 1
