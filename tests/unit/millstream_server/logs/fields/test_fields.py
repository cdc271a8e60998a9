"""Queries find the fields of real-life lines."""

import json

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan.prefilter.literals import Prefilter
from tests.log_formats import WRAPPERS

ACCESS = '::1 - - [31/Jan/2026:12:00:00 +0000] "GET %s HTTP/1.1" 200 1'


def line_of(value, headers=()):
    text = value if isinstance(value, str) else json.dumps(value)
    return ParsedLine("logs", None, text.encode(), headers)


@pytest.mark.parametrize(
    ("value", "query"),
    [
        (
            "\x1b[31mERROR\x1b[0m payment refused \x1b[36muser\x1b[0m=kim",
            '"ERROR payment" user=kim',
        ),
        ({"level": "\x1b[31merror\x1b[39m", "message": "no stock"}, "stock level>=error"),
        ("Jan 31 12:00:00 web cart: #033[31mERROR#033[0m no stock", "level=error"),
        ('\ufeff{"user":"kim"}\r\n', "user=kim"),
        ("no stock\r\n", 'message="no stock"'),
        ({"message": "no stock\n", "cause": "tea\r\n"}, 'message="no stock" cause=tea'),
        (r'msg=failed err="Get \"/items\": refused"', "err~refused 'Get \"/items\"'"),
        ({"message": "login failed user=kim"}, "user=kim"),
        ({"message": "login failed user=kim", "user": "root"}, "user!=kim user=root"),
        ('level=info msg="login failed user=kim"', "user=kim"),
        ("sent to=kim, and more", 'to=kim "to=kim,"'),
        ("type=USER_AUTH msg=audit(1767225600.101:77): res=failed", "message~failed"),
        (
            "2026-01-01 00:00:01 ERROR it failed event=upload",
            "message~^2026.*failed event=upload",
        ),
        ('{"msg":"cannot decode","msg":"m-17"}', "decode m-17"),
        ('{"a":{"id":"order","id":"parcel"}}', "a.id=order a.id=parcel"),
        (r'{"id":"order","id":"\u003a"}', "id=order"),
        ({"level": "INFO", "message": '::1:5 - "GET /a?b=1 HTTP/1.1" 500'}, "status>=500 path=/a"),
        ({"message": json.dumps({"msg": "Größe"})}, "größe"),
        ({"level": 50}, "level>=50 level=error"),
        ('2026-01-31T12:00:00Z\terror\tno stock\t{"user": "kim"}', "user=kim"),
        (ACCESS % "/a?status=open&id=7", "query=*status=open* status!=open id=7 status=200"),
    ],
)
def test_a_query_finds_what_a_reader_sees(value, query):
    assert parse_query(query).matches(line_of(value))


@pytest.mark.parametrize(
    ("text", "value"),
    [
        *((form % "path=/a", "/a") for form in ("%s, b", "R{n=1,%s}", "[%s]", "(%s; b)", "to %s.")),
        ("(path=f(x))", "f(x)"),
        ("R(path='a b', n=1)", "a b"),
        ("path=/a?b=1&c=2", "/a?b=1&c=2"),
        ("path=..", ".."),
        ("msg=exact path=/a.", "/a."),
        (r'path="C:\new\dir"', r"C:\new\dir"),
        (ACCESS % "/a?path=/b", "/a"),
        (ACCESS % "/a b", "/a b"),
    ],
)
def test_a_value_is_counted_once_and_without_the_punctuation_around_it(text, value):
    assert LineField("path").read(line_of(text)).own_texts == [value]


def test_a_word_is_found_in_the_value_of_a_header():
    line = line_of({"message": "out of memory"}, [("k8s.pod.name", b"cart-7d9f")])
    assert parse_query("cart-7d9f NOT k8s").matches(line)


def test_a_word_matches_the_header_of_a_collector_only_as_a_whole():
    line = line_of("started", [("file", b"/var/log/error.log"), ("host", b"Web-1")])
    assert parse_query("web-1 NOT web NOT error file=*error.log").matches(line)


def test_a_field_of_the_line_overrides_the_header_of_a_collector():
    line = line_of({"hostname": "a", "user": "a"}, [("host", b"b"), ("user", b"b")])
    assert parse_query("host=a host!=b headers.host=b user=a user=b").matches(line)
    assert LineField("host").read(line).own_texts == ["a"]


@pytest.mark.parametrize(
    "text", ["calling service=db host=db", "name | price", "2026-01-31T12:00:00Z request failed: x"]
)
def test_a_sentence_does_not_override_the_header_of_a_collector(text):
    line = line_of(text, [("service", b"cart"), ("host", b"web")])
    assert parse_query("service=cart host=web").matches(line)


@pytest.mark.parametrize("before", ["", "ERROR no stock\n"])
@pytest.mark.parametrize(
    "trace",
    [
        'Traceback (most recent call last):\n  File "cart.py", line 3\nKeyError: 7',
        "shop.NoStock: tea\n\tat Cart.pay(Cart.java:3)",
        "panic: no stock\n\ngoroutine 1 [running]:\nmain.pay()",
        "main.pay\n\t/shop/cart.go:42",
        "Uncaught NoStock in cart.php:3\nStack trace:\n#0 {main}",
    ],
)
def test_a_stack_trace_in_a_message_is_the_exception(before, trace):
    prefilter = Prefilter(parse_query("exception=*").required())
    for wrap in (str, *WRAPPERS.values()):
        assert LineField("exception").read(line_of(wrap(before + trace))).texts(
            with_mentions=True
        ) == [trace]
        assert prefilter.positions_in(wrap(before + trace).encode()) != []


@pytest.mark.parametrize("wrapper", ["message", "docker", "journald", "journald-bytes"])
def test_a_json_line_has_the_same_message_within_a_json_wrapper(wrapper):
    text = json.dumps({"msg": "no stock", "took": 502})
    for line in (line_of(text), line_of(WRAPPERS[wrapper](text))):
        assert set(LineField("message").read(line).texts(with_mentions=True)) == {"no stock"}
        assert not parse_query(r'message~"\b502\b"').matches(line)
        assert parse_query("502 took=502").matches(line)


def test_wrapped_json_without_a_message_is_the_message():
    line = line_of({"message": json.dumps({"took": 502})})
    assert parse_query(r'message~"\b502\b"').matches(line)


def test_a_pasted_member_finds_the_whole_text_of_a_wrapped_json_line():
    wrapped = json.dumps({"message": json.dumps({"msg": "no stock"})})
    assert parse_query(wrapped).matches(line_of(wrapped))
