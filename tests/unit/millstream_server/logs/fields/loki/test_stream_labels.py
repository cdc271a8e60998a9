"""The labels, metadata and time that Loki's API gives to one line."""

import pytest

from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.loki import streams
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.search.language.parser import parse_query

DEFAULTS = {"topic": "logs", "service_name": "unknown_service", "detected_level": "unknown"}


def pushed(text, labels, **metadata):
    return ParsedLine("logs", None, text, PushedStream(labels).headers(123456, metadata.items()))


def produced(text, **headers):
    return ParsedLine("logs", None, text, list(headers.items()))


@pytest.mark.parametrize(
    ("line", "labels", "metadata"),
    [
        (produced(None), {}, {}),
        (produced(b'{"service":null,"host":""}'), {}, {}),
        (produced(b"level=WARNING service=A"), {"detected_level": "warn", "service_name": "A"}, {}),
        (produced(b'{"level":"FATAL"}'), {"detected_level": "fatal"}, {}),
        (produced(b"now connecting to host=db", host=b"web"), {"host": "web"}, {}),
        (produced(b'{"host":"a"}', host=b"b"), {"host": "a"}, {"host_extracted": "b"}),
        (produced(b"x", **{"1.é": b"v", "empty": b""}), {}, {"_1__": "v"}),
        (pushed(b"x", {"topic": "t", "a": ""}, id="7"), {"exported_topic": "t"}, {"id": "7"}),
        (pushed(b'{"service":"own"}', {"job": "j"}), {"job": "j", "service_name": "j"}, {}),
        (pushed(b'{"service":"own"}', {"a": "b"}), {"a": "b"}, {}),
        (pushed(b'{"host":"own"}', {}), {}, {}),
        (pushed(b"Jan  2 03:04:05 web sshd[7]: closed", {}), {}, {}),
        (pushed(b"x", {}, host="h", service="s"), {}, {"host": "h", "service": "s"}),
        (pushed(b"host=own", {"host.name": "h"}), {"host": "h", "host_name": "h"}, {}),
        (pushed(b"ERROR x", {"level": "info"}), {"level": "info", "detected_level": "info"}, {}),
        (pushed(b"ERROR x", {"level": "7"}), {"level": "7", "detected_level": "error"}, {}),
        (pushed(b"INFO x", {}, severity="WRN"), {"detected_level": "warn"}, {"severity": "WRN"}),
        (pushed(b'{"host":"own"}', {"host": "h"}), {"host": "h"}, {}),
        (pushed(b"x", {"level": "ERR"}), {"level": "ERR", "detected_level": "error"}, {}),
        (pushed(b"level=info", {}, detected_level="warn"), {"detected_level": "warn"}, {}),
        (pushed(b"x", {"a": "1"}, a="2"), {"a": "1"}, {"a_extracted": "2"}),
    ],
)
def test_labels_and_metadata_come_from_fields_and_headers(line, labels, metadata):
    labels = DEFAULTS | labels
    assert streams.stream_labels(line) == labels
    assert {name: streams.stream_label(line, name) for name in labels} == labels
    assert streams.structured_metadata(line.headers, labels) == metadata


def test_the_cache_of_labels_is_bounded_and_shares_no_level_between_lines():
    for number in range(streams._CACHED_STREAMS_MAX + 1):
        for level in ("info", "error"):
            line = pushed(f"level={level}".encode(), {"pod": str(number)})
            assert streams.stream_labels(line)["detected_level"] == level
    assert 0 < len(streams._cached_labels) <= streams._CACHED_STREAMS_MAX


@pytest.mark.parametrize("mark", [None, b"", b"2,0,5", b"1,0,1000000", b"1,0,-1", b"\xff"])
def test_a_line_with_a_malformed_reserved_header_was_not_pushed(mark):
    line = produced(b"x", app=b"shop", __stream__=mark)
    assert streams.stream_labels(line) == DEFAULTS
    assert streams.pushed_nanos(line.headers) is None


def test_a_search_sees_labels_and_metadata_but_not_the_reserved_header():
    line = pushed(b"paid", {"app": "shop", "detected_level": "warn"}, user="kim")
    assert parse_query("app=shop service=shop level>=warning user=kim").matches(line)
    assert not parse_query("123456 OR __stream__=*").matches(line)
    assert "__stream__" not in line.names()
    assert (interpret(line).service, interpret(line).level) == ("shop", "WARNING")


def test_pushed_nanoseconds_precede_those_of_the_line_and_derived_ones():
    value, time_ms, place = b'{"time":"2027-01-15T08:00:00.000007Z"}', 18 * 10**11, ("logs", 0, 0)
    assert streams.loki_nanos(value, PushedStream({}).headers(0), time_ms, place) == 0
    assert streams.loki_nanos(value, (), time_ms, place) == 7000
    first = streams.loki_nanos(b"x", (), time_ms, place)
    wrapping = [streams.derived_nanos("logs", 0, 999_998 - first + step) for step in range(3)]
    assert wrapping == [999_998, 999_999, 1]
