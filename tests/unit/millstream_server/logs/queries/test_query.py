"""The query language: which lines a query matches, and how it reports mistakes."""

import json

import pytest

from millstream_server.logs.line.fields import Line
from millstream_server.logs.queries.language.parser import QueryError, parse_query
from millstream_server.logs.queries.scanning.needles import Prefilter

LINE = {
    "time": "2026-01-31T12:00:00.000Z",
    "level": "WARN",
    "message": "GET /orders?id=7 was not found: f(x) Größe",
    "service": "shop",
    "amount": 5.0,
    "status": 404,
    "paid": False,
    "nothing": None,
    "user name": "Ada",
    "http": {"method": "GET"},
    "items": [{"id": 1}, {"id": 2}],
    "attributes": {"request.id": "7f3a", "ns": 1769860800000000001},
    "extra": {"retries": 3},
}


def matches(text, value=LINE, key=b"web-1", headers=(("host.name", b"web-1"),)):
    data = value if isinstance(value, bytes) else json.dumps(value).encode()
    query = parse_query(text)
    found = query.matches(Line("logs.shop", key, data, headers))
    stored = b"".join([data, key, *(name.encode() + content for name, content in headers)])
    assert not found or Prefilter(query.required()).positions_in(stored) != []
    return found


@pytest.mark.parametrize(
    "text",
    [
        *("orders", "ORDERS get", "not found", '"was not found"', "'was not'", "größe", "404"),
        *("/orders?id=7", "f(x)", "(f(x))", "ord*found", "NOT(payments)", "NOT NOT shop"),
        *("service=shop", "service = SHOP", "service==shop", "service=sh*", "service!=cart"),
        *("level=warning", "level>=warn", "level<error", "level>INFO", "level!=error"),
        *("amount=5", "amount=5.00", "amount>4.5", "status>=400 status<500", "paid=false"),
        *("nothing=null", "http=*", "missing!=x", "missing!=*", '"user name"=ada'),
        *("http.method=get", "items.id=2", "request.id=7f3a", "attributes.request.id=7f3a"),
        *("retries>2", "ns>1769860800000000000", "time>=2026-01-31 time<2026-02"),
        *("key=web-1", "headers.host.name=web-1", "host=web-1", "@topic=logs.*"),
        *(
            r"message~^GET\s/(orders|carts)",
            r'message~"id=\d+ was"',
            "message!~^get",
            r"message~f\(",
        ),
        *("cart OR shop", "cart shop OR orders", "shop AND (cart OR orders)"),
    ],
)
def test_these_queries_match(text):
    assert matches(text)


@pytest.mark.parametrize(
    "text",
    [
        *("message", '"found not"', "found*orders", "shop cart", "NOT shop", "service=sho"),
        *('service="sh*"', "level>=error", "level=info", "status>1000", "service>5", "amount=50"),
        *("nothing=*", "missing=*", "missing<5", "method=get", "Service=shop", "message~^get"),
        *("cart AND (shop OR orders)", "NOT cart cart", "service=sho*hop"),
    ],
)
def test_these_queries_do_not_match(text):
    assert not matches(text)


def test_the_core_fields_are_found_under_the_names_of_other_senders():
    line = {"event": "paid", "severity": "Error", "host": {"name": "db-1"}}
    headers = (("service.name", b"shop"), ("process.pid", b"12"))
    assert matches("message=paid level=error host=db-1 service=shop pid=12", line, headers=headers)


