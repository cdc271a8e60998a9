"""``word=<502>`` finds a text that is not part of a longer word."""

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.search.language.erasure_query import ErasureQuery, has_vacuous_term
from millstream_server.search.language.parser import QueryError, hints_about, parse_query


def line_of(text, headers=()):
    return ParsedLine("logs", None, text.encode(), headers)


@pytest.mark.parametrize(
    ("query", "found", "not_found"),
    [
        ("word=<502>", ["502", "1502 502.", "a/502/b", "状态502", '{"n":502}'], ["1502", "502ms"]),
        ("word=<502>", [r'{"a":"x\n502"}'], ["id_502", "é502", '{"502":1}', '{"n":5020}']),
        ("word=<STRASSE>", ["die Straße"], ["Straßen"]),
        ("word=<10.0.0.1>", ["to 10.0.0.1:80"], ["10.0.0.17", "110.0.0.1"]),
        ("word=</cart>", ["api/cart?x"], ["/carts"]),
        ('(word=<"disk full"> OR x)', ["disk full!"], ["ramdisk full"]),
        ("paid NOT word=<7>", ["paid 77"], ["paid 7"]),
    ],
)
def test_a_whole_word_has_no_letter_or_digit_beside_it(query, found, not_found):
    term = parse_query(query)
    assert [text for text in (*found, *not_found) if term.matches(line_of(text))] == found


def test_a_whole_word_is_highlighted_and_required():
    term = parse_query("word=<oom>")
    assert list(term.matched_texts(line_of('{"a":"room","b":"OOM kill"}'))) == ["OOM"]
    assert term.required() == [["oom"]]


def test_an_erasure_finds_a_whole_word_inside_a_source_header():
    erasure = ErasureQuery("word=<ann>", anywhere=False)
    assert erasure.erases(line_of("x", [("file", b"/srv/ann/app.log")]))
    assert not erasure.erases(line_of("anna", [("file", b"/srv/anna/app.log")]))
    assert has_vacuous_term('word=<" ">')


@pytest.mark.parametrize(
    "query", ["word=<", "word=<>", 'word=<"">', "word=<5", "word=<a b>", "word=<a*>", "word=<a>b"]
)
def test_a_malformed_whole_word_is_rejected(query):
    with pytest.raises(QueryError, match="write a whole word as word=<502>"):
        parse_query(query)


def test_other_notations_of_a_whole_word_lead_to_this_one():
    with pytest.raises(QueryError, match="write word=<502>"):
        parse_query("message=<502>")
    for query in (r"\b502\b", r"\<502\>", "word(502)", "word:502"):
        assert [hint.text for hint in hints_about(query)] == [
            "To find a whole word, write `word=<502>`."
        ]


def test_a_field_may_still_be_called_word():
    assert parse_query('word="<a>" word!=<b> word<=z').matches(line_of('{"word":"<a>"}'))
