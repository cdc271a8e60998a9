"""A span becomes one line that keeps all its ids, times and attributes."""

import json
from base64 import b64decode
from decimal import Decimal

import pytest
from google.protobuf import json_format
from msgspec.structs import asdict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from millstream.v1.search_service_pb2 import SearchHit
from millstream_protocol.errors import ServiceError
from millstream_server.logs.derived_fields.fields import field_for
from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.traces.spans import is_received_span, span_duration_ms
from millstream_server.logs.ingestion.otlp.json_export import JsonExport
from millstream_server.logs.ingestion.otlp.repair import TOO_DEEP
from millstream_server.logs.ingestion.otlp.signals import TRACES
from millstream_server.logs.patterns.signatures import signature_of
from millstream_server.search.traces.rows import row_of
from tests.unit.millstream_server.logs.ingestion.test_otlp_lines import (
    INVALID,
    NOW_NS,
    CollectingWriter,
    RandomExport,
    as_dict,
    encoded,
    exception_of,
    origin_of,
    present,
    repaired,
    time_text,
)

KINDS = {2: "server", 3: "client", 4: "producer", 5: "consumer"}
TRACEBACK = """Traceback (most recent call last):
  File "/srv/shop/api.py", line 7, in checkout
    return item["price"]
KeyError: 'price'
"""


class RandomTraces(RandomExport):
    def some(self, **fields):
        shares = self.shares
        return {
            name: value
            for name, value in fields.items()
            if self.random.random() < shares.setdefault(name, self.random.choice([0, 0.5, 1]))
        }

    def id_of(self, size):
        return bytes(self.random.choices(range(0xDF), k=size))  # Never the bytes of INVALID.

    def ids(self):
        random = self.random
        return {
            "trace_id": self.id_of(16),
            "span_id": self.id_of(8),
            "trace_state": random.choice(self.texts),
            "flags": random.choice([1, 769, 2**32 - 1]),
        }

    def part(self, **fields):
        count = self.random.randrange(3)
        return self.some(attributes=self.pairs(), dropped_attributes_count=count, **fields)

    def span(self):
        random = self.random
        start_ns = self.time_ns()
        end_ns = start_ns + random.choice([0, 1, 10**6, 10**7, 12_345_678, 10**14 + 1, -1])
        names = ["exception", *self.texts]
        events = [
            self.part(time_unix_nano=self.time_ns(), name=random.choice(names))
            for _ in range(random.randrange(3))
        ]
        return self.part(
            **self.ids(),
            parent_span_id=random.choice([bytes(8), self.id_of(8)]),
            name=random.choice(self.texts),
            kind=random.randrange(7),
            start_time_unix_nano=start_ns,
            end_time_unix_nano=min(end_ns, 2**64 - 1),
            events=events,
            links=[self.part(**self.ids()) for _ in range(random.randrange(3))],
            dropped_events_count=random.randrange(3),
            dropped_links_count=random.randrange(3),
            status={"code": random.randrange(3), "message": random.choice(self.texts)},
        )

    def request(self):
        random = self.random
        request = ExportTraceServiceRequest()
        counts = random.choice([[0, 1, 2], [1, 5, 20], [60]])
        for _ in range(random.randint(1, 3)):
            group = request.resource_spans.add(resource={"attributes": self.pairs()})
            for _ in range(random.randint(1, 2)):
                name, version = random.choices(self.texts, k=2)
                group.scope_spans.add(
                    scope={"name": name, "version": version, "attributes": self.pairs()},
                    spans=[self.span() for _ in range(random.choice(counts))],
                )
        return request


def details_of(part):
    return present(
        attributes=as_dict(part.attributes), dropped_attributes_count=part.dropped_attributes_count
    )


def ids_of(part):
    return present(
        trace_id=part.trace_id.hex(),
        span_id=part.span_id.hex(),
        trace_state=repaired(part.trace_state),
        trace_flags=part.flags,
    )


def expected_fields(resource, scope, span):
    start_ns, end_ns = span.start_time_unix_nano or span.end_time_unix_nano, span.end_time_unix_nano
    attributes = as_dict(span.attributes)
    raised = [as_dict(event.attributes) for event in span.events if event.name == "exception"]
    has_failed = span.status.code == 2
    optional = present(
        logger=repaired(scope.name),
        **{"error" if has_failed else "span_status_message": repaired(span.status.message)},
        span_status=span.status.code == 1 and "ok",
        parent_span_id=any(span.parent_span_id) and span.parent_span_id.hex(),
        end_time=end_ns < start_ns and time_text(end_ns),
        events=[
            present(time=time_text(event.time_unix_nano))
            | {"name": repaired(event.name)}
            | details_of(event)
            for event in span.events
        ],
        links=[ids_of(link) | details_of(link) for link in span.links],
        dropped_events_count=span.dropped_events_count,
        dropped_links_count=span.dropped_links_count,
        scope_version=repaired(scope.version),
        scope_attributes=as_dict(scope.attributes),
    )
    return {
        "time": time_text(start_ns) or "1970-01-01T00:00:00.000000000Z",
        "duration_ms": max(0, end_ns - start_ns),
        "span_kind": KINDS.get(span.kind, "internal"),
        "level": "ERROR" if has_failed else "INFO",
        "message": repaired(span.name),
        **origin_of(attributes) | origin_of(as_dict(resource.attributes)),
        **exception_of(raised[-1] if raised else attributes),
        **ids_of(span) | details_of(span) | optional,
    }


