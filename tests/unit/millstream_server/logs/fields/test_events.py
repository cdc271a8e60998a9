"""Events get none of the guesses for logs, and the values of logs can be read as written."""

import json
from random import Random

import numpy as np
import pytest
from msgspec import ValidationError, msgpack

from millstream_server.logs.columns.cells import IRREGULAR, as_readings
from millstream_server.logs.derived_fields.derived_cells import table_of
from millstream_server.logs.derived_fields.fields import field_for
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.name_counts import count_names
from millstream_server.logs.fields.bulk.names import LineNames
from millstream_server.logs.fields.bulk.nanos import line_nanos
from millstream_server.logs.fields.bulk.own_levels import own_levels
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.loki.streams import DETECTED_LEVEL, label_field, stream_label
from millstream_server.logs.fields.own_values.cells import counted_cell
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ONLY_EVENTS, ParserSet
from millstream_server.search.language.parser import parse_query
from tests.fakes.event_lines import MixedRecords
from tests.fakes.odd_lines import odd_lines
from tests.fakes.parsed_lines import rule

TRACE = 'Traceback (most recent call last):\n  File "a.py", line 1\nKeyError: 7'
DOCKER = {"log": '{"n":1}\n', "stream": "stdout", "time": "2026-01-31T12:00:00Z"}
ACCESS = {"remote_addr": "::1", "request": "GET /cart HTTP/1.1", "status": 502}


def encoded(value):
    return (value if isinstance(value, str) else json.dumps(value)).encode()


def event(value, headers=(), key=None):
    return ParsedLine("orders", key, encoded(value), headers, is_event=True)


def events(*values):
    return ParsedLines(RawLines.of(list(map(encoded, values))).with_parsers(ONLY_EVENTS))


@pytest.mark.parametrize(
    ("value", "name", "as_log", "as_event"),
    [
        ({"level": 50}, "level", ["ERROR"], ["50"]),
        ({"level": "warn"}, "level", ["WARNING"], ["warn"]),
        ({"tank": {"level": "fine"}}, "tank.level", ["DEBUG"], ["fine"]),
        ({"level": ["warn", "info"]}, "level", ["WARNING"], ["warn", "info"]),
        ({"severity": "high"}, "level", ["high"], []),
        ({"msg": "paid"}, "message", ["paid"], []),
        ({"message": "level=info msg=paid"}, "message", ["paid"], ["level=info msg=paid"]),
        ({"message": "paid n=1"}, "n", ["1"], []),
        ({"message": TRACE}, "exception", [TRACE], []),
        ({"attributes": {"n": 1}, "n": 2}, "n", ["2", "1"], ["2"]),
        ({"extra": {"n": 1}}, "extra.n", ["1"], ["1"]),
        ({"message": {"n": 1}}, "n", ["1"], []),
        ({"trace_id": "0" * 32}, "trace_id", [], ["0" * 32]),
        (DOCKER, "n", ["1"], []),
        (ACCESS, "path", ["/cart"], []),
        (ACCESS, "level", ["ERROR"], []),
        ('{"n":1,}', "n", ["1"], []),
        (' {"n":1,"extra":{"n":2}}', "n", ["1", "2"], ["1"]),
        ("level=error n=1", "n", ["1"], []),
        ("level=error msg=paid", "message", ["paid"], ["level=error msg=paid"]),
    ],
)
def test_a_name_in_an_event_is_only_its_member(value, name, as_log, as_event):
    field = LineField(name)
    assert field.read(ParsedLine("", None, encoded(value), ())).own_texts == as_log
    assert field.read(event(value)).own_texts == as_event
    assert field.read(event(value)).texts(with_mentions=True) == as_event
    assert events(value).column(name).values_of(np.arange(1))[0].own_texts == as_event


def test_an_event_has_its_key_and_headers_but_no_aliases_of_headers():
    line = event({}, [("level", b"err"), ("service.name", b"shop")], key=b"K7")
    found = {name: LineField(name).read(line).own_texts for name in ("level", "service", "key")}
    assert found == {"level": ["err"], "service": [], "key": ["K7"]}


@pytest.mark.parametrize(
    ("level", "query", "matches"),
    [
        ("ERROR", "level=error", True),
        ("warn", "level=warn", True),
        (50, "level=error", False),
        (50, "level>=warning", False),
        (50, "level=50", True),
        (50, "level>40", True),
    ],
)
def test_a_condition_on_the_level_of_an_event_compares_its_member(level, query, matches):
    assert parse_query(query).matches(event({"level": level})) == matches


def test_the_display_of_an_event_has_every_member_with_all_digits():
    text = (
        '{"time":"2026-01-31T12:00:00Z","level":50,"message":"paid","pid":7,'
        '"id":123456789012345678901234567890,"total":12345678901234567890.10}'
    )
    shown = interpret(event(text), 1769860800000)
    assert {field.name: value for field, value in shown.ListFields()} == {
        "structured": True,
        "other_json": text,
    }
    assert interpret(event({"a": 1}), extracted={"b": "2"}).other_json == '{"a":1,"b":"2"}'


