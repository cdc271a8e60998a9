"""A parser never reads a line worse than the built-in formats do, and it may describe JSON."""

import json
from itertools import product

import numpy as np
import pytest

from millstream.v1 import parser_service_pb2 as pb
from millstream_server.logs.entries.reader import EntryReader
from millstream_server.logs.entries.source_parsers import ParserSource
from millstream_server.logs.fields.extraction.layer_levels import layer_rank
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.masking.format_fields import FormatFields
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from tests.fakes.odd_lines import check_extraction
from tests.fakes.parsed_lines import ParsedRecords, rule
from tests.log_formats import SAMPLE_SECOND, SAMPLES, WRAPPERS

TRACEBACK = 'Traceback (most recent call last):\n  File "a.py", line 3, in pay\nKeyError: 7'
TEXTS = [
    *(sample.text for sample in SAMPLES),
    "level=error order=7 giving up",
    "2026-01-31 12:00:00 ERROR [cart] info: none",
    f"2026-01-31 14:00:00.5 +0200 ERROR no stock\n{TRACEBACK}",
    "2026-01-31 20:00:00 SGT ERROR no stock",
    "Jan 31, 2026 12:00:00 PM shop.Cart pay\nSEVERE: no stock",
    "2026-01-31 12:00:00.123 UTC [7] ERROR:  no stock\n2026-01-31 12:00:00.123 UTC [7] HINT:  buy",
]
LOOSE_FORMATS = [
    *({"format": text} for text in ("<a> <b>", "<a> <message>", "<level> <message>")),
    *({"format": text} for text in ("<time> <a> <b> <message>", "<time> <level> <message>")),
    *({"format": text} for text in ("[<time>] <message>", "<level>: <message>")),
    {"format": "<time><a> <message>", "time_layout": "%Y-%m-%d %H:%M:%S"},
    {"format": "<time> <a> <message>", "time_zone": "UTC"},
    {"format": r"(?P<time>\d\d:\d\d:\d\d)", "time_layout": "%T", "syntax": pb.PARSER_SYNTAX_REGEX},
]
NGINX = rule(
    syntax=pb.PARSER_SYNTAX_NGINX,
    format="""log_format short escape=json '{"t":"$time_iso8601","ip":"$remote_addr",'
        '"r":"$request","s":$status,"ua":"$http_user_agent"}';""",
)
PYTHON = rule(
    syntax=pb.PARSER_SYNTAX_PYTHON,
    format='{"at": "%(asctime)s", "sev": "%(levelname)s", "message": "%(message)s"}',
)
each_loose_format = pytest.mark.parametrize("options", LOOSE_FORMATS, ids=str)


def records_of(texts, parser):
    return ParsedRecords(
        ([text.encode() for text in texts], [()] * len(texts)), ParserSet([parser])
    )


def entries_of(texts, *rules):
    reader = EntryReader(parsers=ParserSource(lambda: ParserSet(rules), ()))
    now_ms = (SAMPLE_SECOND + 9 * 86_400) * 1000
    entries = reader.feed("\n".join([*texts, ""]).encode(), now_ms) + reader.finish(now_ms)
    return [(entry.value.decode(), entry.timestamp_ms) for entry in entries]


def check_fields(texts, parser, expected):
    """Compare each line with its expected fields, alone and in bulk."""
    records = records_of(texts * 24, parser)
    lines = records.parsed()
    for name in expected[0]:
        values = lines.column(name).values_of(np.arange(len(texts)))
        for row, fields in enumerate(expected):
            single = LineField(name).read(records.line(row))
            assert single.own_texts == values[row].own_texts == [fields[name]], texts[row]


@pytest.mark.slow
@each_loose_format
def test_a_line_keeps_its_built_in_level_unless_the_parser_finds_one(options):
    records = records_of([*TEXTS, *map(WRAPPERS["journald"], TEXTS)], rule(**options))
    for line in records.lines():
        built_in = LEVEL.read(line.without_parsers()).rank
        if built_in is not None and line.parser_depth is not None:
            stated = layer_rank(line.layers[line.parser_depth])
            assert LEVEL.read(line).rank == (built_in if stated is None else stated), line.text
    check_extraction(["level"], records)


