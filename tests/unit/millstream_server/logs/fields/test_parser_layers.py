"""The layer that a user's parser gives one line."""

import json

import pytest

from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.search.language.erasure_query import ErasureQuery
from tests.fakes.parsed_lines import rule
from tests.log_formats import WRAPPERS

BILLING = rule(levels={"E": "error"})
INVOICE = LineField("invoice")


def line_of(text, *rules, **headers):
    return ParsedLine("logs", None, text.encode(), list(headers.items()), ParserSet(rules))


@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_a_parser_reads_the_text_within_every_wrapper(wrapper):
    shown = interpret(line_of(WRAPPERS[wrapper]("E|17|no stock"), BILLING))
    assert (shown.level, shown.message) == ("ERROR", "no stock")
    assert json.loads(shown.other_json)["invoice"] == "17"


def test_the_fields_in_a_message_are_shown_although_its_object_has_a_level():
    shown = interpret(line_of('{"level":"error","message":"E|17|no stock"}', BILLING))
    assert (shown.message, shown.other_json) == ("no stock", '{"invoice":"17"}')


def test_a_line_that_does_not_match_is_read_as_before():
    text = "2026-01-31 12:00:00,123 WARN no stock"
    assert interpret(line_of(text, BILLING)) == interpret(line_of(text))


def test_further_lines_continue_the_message_and_no_other_field():
    line = line_of("lost|17\n  at pay", rule(format="<message>|<invoice>"))
    assert INVOICE.read(line).own_texts == ["17"]
    assert interpret(line).message.endswith("\n  at pay")


def test_a_format_may_include_a_guessed_wrapper_but_not_a_certain_one():
    spaced = rule(format="<_> | <invoice> | <message>")
    assert INVOICE.read(line_of("shop-1 | 17 | lost", spaced)).own_texts == ["17"]
    loose = rule(format="<invoice> <message>")
    assert INVOICE.read(line_of(WRAPPERS["cri"]("lost"), loose)).own_texts == []


def test_the_first_parser_by_name_that_matches_applies():
    rules = rule("c"), rule("b", format="<invoice>|<_>"), rule("a", format="#<invoice>")
    assert INVOICE.read(line_of("E|17|lost", *rules)).own_texts == ["E"]


def test_a_pair_selects_a_parser_only_if_the_source_lacks_its_field():
    billing = rule(where="service=billing")
    assert INVOICE.read(line_of("E|17|calling service=billing", billing)).own_texts
    assert not INVOICE.read(
        line_of("E|17|calling service=billing", billing, service=b"shop")
    ).own_texts


def test_an_erasure_finds_parsed_values_but_not_the_names_that_a_parser_gives_them():
    line = line_of("E|17|lost", BILLING)
    assert ErasureQuery("invoice=17", anywhere=True).erases(line)
    assert not ErasureQuery("invoice", anywhere=True).erases(line)