@pytest.mark.parametrize(
    ("line", "is_error"),
    [
        ({"level": "FEHLER", "severity_number": 17}, True),
        ({"level": "AUDIT", "severity_number": 20, "extra": {"level": "info"}}, True),
        ({"severity_number": 24}, True),
        (b'{"level":"AUDIT","severity_number" :\n17 }', True),
        ({"level": "AUDIT", "extra": {"level": "error"}}, True),
        ({"level": "AUDIT", "severity_number": 16, "extra": {"level": "error"}}, False),
        ({"level": "AUDIT", "severity_number": [17]}, False),
        ({"level": "AUDIT", "severity_number": 170}, False),
        ({"level": "INFO", "severity_number": 17}, False),
        ({"level": "INFO", "extra": {"level": "error"}}, False),
    ],
)
def test_a_line_has_one_level_which_may_come_from_its_severity_number(line, is_error):
    assert matches("level>=error", line) == is_error
    assert matches("level>=error OR nowhere", line) == is_error


@pytest.mark.parametrize("more", [b"", b'{"level":"warn","severity_number":14,"a":1}'])
def test_lines_with_a_lower_severity_number_are_not_parsed(more):
    data = b'{"level": "info", "severity_number": 9}' + more
    assert Prefilter(parse_query("level>=error").required()).positions_in(data) == []


def test_a_bare_name_is_found_in_a_message_that_is_an_object():
    assert matches("order=7 message.order=7 message=obj", {"message": {"msg": "obj", "order": 7}})
    assert not matches("order=7", {"message": "order=7"})


def test_a_line_that_is_not_json_is_found_by_its_text_and_its_pairs():
    line = b'{broken \xff level=error msg="disk full" took=12'
    assert matches('broken level>=warning message="disk full" took>10', line)
    assert matches("message~^Jan", b"Jan 31 sshd: accepted")
    assert not matches("level=info", line)


def test_a_deeply_nested_line_is_searched_as_text():
    assert matches("needle", b'{"a":' * 100_000 + b'"needle"')


def test_only_reversible_changes_of_case_are_ignored():
    assert matches("école", {"message": "ÉCOLE"})
    assert not matches("5k", {"message": "5\N{KELVIN SIGN}"})


def test_the_matched_texts_keep_their_spelling():
    query = parse_query("GRÖ service=SHOP message~id=. NOT cart (nope OR get)")
    line = Line("t", None, json.dumps(LINE).encode(), ())
    assert set(query.matched_texts(line)) == {"Grö", "shop", "id=7", "GET"}


def test_an_empty_query_has_no_terms():
    assert parse_query("  ") is None


@pytest.mark.parametrize(
    ("text", "position", "problem"),
    [
        ('a "b', 2, "quote is not closed"),
        ("a (b OR c", 2, "parenthesis is not closed"),
        ("a b)", 3, "parenthesis was not opened"),
        ("a OR", 4, "missing at the end"),
        ("a AND OR b", 6, "missing before OR"),
        ("()", 1, "missing before )"),
        ("level>=", 7, "value is missing after >="),
        ("(a=) b", 3, "value is missing after ="),
        (">=5", 0, "field name is missing"),
        ("level>=warnin", 7, "'warnin' is not a level"),
        ("a~[b", 2, "not a valid RE2 expression"),
        (r"a~(b)\1", 2, "not a valid RE2 expression"),
        ("a~" + "b" * 1001, 2, "at most 1000 characters"),
        (r"a~\pL{1000}", 2, "too large"),
        ("a~b " * 9, 34, "at most 8 regular expressions"),
        ("(" * 1000, 33, "32 levels"),
        ("a " * 201, 400, "at most 200 terms"),
        ("a" * 8193, 8192, "at most 8192 characters"),
    ],
    ids=lambda value: str(value)[:20],
)
def test_a_mistake_is_reported_with_its_position(text, position, problem):
    with pytest.raises(QueryError) as raised:
        parse_query(text)
    assert problem in str(raised.value)
    assert raised.value.position == position


def test_the_unicode_classes_of_all_regular_expressions_are_limited():
    half = "a~" + r"\pL\P{Greek}" * 8
    assert parse_query(f"{half} {half}") is not None
    with pytest.raises(QueryError, match="at most 32 Unicode classes"):
        parse_query(rf"{half} {half}\pN")