@each_loose_format
def test_a_dated_entry_keeps_its_lines_and_its_time(options):
    parser = rule(**options)
    dated = [text for text in TEXTS if entries_of([text])[0][1] // 1000 == SAMPLE_SECOND]
    assert [text for text in dated if entries_of([text], parser) != entries_of([text])] == []
    assert entries_of(dated, parser) == entries_of(dated)


@pytest.mark.parametrize(
    ("layout", "time"),
    [
        ("%d/%m/%Y %T", "01/02/2026 14:00:00"),
        ("%-d/%-m/%Y %I:%M:%S %p", "1/2/2026 2:00:00 PM"),
        ("%D %T", "02/01/26 14:00:00"),
        ("%Y-%d-%m %T", "2026-01-02 14:00:00"),
        ("%d-%m %T", "01-02 14:00:00"),
        ("%d%m%y %H%M%S", "010226 140000"),
    ],
)
def test_the_zone_beside_a_time_applies_with_the_order_of_the_layout(layout, time):
    parser = rule(format="<time> <zone> <message>", time_layout=layout, time_zone="Asia/Tokyo")
    for count in (1, 40):
        entries = entries_of([f"{time} +0200 paid"] * count, parser)
        assert [time_ms for _, time_ms in entries] == [(SAMPLE_SECOND + 86_400) * 1000] * count


@pytest.mark.parametrize("width", range(1, 9))
def test_each_line_with_a_truncated_or_unknown_level_is_an_entry(width):
    layout = f"%(levelname)-{width}.{width}s [%(name)s] %(message)s"
    parser = rule(syntax=pb.PARSER_SYNTAX_PYTHON, format=layout)
    levels = ["DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL", "AUDIT"[:width]]
    texts = [layout % {"levelname": level, "name": "db", "message": "step"} for level in levels]
    assert [text for text, _ in entries_of(texts * 3, parser)] == texts * 3
    check_fields(texts, parser, [{"level": level} for level in levels])


def test_a_format_of_nginx_that_writes_json_adds_the_usual_fields_to_the_members():
    members = {"t": "2026-01-31T12:00:00+00:00", "ip": "::1", "r": "GET /a?b HTTP/1.1", "s": 502}
    usual = {"level": "ERROR", "path": "/a", "client": "::1", "ip": "::1", "message": members["r"]}
    texts, expected = [], []
    for agent, wrap in product(("curl", 'a "b"'), (str, *WRAPPERS.values())):
        texts.append(wrap(json.dumps(members | {"ua": agent}, separators=(",", ":"))))
        expected.append(usual | {"user_agent": agent})
    check_fields(texts, NGINX, expected)
    assert entries_of(texts[:1], NGINX) == [(texts[0], SAMPLE_SECOND * 1000)]
    fields = FormatFields(["client"], ParserSet([NGINX]))
    assert {found.value for found in fields.find(texts[0].encode(), ())} == {b"::1"}


def test_a_python_format_that_writes_json_also_reads_the_lines_that_are_invalid():
    messages = ["paid", 'no "tea"', r"C:\data", "two\nlines", "failed"]
    start = '{"at": "2026-01-31 12:00:00,000", "sev": "ERROR", "message": "'
    texts = [f'{start}{message}"}}' for message in messages]
    texts[-1] += f"\n{TRACEBACK}"
    assert entries_of(texts * 3, PYTHON) == [(text, SAMPLE_SECOND * 1000) for text in texts * 3]
    check_fields(texts, PYTHON, [{"level": "ERROR", "message": message} for message in messages])
    check_fields(texts[-1:], PYTHON, [{"exception": TRACEBACK}])


def test_a_parser_sees_the_whole_text_of_an_object_with_a_trailing_comma():
    check_fields(['{"n":7},'], rule(format='{"n":<order>},'), [{"order": "7", "n": "7"}])


@pytest.mark.parametrize(
    ("pattern", "layout", "text"),
    [
        ("<time> <message>", "%F %T", "2026-01-31 12:00:00 +10 points"),
        ("<time> <message>", "%F %T", "2026-01-31 12:00:00 +1000 points"),
        ("<time> <_> <message>", "%F %T", "2026-01-31 12:00:00 -12 points"),
        ("<time> <change> <message>", "%F %T", "2026-01-31 12:00:00 -1200 points"),
        ("<time> <region> <message>", "%F %T", "2026-01-31 12:00:00 WEST paid"),
        ("<time>-<worker> <message>", "%F %T", "2026-01-31 12:00:00-03 paid"),
        ("<time>,<status> <message>", "%F %T", "2026-01-31 12:00:00,200 paid"),
        ("<time> <pid> <message>", "%a %b %d %T", "Sat Jan 31 12:00:00 2011 paid"),
        ("<time> <_> <message>", "%a %b %d %T", "Sat Jan 31 12:00:00 2011 paid"),
        ("<time> <message>", "%a %b %d %T", "Sat Jan 31 13:00:00 CET 2011 paid"),
        ("<time> <zone> <message>", "%F %T", "2026-01-31 22:00:00 +1000 paid"),
        ("<time> <_> <message>", "%F %T", "2026-01-31 22:00:00 +1000 paid"),
        ("<time> <message>", "%F %T", "2026-01-31 22:00:00 +10:00 paid"),
    ],
)
def test_a_time_includes_only_the_unmistakable_text_after_it(pattern, layout, text):
    parser = rule(format=pattern, time_layout=layout, time_zone="UTC")
    for count in (1, 40):
        assert entries_of([text] * count, parser) == [(text, SAMPLE_SECOND * 1000)] * count


def test_a_process_id_before_a_time_of_day_is_no_date():
    parser = rule(format="<pid> <time> <message>", time_layout="%T", time_zone="UTC")
    entries = entries_of(["1012 12:00:00 paid", "7 12:00:00 paid"] * 20, parser)
    assert {time_ms for _, time_ms in entries} == {(SAMPLE_SECOND + 9 * 86_400) * 1000}
