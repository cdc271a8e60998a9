"""Text that is pasted from a line or from the screen finds that line."""

import json

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.runtime.text.control_characters import visible
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan.prefilter.literals import Prefilter
from tests.fakes.memory_search import MemoryCluster

NESTED = json.dumps({"type": "job", "err": {"type": "Error", "all": [{"http": {"status": 502}}]}})


def finds(text, value):
    query, data = parse_query(text), value.encode("utf-8", "surrogateescape")
    is_candidate = Prefilter(query.required()).positions_in(data) != []
    return is_candidate and query.matches(ParsedLine("logs", None, data, ()))


@pytest.mark.parametrize("value", [NESTED, json.dumps({"log": NESTED, "stream": "stdout"})])
def test_pasted_json_finds_its_members_at_any_depth(value):
    for text in ('"type":"Error"', """'"type":"Error"'""", '{"http":{"status":502}}'):
        assert finds(text, value), text
    for text in ('"type":"Err"', '"http":502', '{"err":{"status":502}}', "type=Error"):
        assert not finds(text, value), text


async def test_a_nested_member_is_not_reported_as_a_missing_field():
    result = await MemoryCluster(logs=[[NESTED]]).search('"status": 502')
    assert (len(result.hits), list(result.progress.hints)) == (1, [])


@pytest.mark.parametrize(
    "text", ["m.go:7\tBoom", "C:\\temp\tGröße", "a\r\nb", "a\0\x07b", "a\u202e\x85b", "a\\tb"]
)
def test_text_with_displayed_escapes_finds_its_line(text):
    shown = visible(text)
    assert finds(f'"{shown}"', f"before {text} after")
    for query in (shown, f'note="{shown}"', f"note=*{shown[1:]}"):
        assert finds(query, json.dumps({"note": text})), query
        assert not finds(query, json.dumps({"note": "a b"})), query
    assert not finds(f'note="{shown}"', json.dumps({"note": f"{text}!"}))


def test_displayed_invalid_bytes_and_line_breaks_find_their_line():
    assert finds(r'"caf\xe9 au \xe2\x82 lait"', "caf\udce9 au \udce2\udc82 lait")
    assert finds('"first ↵ second"', "first\r\nsecond")
    assert finds(r"\t", "a\tb")


def test_the_advice_for_a_path_with_a_query_string_finds_the_line():
    line = '::1 - - [31/Jan/2026:12:00:00 +0000] "GET /pay?id=1 HTTP/1.1" 502 157'
    assert finds("path=/pay query=id=1", line)
