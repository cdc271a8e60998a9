"""The fields that readers display are those that queries find."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from millstream import CoreFields
from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.members import NESTED
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.formats.table import ALIASES
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan.prefilter.literals import Prefilter
from tests.log_formats import SAMPLE_SECOND, SAMPLES, WRAPPERS

pytestmark = pytest.mark.slow


def line_of(value):
    text = value if isinstance(value, str) else json.dumps(value)
    return ParsedLine("logs", None, text.encode(), ())


def core_of(line):
    found = {field.name: value for field, value in interpret(line).ListFields()}
    return {name: value for name, value in found.items() if name in CoreFields._fields}


@pytest.mark.parametrize(
    ("value", "core", "other"),
    [
        ({"severity_number": 17}, {"level": "ERROR"}, {"severity_number": 17}),
        ({"level": "AUDIT", "severity_number": 17}, {"level": "AUDIT"}, {"severity_number": 17}),
        ({"level": None, "severity": "warn"}, {"level": "WARNING"}, {"level": None}),
        ({"message": {"level": "err"}}, {"level": "ERROR"}, {"message": {"level": "err"}}),
        ('msg="a b" pid=7 n=1 n=2', {"message": "a b", "pid": 7}, {"n": ["1", "2"]}),
        ({"msg": "\ud800", "\ud800": ["\ud800", 1]}, {"message": "?"}, {"?": ["?", 1]}),
    ],
)
def test_a_line_is_split_into_core_fields_and_other_fields(value, core, other):
    line = line_of(value)
    assert (core_of(line), json.loads(interpret(line).other_json)) == (core, other)


def test_numbers_and_times_keep_their_digits():
    time = "2026-01-31T12:00:00.123456789Z"
    found = interpret(line_of(f'{{"time":"{time}","id":12345678901234567890,"a":1.50,"b":NaN}}'))
    assert found.time == time
    assert found.other_json == '{"id":12345678901234567890,"a":1.50,"b":"NaN"}'


def test_a_deeply_nested_value_does_not_hide_the_fields_beside_it():
    found = interpret(line_of('{"msg":"m","a":' + "[" * 50_000 + "]" * 50_000 + ',"b":1}'))
    assert (found.message, json.loads(found.other_json)["b"]) == ("m", 1)


NAMES = st.sampled_from(
    [*CoreFields._fields, *NESTED, "name", "log", "severity_number", *sum(ALIASES.values(), ())]
)
VALUES = st.recursive(
    st.sampled_from([None, True, 17, 1.5, "", "warn", "x", "2026-01-31T12:00:00Z"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(NAMES, inner, max_size=3),
    max_leaves=5,
)


@settings(max_examples=200, deadline=None, derandomize=True)
@given(st.dictionaries(NAMES, VALUES))
def test_a_query_for_any_displayed_core_field_finds_the_line(value):
    line = line_of(value)
    for name, shown in core_of(line).items():
        query = parse_query(f'{name}="{shown}"')
        assert query.matches(line)
        assert Prefilter(query.required()).positions_in(line.text.encode()) != []
    assert line.layers == line_of(value).layers


@pytest.mark.parametrize("wrap", [str, *WRAPPERS.values()], ids=["bare", *WRAPPERS])
def test_a_query_for_any_displayed_field_of_a_sample_finds_the_line(wrap):
    for sample in SAMPLES:
        line = line_of(wrap(sample.text))
        shown = json.loads(interpret(line).other_json) | core_of(line)
        shown |= shown.pop("extra", {})
        if "message" in sample.fields:
            assert shown["message"] == sample.fields["message"]
        for name, value in shown.items():
            quote = "'" if '"' in str(value) else '"'
            assert parse_query(f"{name}={quote}{value}{quote}").matches(line), (name, line.text)


def test_the_traceback_of_an_otlp_line_is_shown_once():
    attributes = {"exception.stacktrace": "at pay\nKeyError: 7\n", "order": 7}
    found = interpret(line_of({"exception": "at pay\nKeyError: 7", "attributes": attributes}))
    assert json.loads(found.other_json) == {"attributes": {"order": 7}}


def test_a_time_without_a_zone_is_shown_unless_it_repeats_the_timestamp():
    line = line_of("2026-01-31 13:00:00 INFO paid")
    assert interpret(line, SAMPLE_SECOND * 1000).other_json == "{}"
    assert interpret(line, 0).other_json == '{"time":"2026-01-31 13:00:00"}'


def test_a_message_that_names_another_level_is_shown_as_it_was_written():
    message = '{"level":"error","msg":"no stock"}'
    assert interpret(line_of({"level": "INFO", "message": message})).message == message
    assert interpret(line_of({"level": "ERROR", "message": message})).message == "no stock"


def test_ids_of_zeros_are_not_a_trace():
    line = line_of({"trace_id": "0" * 32, "span_id": "0" * 16})
    assert core_of(line) == {}
    assert not parse_query("trace_id=* OR span_id=*").matches(line)


TRACEBACK = 'Traceback (most recent call last):\n\n> File "cart.py", line 3\n\nKeyError: 7'


@pytest.mark.parametrize("wrapper", ["kubectl", "compose", "docker", "journald", "rfc3164"])
def test_a_traceback_in_text_is_shown_apart_from_its_message(wrapper):
    line = line_of(WRAPPERS[wrapper](f"ERROR:    no stock\n{TRACEBACK}"))
    assert (interpret(line).message, interpret(line).exception) == ("no stock", TRACEBACK)
    assert parse_query('message="no stock" message=*KeyError* exception=*KeyError*').matches(line)


def test_a_loguru_line_shows_its_traceback_and_each_field_once():
    sample = next(sample for sample in SAMPLES if "record.level.name" in sample.fields)
    found = interpret(line_of(json.loads(sample.text) | {"text": f"no stock\n{TRACEBACK}\n"}))
    assert (found.time, found.exception) == ("2026-01-31T12:00:00.123Z", TRACEBACK)
    assert json.loads(found.other_json) == {"extra": {"status": 502}, "function": "pay", "line": 3}


@pytest.mark.parametrize(
    "fields", [{"stack": "staging"}, {"text": "tea", "record": {"name": "kim"}}, {"@fields": 3}]
)
def test_fields_that_only_share_their_names_with_a_format_are_ordinary(fields):
    line = line_of(fields)
    assert (core_of(line), json.loads(interpret(line).other_json)) == ({}, fields)
    assert not parse_query("exception=*").matches(line)


@pytest.mark.parametrize(
    ("rest", "fields"),
    [
        ("request_id=7f request_time=1.693", {"request_id": "7f", "request_time": "1.693"}),
        ('trace_id=7f urt="0.1, 0.2"', {"urt": "0.1, 0.2"}),
        ("HIT rt=0.250", {"rt": "0.250"}),
        ("status=404", {}),
        ("0.250", {}),
    ],
)
@pytest.mark.parametrize("in_docker", [False, True])
def test_the_pairs_after_an_access_line_are_searchable_fields(rest, fields, in_docker):
    text = f'[31/Jan/2026:12:00:00 +0000] "GET /?a=1 HTTP/1.1" 200 9 "-" "-" {rest}'
    wrapped = {"log": text, "stream": "stdout", "time": "2026-01-31T12:00:00Z"}
    line = line_of(wrapped if in_docker else text)
    other = json.loads(interpret(line).other_json)
    other.pop("stream", None)
    assert other.pop("rest") == rest
    assert other == {"method": "GET", "path": "/", "status": "200", "bytes": "9", **fields}
    assert {name: LineField(name).read(line).main_text for name in fields} == fields


@pytest.mark.parametrize(
    ("trace_id", "is_placeholder"),
    [("N/A", True), ("-", True), (0, True), ("%X{traceId}", True), ("4b60fd9ae504820", False)],
)
def test_a_placeholder_is_shown_as_the_trace_id_and_marked(trace_id, is_placeholder):
    found = interpret(line_of({"trace_id": trace_id}))
    assert (found.trace_id, found.is_trace_id_placeholder) == (str(trace_id), is_placeholder)
