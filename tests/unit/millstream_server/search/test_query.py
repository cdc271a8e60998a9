"""The query language: which lines a query matches, and how it reports mistakes."""

import json
from itertools import product

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.formats.folding import FOLDS_TO_ASCII, fold
from millstream_server.search.language.parser import QueryError, parse_query
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.terms.values import quoted_value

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
    found = query.matches(ParsedLine("logs.shop", key, data, headers))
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
    assert matches("order=7", {"message": "order=7"})


def test_a_line_that_is_not_json_is_found_by_its_text_and_its_pairs():
    line = b'{broken \xff level=error msg="disk full" took=12'
    assert matches('broken level>=warning "disk full" took>10', line)
    assert matches("message~^Jan", b"Jan 31 sshd: accepted")
    assert not matches("level=info", line)


def test_a_deeply_nested_line_is_searched_as_text():
    assert matches("needle", b'{"a":' * 100_000 + b'"needle"')


@pytest.mark.parametrize(
    "spellings",
    [
        ("école", "ÉCOLE"),
        ("σοφός", "ΣΟΦΌΣ", "σοφόσ"),
        ("straße", "STRAẞE", "STRASSE"),
        ("İstanbul", "istanbul", "ISTANBUL", "\u0131stanbul"),
        ("300k", "300\N{KELVIN SIGN}"),
        ("5\N{MICRO SIGN}", "5\N{GREEK SMALL LETTER MU}"),
        ("office", "o\N{LATIN SMALL LIGATURE FFI}ce"),
    ],
)
def test_letter_case_is_ignored_in_every_script(spellings):
    for typed, stored in product(spellings, repeat=2):
        assert matches(typed, f"at {stored}.".encode(), b"", ())
        assert matches(f"a={typed}", {"a": stored}, b"", ())


@pytest.mark.full
def test_every_letter_is_found_by_its_other_cases():
    characters = list(map(chr, range(0x80, 0x20000)))
    assert "".join(c for c in characters if min(fold(c)).isascii()) == FOLDS_TO_ASCII
    for character in characters:
        for other in {character.upper(), character.title()} - {character}:
            assert matches(other, character.encode(), b"", ())
            assert matches(character, {"": other}, b"", ())


def test_a_matched_text_is_right_where_folding_changes_the_length():
    line = ParsedLine("t", None, "Maße der Straße sind OK".encode(), ())
    assert list(parse_query("strasse ok").matched_texts(line)) == ["Straße", "OK"]


@pytest.mark.parametrize(
    "notations",
    [
        ("4.5e-05", "0.000045", "4.5E-5", "4.500000e-005"),
        ("500", "500.0", "5e2", "5.0E2", "5e+02"),
        ("-0.0000001", "-1e-7", "-1.0e-07"),
        ("1234000", "1.234e+06"),
        ("0", "0.0", "0.000000e+00"),
    ],
)
def test_a_number_is_equal_in_every_notation(notations):
    for typed, stored in product(notations, repeat=2):
        assert matches(f"n={typed}", f'{{"n":{stored}}}'.encode())


@pytest.mark.parametrize(
    "ids", [("120e3", "12e4"), ("007", "7"), ("1e03", "1000"), (str(2**63), str(2**63 + 1))]
)
def test_ids_that_look_like_equal_numbers_differ(ids):
    assert not matches(f"id={ids[0]}", {"id": ids[1]})


@pytest.mark.parametrize(
    "time",
    [
        *("2026-01-05T14:00:00.250Z", "2026-01-05 14:00:00,250", "2026-01-05T09:00:00.2501-05:00"),
        *("Jan  5 14:00:00.250", 1767621600250, 1767621600.25),
    ],
)
def test_times_compare_as_times(time):
    line = {"time": time}
    for bound in (
        "2026-01-05T14:00:00Z",
        '"2026-01-05 14:00"',
        "2026-01-05T15:00+01:00",
        "2026-01",
    ):
        assert matches(f"time>={bound}", line)
        assert not matches(f"time<{bound}", line)
    assert matches('time<2026-01-06 time<"05/Jan/2026:15:00:01 +0100"', line)
    assert matches("time=2026-01-05T14:00:00.250Z time!=2026-01-05T14:00:00.251Z", line)


@pytest.mark.parametrize(
    ("text", "is_found"),
    [
        *(('"status": 404', True), ('"status":404,', True), ('"status": 40', False)),
        *(("'\"status\": 404'", True), ('shop NOT "status": 404', False)),
        *(('{"http": {"method": "GET"}}', True), ('{ "paid": false } shop', True)),
        *(('"paid":false,"nothing":null}', True), ('"paid": false, "amount": 6', False)),
        (json.dumps(LINE), True),
        (json.dumps(LINE, indent=2), True),
        *(("status=4xx", True), ("status=5XX", False), ('status="4xx"', False)),
        *(("status in (500,404)", True), ("status IN (500, 502)", False)),
        *(("level in ('error', warning)", True), ("NOT service in (sh*, cart)", False)),
    ],
    ids=lambda value: str(value)[:30],
)
def test_pasted_json_lists_and_status_classes_are_conditions(text, is_found):
    assert matches(text) == is_found


@pytest.mark.parametrize("text", ['{"a":1}', '"status": 500', "id in (1, 2)", "status=5xx"])
def test_these_conditions_also_find_their_own_text(text):
    assert matches(text, f"got {text} here".encode())


def test_the_condition_of_a_group_finds_exactly_the_equal_values():
    values = [
        *("5xx", "500", "5e2", "500,502", "a*", "ab", "AB", 'a"b', "a\\", "a\nb", "a b", "", "OR"),
        *("2026-01-05T14:00:00.250Z", "2026-01-05T15:00:00.250+01:00", '{"a":1}', "ß", "SS"),
    ]
    for typed, stored in product(values, repeat=2):
        is_equal = typed.casefold() == stored.casefold()
        assert matches(f"f==={quoted_value(typed)}", {"f": stored}) == is_equal


def test_the_matched_texts_keep_their_spelling():
    query = parse_query("GRÖ service=SHOP message~id=. NOT cart (nope OR get)")
    line = ParsedLine("t", None, json.dumps(LINE).encode(), ())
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
