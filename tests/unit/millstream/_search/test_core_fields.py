"""The core fields of a hit are the same, whichever sender wrote the line."""

import json
import pickle
from datetime import UTC, datetime

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from millstream import CoreFields, SearchHit
from millstream._search.results import hit_from_proto
from millstream.v1 import search_service_pb2 as pb
from millstream_server.cli.commands.logs.context import interpreted

RECORD_TIME = datetime(2023, 11, 14, 22, 13, 20, tzinfo=UTC)


@pytest.fixture(scope="module")
def hit():
    def create(line, headers=(), timestamp_ms=1_700_000_000_000):
        value = json.dumps(line).encode() if isinstance(line, dict) else line
        record = SearchHit("logs", 0, 0, timestamp_ms, None, value, tuple(headers), 0)
        return interpreted(record)

    return create


def test_a_hit_is_a_tuple_of_nine_fields_that_can_be_pickled(hit):
    found = hit({"severity_number": 17})
    assert found == SearchHit(*found[:9])
    assert pickle.loads(pickle.dumps(found)).core_fields() == found.core_fields()


def test_a_line_in_the_schema_keeps_its_fields(hit):
    core = {
        "level": "ERROR",
        "message": "failed",
        "logger": "shop.cart",
        "service": "shop",
        "host": "web-1",
        "pid": 7,
        "trace_id": "ab",
        "span_id": "cd",
        "exception": "Traceback",
    }
    fields = hit({"time": "2026-01-31T13:00:00.123456789+01:00", **core, "order": 5}).core_fields()
    time = datetime(2026, 1, 31, 12, 0, 0, 123456, UTC)
    assert fields == CoreFields(time=time, **core, other={"order": 5})


def test_an_old_structlog_line_has_its_event_as_the_message(hit):
    fields = hit({"event": "paid", "level": "warn", "extra": {"service": "shop"}}).core_fields()
    assert (fields.message, fields.level, fields.service) == ("paid", "WARNING", "shop")
    assert (fields.time, fields.other) == (RECORD_TIME, {})


def test_an_old_opentelemetry_line_has_its_service_in_the_headers(hit):
    line = {
        "level": "ERROR2",
        "message": {"a": 1},
        "attributes": {"exception.stacktrace": "Traceback", "user": "u"},
    }
    headers = [("service.name", b"shop"), ("host.name", None), ("process.pid", b"12")]
    fields = hit(line, headers).core_fields()
    assert (fields.level, fields.message, fields.exception) == ("ERROR", '{"a": 1}', "Traceback")
    assert (fields.service, fields.host, fields.pid) == ("shop", None, 12)
    assert fields.other == {"attributes": {"user": "u"}}


def test_nested_objects_hold_fields_with_dotted_names(hit):
    line = {"log": {"level": "info"}, "service": {"name": "shop", "version": "2"}}
    fields = hit({**line, "exception": {"stacktrace": "Traceback"}}).core_fields()
    assert (fields.level, fields.service, fields.exception) == ("INFO", "shop", "Traceback")
    assert fields.other == {"service": {"version": "2"}}


def test_values_that_do_not_fit_a_core_field_stay_among_the_others(hit):
    line = {"time": "noon", "pid": "main", "exc_info": True, "host": ["a", "b"]}
    fields = hit(line).core_fields()
    assert (fields.time, fields.pid, fields.exception, fields.host) == (RECORD_TIME, *[None] * 3)
    assert fields.other == line


@pytest.mark.parametrize("text", ['level=err service="a b" down', "[1]", '{"a": ', "{" * 5000, ""])
def test_a_line_that_is_not_a_json_object_is_its_own_message(hit, text):
    found = hit(text.encode())
    assert (found.json(), found.core_fields().message, found.core_fields().other) == (
        None,
        text,
        {},
    )


def test_plain_text_has_logfmt_fields(hit):
    fields = hit(b'level=err service="a b" level=info').core_fields()
    assert (fields.level, fields.service) == ("ERROR", "a b")


def test_a_hit_that_is_too_large_for_its_fields_is_plain_text():
    sent = pb.SearchHit(record={"timestamp_ms": 1_700_000_000_000, "value": b'{"level":"err"}'})
    fields = hit_from_proto(sent, is_interpreted=True).core_fields()
    assert (fields.time, fields.level, fields.message) == (RECORD_TIME, None, '{"level":"err"}')


ALIASES = ("event", "msg", "severity", "log.level", "service.name", "process.pid", "exc_info")
NAMES = st.sampled_from([*CoreFields._fields, *ALIASES, "attributes", "extra", "name", "log"])
VALUES = st.recursive(
    st.sampled_from(
        [None, True, 1.5, float("nan"), -1, 10**30, "", "\ud800", "0001-01-01T00:00+01"]
    ),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(NAMES, inner, max_size=3),
    max_leaves=5,
)


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(st.dictionaries(NAMES, VALUES) | st.binary() | st.none(), st.integers(-(2**63), 2**63 - 1))
def test_any_record_fits_the_arrow_schema(hit, line, timestamp_ms):
    pytest.importorskip("pyarrow")
    from millstream._search.arrow import as_batch, hits_schema

    as_batch([hit(line, [("h", None)], timestamp_ms)], hits_schema()).validate(full=True)


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        (
            '{"level":"Warn","service":"express","pid":7,"time":"2026-01-01T01:00:00+01:00"}',
            {
                "level": "Warn",
                "service": "express",
                "pid": 7,
                "time": datetime(2026, 1, 1, tzinfo=UTC),
            },
        ),
        (
            '{"level":50,"host":true,"message":9.000000000000000001}',
            {"level": "50", "host": "true", "message": "9.000000000000000001"},
        ),
        (
            '{"time":1,"pid":9223372036854775808,"service":{"name":"a"},"msg":"b","level":null}',
            {"time": RECORD_TIME, "pid": None, "service": None, "message": None, "level": None},
        ),
        ("no object", {"message": "no object"}),
    ],
)
def test_the_core_columns_of_an_event_are_its_members_that_fit(members, expected):
    from millstream._search.arrow import as_batch, hits_schema

    event = SearchHit("orders", 0, 0, 1_700_000_000_000, None, members.encode(), (), 0)
    event.is_event = True
    assert as_batch([event], hits_schema()).select(list(expected)).to_pylist() == [expected]