def test_an_event_that_is_no_object_is_shown_as_its_text():
    shown = interpret(event(f"ERROR lost n=1\n{TRACE}"))
    assert (shown.message, shown.level, shown.exception) == (f"ERROR lost n=1\n{TRACE}", "", "")


@pytest.mark.parametrize("indent", ["", " "])
def test_the_members_of_events_are_listed_under_their_whole_names(indent):
    text = indent + json.dumps({"attributes": {"n": 1}, "ts": 2, "msg": "a=b"})
    names = {"attributes.n", "ts", "msg"}
    assert event(text).names() == names
    assert LineNames(events(text), bool, with_prefixes=True).counts.keys() == names
    assert count_names(events(text).raw).lines.keys() == names


def test_the_time_in_an_event_does_not_change_its_order():
    raw = RawLines.of([b'{"time":"2026-01-31T12:00:00.123456Z"}'] * 2)
    lines = ParsedLines(RawLines(raw.values, raw.headers, is_event=np.array([False, True])))
    assert line_nanos(lines, np.array([1769860800123] * 2)).tolist() == [456_000, 0]


def test_a_parser_of_the_topic_applies_only_to_its_log_lines():
    parsers = ParserSet([rule(format="<level>|<n>")])
    raw = RawLines.of([b"E|17"] * 2)
    lines = ParsedLines(RawLines(raw.values, raw.headers, parsers, np.array([False, True])))
    assert lines.cells("n").at(np.arange(2)) == ["17", None]
    assert [LineField("n").read(lines.line(row)).main_text for row in (0, 1)] == ["17", None]


def test_the_set_for_events_has_an_encoding_that_older_leaders_reject():
    assert NO_PARSERS.encoded == b""
    assert ONLY_EVENTS != NO_PARSERS
    assert ParserSet.decode(ONLY_EVENTS.encoded).reads_events
    with pytest.raises(ValidationError):
        msgpack.decode(ONLY_EVENTS.encoded, type=list[ParserRule])


@pytest.mark.parametrize(
    ("value", "name", "texts"),
    [
        ({"level": 50}, "level", ["50"]),
        ({"level": 50, "severity": "error"}, "level", ["50"]),
        ({"level": [50, 50, None]}, "level", ["50", "50"]),
        ({"lvl": "warn"}, "level", ["warn"]),
        ("level=warn msg=paid", "level", ["warn"]),
        (ACCESS, "level", []),
        ({"time": "10:30"}, "time", ["10:30"]),
        ({"message": "level=info msg=paid"}, "message", ["level=info msg=paid"]),
        ({"span_id": "0" * 16}, "span_id", ["0" * 16]),
    ],
)
def test_a_field_of_a_log_line_can_be_read_as_it_is_written(value, name, texts):
    line = ParsedLine("", None, encoded(value), ())
    assert field_for(f"@written.{name}", ()).read(line).own_texts == texts


@pytest.mark.parametrize(
    ("key", "query", "matches"),
    [
        (b'{"shop":{"id":7},"level":"warn"}', "@key.shop.id=7 @key.level===warn", True),
        (b'{"city":"K\\u00f6ln"}', "@key.city=Köln", True),
        (b'{"shop":8}', "@key.shop=7", False),
        (b"shop=7", "@key.shop=7 OR @key.message=*", False),
        (None, "@key.shop=*", False),
        (b'{"shop":8}', "@key.@topic=*", False),
    ],
)
def test_a_query_can_name_the_members_of_a_key(key, query, matches):
    assert parse_query(query).matches(event({"shop": 7}, key=key)) == matches


@pytest.mark.parametrize("seed", range(6))
def test_computed_cells_of_events_and_logs_equal_the_results_of_the_line_parser(seed):
    random = Random(seed)
    records = MixedRecords(random, odd_lines(random, 60))
    lines, rows = records.lines(), np.arange(60)
    levels = [counted_cell(LEVEL.read(line)) for line in lines]
    assert own_levels(records.parsed()).at(rows) == levels
    names = ("level", "severity", "message", "exception", "time", "span_id", "n")
    fields = [field_for(f"@written.{name}", ()) for name in names]
    fields += [field_for(name, ()) for name in ("@route", "@duration_ms", "@pattern")]
    label = label_field(DETECTED_LEVEL)
    table = table_of(records.parsed(), [label, *(field.name for field in fields)])
    for row, line in enumerate(lines):
        assert table.cells(label).at(rows)[row] in (IRREGULAR, stream_label(line, DETECTED_LEVEL))
    for field in fields:
        for line, cell in zip(lines, table.cells(field.name).at(rows), strict=True):
            if cell is not IRREGULAR:
                expected = field.read(line).own_texts or [None]
                assert [as_readings(cell).value] == expected, (field.shown_name, line.value)
