"""The condition, the times and the levels of a parser's definition."""

import re
from datetime import UTC, datetime
from itertools import product

import pytest

from millstream.v1 import parser_service_pb2 as pb
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.parsers.definitions.definition import rule_of
from millstream_server.logs.parsers.definitions.notations import FormatError
from millstream_server.logs.parsers.definitions.times import rule_time_ns
from millstream_server.logs.parsers.matching.single_rule import meets_condition
from millstream_server.search.language.parser import parse_query


def rule(**options):
    defaults = {"syntax": pb.PARSER_SYNTAX_PATTERN, "format": "<time>|<level>"}
    return rule_of(pb.Parser(**defaults | options))


def ns(text):
    return text and int(datetime.fromisoformat(text).timestamp() * 1000) * 10**6


@pytest.mark.parametrize(
    "where",
    [
        "a=X",
        "a = x* AND b!='x y'",
        'a=* OR b=="x*" c=x',
        "NOT (a=x OR NOT (b=*y c!=x))",
        "(a=x OR b=x) NOT(b=x c=x)",
    ],
)
def test_a_condition_selects_the_same_lines_as_a_query(where):
    compiled, query = rule(where=where), parse_query(where)
    for values in product([b"x", b"X Y", b"x*", None], repeat=3):
        headers = [(name, value) for name, value in zip("abc", values, strict=True) if value]
        line = ParsedLine("logs", None, b"text", headers)
        assert meets_condition(compiled, line) == query.matches(line), headers


@pytest.mark.parametrize(
    ("layout", "zone", "text", "expected"),
    [
        ("", "Europe/Paris", "2025-07-01 12:00:00", "2025-07-01T10:00Z"),
        ("%d/%m/%y %I:%M %p", "", "02/01/25 12:30 AM", "2025-01-02T00:30Z"),
        ("%Y%j %T.%f%z", "Asia/Tokyo", "2025032 12:00:00.5-03:30", "2025-02-01T15:30:00.5Z"),
        ("%F %R %Z", "Asia/Shanghai", "2025-07-01 12:00 CST", "2025-07-01T04:00Z"),
        ("%F %R %Z", "", "2025-07-01 12:00 PDT", "2025-07-01T19:00Z"),
        ("%F %R %Z", "", "2025-07-01 12:00 XYZ", None),
        ("%F %R %Z", "Asia/Kathmandu", "2025-07-01 12:00 NPT", "2025-07-01T06:15Z"),
        ("%B %e %R", "", "December  1 12:00", "2025-12-01T12:00Z"),
        ("%m%d %R", "", "0229 12:00", "2024-02-29T12:00Z"),
        ("%T", "", "23:59:00", "2025-12-31T23:59Z"),
        ("%s", "", "1735689600500", "2025-01-01T00:00:00.5Z"),
        ("%F %R", "", "2025-02-30 12:00", None),
    ],
)
def test_a_time_is_read_with_its_layout_and_zone(layout, zone, text, expected):
    compiled = rule(time_layout=layout, time_zone=zone)
    assert rule_time_ns(compiled, text, UTC, ns("2026-01-01T00:05Z")) == ns(expected)


def test_the_names_of_levels_are_normalized():
    assert rule(levels={"W": "WARN", "E": "err"}).levels == (("e", "error"), ("w", "warning"))


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"name": "a b"}, "name has up to"),
        ({"syntax": 0}, "one of the syntaxes"),
        ({"where": "a=1 timeout"}, "column 5: expected a term"),
        ({"where": "a===1"}, "expected a term"),
        ({"where": "a= OR b=1"}, "expected a term"),
        ({"where": "(a=1"}, "parenthesis is missing"),
        ({"where": "level=error"}, "cannot select a parser"),
        ({"where": "status=5xx"}, "write 5*"),
        ({"where": "(a=1 OR b=1) " * 40}, "at most 32 alternatives"),
        ({"time_layout": "yyyy-MM-dd"}, "needs an hour and a minute"),
        ({"time_layout": "%Y-%M-%d %H:%M"}, "the minute twice"),
        ({"time_layout": "%R %Q"}, "unknown code %Q"),
        ({"time_zone": "Paris"}, "Paris is unknown"),
        ({"time_zone": "UTC", "format": "<a>"}, "needs a field named time"),
        ({"levels": {"E": "bad"}}, "'bad' is not a level"),
        ({"levels": {"E": "error", "e": "info"}}, "two levels"),
    ],
)
def test_an_invalid_definition_is_explained(options, problem):
    with pytest.raises(FormatError, match=re.escape(problem)):
        rule(**options)
