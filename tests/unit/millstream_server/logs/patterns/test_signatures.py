"""A signature keeps the statement of a line, and omits its values."""

import json

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.patterns.signatures import example_of, signature_of
from millstream_server.search.language.parser import parse_query


def line_of(value):
    return ParsedLine(
        "", None, (value if isinstance(value, str) else json.dumps(value)).encode(), ()
    )


@pytest.mark.parametrize(
    ("value", "level", "text"),
    [
        ("2026-01-31 12:00:00,123 WARN Order 7 took 1.5 ms.", "WARNING", "Order <*> took <*>."),
        ("<11>Jan 31 12:00:00 web cart[7]: no /srv/a on db.shop:54", "ERROR", "no <*> on <*>"),
        (
            '::1 - - [31/Jan/2026:12:00:00 +0000] "GET /orders/7?a=b HTTP/1.1" 502 1',
            "ERROR",
            "GET /orders/<*>",
        ),
        (
            'level=error msg="call failed" err="port 80 refused"',
            "ERROR",
            "call failed: port <*> refused",
        ),
        (
            {"level": 30, "msg": "mail kim@shop.de about 'green tea'"},
            "INFO",
            "mail <*> about '<*>'",
        ),
        ({"user": "kim", "action": "login", "n": 1}, "", "{action=login, n, user}"),
        ("job deadbeef on Sat Jan 31 12:00:00 2026", "", "job <*> on <*>"),
        ("due Sat, 31 Jan 2026, as 'a,b',\"id\":'c'", "", "due <*>, as '<*>',\"id\":'<*>'"),
        ("see http://shop/a,b, then", "", "see <*>, then"),
        ("订单123支付失败", "", "订单<*>支付失败"),
        ("Заказ 17 отменён", "", "Заказ <*> отменён"),
        ({"message": "a\x07\n\ud800 @ b"}, "", "a ? <*> b"),
        ("", "", '""'),
    ],
)
def test_the_values_of_a_line_are_generalized(value, level, text):
    assert signature_of(line_of(value)) == (level, text)


@pytest.mark.parametrize("filler", ["word ", "x", "语", "1,", "(a)"])
def test_a_huge_line_has_a_short_signature_with_both_of_its_ends(filler):
    line = line_of(f"Upload of {filler * 200_000} was refused")
    text = signature_of(line).text
    assert text.startswith("Upload of")
    assert text.endswith("was refused")
    assert len(text) <= 600
    assert len(example_of(line)) <= 300


@pytest.mark.parametrize(
    ("query", "matches"),
    [
        ('@pattern="Job <*> <*> failed"', True),
        ('@pattern!="Job <*> <*> failed"', False),
        ('@pattern==="Job <*> <*> failed"', False),
        ('@pattern==="Job backup <*> failed"', True),
        ('@pattern="Job backup <*> <*>"', False),
        ('pattern="Job backup <*> failed"', False),
        ("pattern=plaid pattern===plaid", True),
        ("@pattern=DOTS @pattern=d* @pattern=* @pattern===dots @pattern~^d @pattern!=x", True),
    ],
)
def test_a_query_matches_a_template_and_still_finds_fields_named_pattern(query, matches):
    line = line_of({"message": "Job backup 7 failed", "pattern": "plaid", "@pattern": "dots"})
    assert parse_query(query).matches(line) == matches


def test_the_example_of_an_access_line_has_its_status():
    line = line_of('::1 - - [31/Jan/2026:12:00:00 +0000] "GET /orders/7 HTTP/1.1" 502 1')
    assert example_of(line) == "GET /orders/7 HTTP/1.1 502"