def fields_in(line):
    """Decode a line, with its duration in nanoseconds."""
    exact = json.loads(line, parse_float=Decimal)["duration_ms"]
    return json.loads(line) | {"duration_ms": exact * 10**6}


def as_json(request):
    def with_hexadecimal_ids(fields):
        ids = fields.keys() & {"traceId", "spanId", "parentSpanId"}
        return fields | {name: b64decode(fields[name]).hex() for name in ids}

    text = json_format.MessageToJson(request, use_integers_for_enums=True)
    document = json.loads(text, object_hook=with_hexadecimal_ids)
    return json.dumps(document, ensure_ascii=False).encode().replace(INVALID.encode(), b"\xe9\xe9")


async def stored(request, bytes_max=10**6):
    writer = CollectingWriter(bytes_max)
    await writer.export(request, TRACES)
    return writer.stored


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", [0, 100])
async def test_random_spans_keep_every_field_in_both_encodings(first_seed):
    for seed in range(first_seed, first_seed + 30):
        request = RandomTraces(seed).request()
        spans = [
            (group.resource, scope_spans.scope, span)
            for group in request.resource_spans
            for scope_spans in group.scope_spans
            for span in scope_spans.spans
        ]
        lines = await stored(encoded(request))
        assert [fields_in(line) for line, _ in lines] == [
            expected_fields(*entry) for entry in spans
        ], seed
        assert [span_duration_ms(line) for line, _ in lines] == [
            fields_in(line)["duration_ms"] // 10**6 for line, _ in lines
        ], seed
        starts_ns = [span.start_time_unix_nano or span.end_time_unix_nano for *_, span in spans]
        assert [timestamp_ms for _, timestamp_ms in lines] == [
            start_ns // 10**6 if start_ns >= 10**16 else None for start_ns in starts_ns
        ], seed
        assert await stored(JsonExport(TRACES, as_json(request)).take_request()) == lines, seed


def pairs(attributes):
    kinds = {str: "string_value", int: "int_value", bool: "bool_value"}
    return [{"key": key, "value": {kinds[type(one)]: one}} for key, one in attributes.items()]


def request_of(*spans):
    times = {"start_time_unix_nano": NOW_NS, "end_time_unix_nano": NOW_NS + 12_500_000}
    return ExportTraceServiceRequest(
        resource_spans=[{"scope_spans": [{"spans": [times | span for span in spans]}]}]
    )


async def line_of(bytes_max=10**6, **span):
    [(line, _)] = await stored(request_of(span).SerializeToString(), bytes_max)
    return line


def parsed(line):
    return ParsedLine("otlp-traces", None, line, ())


def value_of(line, name):
    return field_for(name, ()).read(parsed(line)).main_text


@pytest.mark.parametrize(
    ("name", "attributes", "route"),
    [
        (
            "GET /cart/{item}",
            {"http.route": "/cart/{item}", "url.path": "/cart/tea"},
            "/cart/{item}",
        ),
        (
            "/cart/<item>",
            {"http.route": "/cart/<item>", "http.target": "/cart/a?b"},
            "/cart/<item>",
        ),
        ("GET c/<slug:n>/", {"http.route": "c/<slug:n>/", "url.path": "/c/tea/"}, "/c/<slug:n>/"),
        ("GET", {"http.route": "GET /cart/{item}", "url.path": "/cart/tea"}, "/cart/{item}"),
        ("GET", {"http.route": r"^c/(?P<id>\d+)/$", "http.target": "/c/17/"}, "/c/<*>/"),
        ("GET", {"http.route": "{action=Index}/{id?}"}, "/{action=Index}/{id}"),
        ("GET", {"url.path": "/orders/17"}, "/orders/<*>"),
        ("HTTP GET", {"http.target": "/orders/17?page=2"}, "/orders/<*>"),
        ("GET", {"url.full": "https://stock/items/17"}, "/items/<*>"),
        ("GET", {"http.url": "http://stock:8000/items/17"}, "/items/<*>"),
        ("SELECT", {"db.statement": "SELECT 1"}, None),
    ],
)
async def test_the_route_follows_the_old_and_the_current_conventions(name, attributes, route):
    line = await line_of(name=name, attributes=pairs(attributes))
    assert (value_of(line, "@route") or None, value_of(line, "@duration_ms")) == (route, "12.5")


