"""Invisible characters, typos in a format and unusual escapes do not cost a line its fields."""

import json
from datetime import UTC

import pytest

from millstream_server.logs.entries.reader import EntryReader
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.times.line_time import line_time_ns
from millstream_server.logs.formats.table import FORMATS
from millstream_server.logs.formats.text import NO_BREAK_SPACES
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan.prefilter.literals import Prefilter
from tests.fakes.odd_lines import Records, check_extraction
from tests.log_formats import SAMPLE_SECOND, WRAPPERS
from tests.masked_records import masked_lines

ACCESS = '10.0.0.7 - - [31/Jan/2026:12:00:00 +0000] "GET / HTTP/1.1" 200 9'


def line_of(text):
    return ParsedLine("logs", None, text.encode(), ())


def level_and_time(text):
    return LEVEL.read(line_of(text)).rank, line_time_ns(text, UTC, SAMPLE_SECOND * 10**9)


def check_search(query, texts):
    term = parse_query(query)
    prefilter = Prefilter(term.required())
    for text in texts:
        assert term.matches(line_of(text)), text
        assert prefilter.positions_in(text.encode() + b"\0" * 2000) != [], text


def flawed(text):
    if text.startswith("{"):
        yield from (text[:-1] + ", }", text + ",", text.replace('":', '":\xa0'))
    yield from (text.replace(" ", space) for space in NO_BREAK_SPACES)
    yield from (f"{text[:at]}\xa0{text[at + 1 :]}" for at, each in enumerate(text) if each == " ")


@pytest.mark.parametrize("row", FORMATS, ids=lambda row: row.name)
def test_a_sample_with_a_no_break_space_or_a_trailing_comma_keeps_its_level_and_time(row):
    for sample in row.samples:
        texts = list(flawed(sample.text))
        expected = level_and_time(sample.text)
        assert [text for text in texts if level_and_time(text) != expected] == []
        texts += map(WRAPPERS["docker"], texts[:5])
        check_extraction(["level", "time"], Records([text.encode() for text in texts]))
        if sample.level:
            check_search(f"level={sample.level}", texts)


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize(
    "entry",
    [
        "Jan 31, 2026 12:00:00\u202fPM shop.Cart pay\nSEVERE: no stock",
        "2026-01-31 13:00:00\xa0+0100 ERROR no stock",
        '{"time":"2026-01-31T12:00:00Z","level":"error",}',
        '{"time":"[31/Jan/2026:12:00:00 +0000]","request":"/","status":"502"}',
    ],
)
def test_a_reader_finds_the_time_of_a_flawed_entry(entry, count):
    reader = EntryReader()
    now_ms = (SAMPLE_SECOND + 9999) * 1000
    entries = reader.feed(f"{entry}\n".encode() * count, now_ms) + reader.finish(now_ms)
    assert entries == [(entry.encode(), SAMPLE_SECOND * 1000, ())] * count


def test_the_values_of_a_flawed_line_stay_as_they_are_written():
    for text in ("12:00:00\xa0ERROR a\xa0b,}", '{"message":"a\xa0b,}","tags":[1,],}'):
        assert LineField("message").read(line_of(text)).own_texts == ["a\xa0b,}"]


@pytest.mark.parametrize(
    ("field", "text", "secret"),
    [
        ("client", ACCESS.replace(" ", "\xa0"), "10.0.0.7"),
        ("path", ACCESS.replace(" / ", " /a\xa0b "), "/a\xa0b"),
        ("user", '{"user":"kim",}', "kim"),
        ("message", '{"user":"kim",}', '{"user":"kim",}'),
        ("path", json.dumps({"request": "GET /kim?a HTTP/1.1", "status": 200}), "/kim"),
    ],
)
def test_a_mask_finds_a_field_of_a_flawed_line(field, text, secret):
    masked = masked_lines(MaskRule("x", fields=(field,)), [text])
    assert masked == [text.replace(secret, "MASKED-x")]


def test_the_structured_data_of_syslog_has_its_own_escapes():
    text = r'<11>1 - web backup 7 - [job@1 folder="C:\\data\new" tags="[abc\]" say="\"hi\""] full'
    values = [LineField(name).read(line_of(text)).own_texts for name in ("folder", "tags", "say")]
    assert values == [[r"C:\data\new"], ["[abc]"], ['"hi"']]
    check_search('tags="[abc]"', [text])


@pytest.mark.parametrize(
    ("end", "value"), [('?q=" "curl"', ""), ('?q=", host: "shop"', ""), ('?q="tea" "curl"', "tea")]
)
def test_the_closing_quote_of_a_url_does_not_open_the_value_of_its_last_parameter(end, value):
    text = f'{ACCESS} "https://shop/{end} n=1'
    assert LineField("q").read(line_of(text)).own_texts == [value]
    check_extraction(["q", "n"], Records([text.encode()]))
