"""A visitor cannot change the fields of an access line through the text of a request."""

from itertools import product

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.parsers.definitions.notations import compile_format
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.search.language.parser import parse_query
from tests.fakes.odd_lines import ACCESS_LINE, MISLEADING_REQUESTS, Records, check_extraction
from tests.log_formats import WRAPPERS

HEADERS = [("service", b"web"), ("host", b"edge")]


@pytest.mark.parametrize("text", MISLEADING_REQUESTS)
def test_a_request_adds_nothing_to_the_fields_of_the_format_and_the_headers(text):
    for value in (text, WRAPPERS["docker"](text)):
        line = ParsedLine("", None, value.encode(), HEADERS)
        assert parse_query("status!=200 path!=/health level=error").matches(line)
        for name, expected in {"status": "500", "service": "web", "host": "edge"}.items():
            assert (
                LineField(name).read(line).texts(with_mentions=True)
                == LineField(name).read(line).own_texts
                == [expected]
            )


def test_other_parameters_of_a_request_are_found():
    text = ACCESS_LINE.format("GET /a?q=clock&user=kim&key=7 HTTP/1.1", "c")
    line = ParsedLine("", b"edge", text.encode(), HEADERS)
    assert parse_query("q=clock user=kim key=edge key!=7").matches(line)


@pytest.mark.parametrize(
    ("syntax", "text"), [("nginx", '"$request" $status'), ("pattern", '"<_> <path> <_>" <status>')]
)
def test_a_request_adds_nothing_to_the_status_that_a_parser_finds(syntax, text):
    parsers = ParserSet([compile_format(syntax, text)])
    line = ParsedLine("", None, b'"GET /a?status=999 HTTP/1.1" 200', (), parsers)
    assert LineField("status").read(line).texts(with_mentions=True) == ["200"]


def test_the_bulk_parser_ignores_the_pairs_of_access_lines_only():
    texts = [*MISLEADING_REQUESTS, *(text.partition("]")[2] for text in MISLEADING_REQUESTS)]
    wrapped = [wrap(text).encode() for wrap in (str, *WRAPPERS.values()) for text in texts]
    values, headers = zip(*product(wrapped, [[], HEADERS]), strict=True)
    fields = ["level", "host", "service", "status", "path", "n"]
    check_extraction(fields, Records(list(values), list(headers)))