@pytest.mark.parametrize("name", ["http.response.status_code", "http.status_code"])
@pytest.mark.parametrize("status", [200, 404, 503, "503"])
async def test_an_http_status_does_not_decide_whether_a_span_has_failed(name, status):
    attributes = {name: status, "http.route": "/cart", "http.method": "GET", "method": "GET"}
    line = await line_of(name="GET /cart", kind=2, attributes=pairs(attributes))
    assert (value_of(line, "status"), value_of(line, "level")) == (str(status), "INFO")


@pytest.mark.parametrize(
    ("error", "status_code", "level"),
    [(True, 0, "ERROR"), ("true", 0, "ERROR"), (True, 1, "INFO"), (False, 0, "INFO")],
)
async def test_the_attribute_error_fails_a_span_that_has_no_status(error, status_code, level):
    line = await line_of(attributes=pairs({"error": error}), status={"code": status_code})
    assert value_of(line, "level") == level


async def failed_span(**more):
    raised = {
        "exception.type": "KeyError",
        "exception.message": "'price'",
        "exception.stacktrace": TRACEBACK,
    }
    events = [{"name": "exception", "attributes": pairs(raised)}]
    status = {"code": 2, "message": "KeyError: 'price'"}
    return await line_of(name="GET /checkout", events=events, status=status, **more)


async def test_an_exception_has_the_same_pattern_in_a_span_and_in_a_line():
    outer = 'last):\n  File "/lib/site-packages/uvicorn/h11.py", line 3, in run\n    app()\n'
    logged = {
        "level": "ERROR",
        "message": "failed",
        "exception": TRACEBACK.replace("last):\n", outer),
    }
    span = parsed(await failed_span())
    assert signature_of(span) == signature_of(parsed(json.dumps(logged).encode()))
    assert signature_of(span) == ("ERROR", "KeyError @ checkout (api.py)")


async def test_the_stack_trace_of_a_span_is_shown_once():
    shown = interpret(parsed(await failed_span()))
    assert (shown.exception, shown.exception_type) == (TRACEBACK.strip(), "KeyError")
    assert "Traceback" not in shown.other_json


async def test_a_span_near_the_size_limit_keeps_its_stack_trace_as_its_exception():
    fields = json.loads(await failed_span(bytes_max=len(await failed_span()) - 1))
    assert fields["exception"] == TRACEBACK.strip()
    assert fields["events"][0]["attributes"]["exception.stacktrace"] == "[...shortened...]"


async def test_an_invalid_span_is_rejected_alone():
    text = as_json(request_of({"name": "first"}, {"name": "bad"}, {"name": "last"}))
    export = JsonExport(TRACES, text.replace(b'"name": "bad"', b'"traceId": "xyz"'))
    writer = CollectingWriter(10**6)
    await writer.export(export.take_request(), TRACES)
    assert [json.loads(line)["message"] for line, _ in writer.stored] == ["first", "last"]
    assert writer.rejected == 1


async def test_a_value_that_is_nested_too_deeply_is_replaced_in_a_span():
    value = '{"arrayValue": {"values": [' * 200 + "]}}" * 200
    event = f'"events": [{{"attributes": [{{"key": "deep", "value": {value}}}]}}]'
    text = as_json(request_of({"name": "deep"})).replace(b'"name": "deep"', event.encode())
    [(line, _)] = await stored(JsonExport(TRACES, text).take_request())
    assert TOO_DEEP.encode() in line


async def test_a_span_with_its_times_in_milliseconds_gets_a_warning():
    times = {"start_time_unix_nano": NOW_NS // 10**6, "end_time_unix_nano": NOW_NS // 10**6 + 5}
    response = await CollectingWriter(10**6).export(request_of(times).SerializeToString(), TRACES)
    assert "startTimeUnixNano" in response.partial_success.error_message


def test_logs_in_json_are_not_taken_for_an_empty_export_of_spans():
    with pytest.raises(ServiceError, match="but no resourceSpans"):
        JsonExport(TRACES, b'{"resourceLogs": []}')


@pytest.mark.parametrize("attributes", [{}, {"service.name": 7, "host.name": "web-1"}])
async def test_a_span_has_the_same_row_in_a_trace_without_being_interpreted(attributes):
    ids = {"trace_id": b"t" * 16, "span_id": b"s" * 8, "attributes": pairs(attributes)}
    for line in (await failed_span(**ids), await line_of(name="SELECT", **ids)):
        hit = SearchHit(topic="otlp-traces", record={"value": line})
        interpreted = SearchHit(topic=hit.topic, record=hit.record, line=interpret(parsed(line)))
        assert is_received_span(line)
        assert asdict(row_of(hit)) == asdict(row_of(interpreted))
