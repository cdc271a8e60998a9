"""The syntax of other search tools causes an error or a hint."""

import pytest

from millstream_server.search.language.parser import QueryError, hints_about, parse_query


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ('service=~"sh.*"', "write service~ instead"),
        ("level=>error", "write level>= instead"),
        ("level=<x", "write level<= instead"),
        ("status<>200", "write status!= instead"),
        ('a |= "b"', "leave out |="),
        ('a |~"b"', 'message~"regex"'),
        ("a && b", "write AND"),
        ("a || b", "write OR"),
        ('{service="shop"}', "without braces, as in service=value"),
        ("status:>=500", "write status>= without the colon"),
        ("status:[500 TO 599]", "status>=500 status<=599"),
        ("duration_ms>1s", "cannot have a unit"),
        ("took<=1m30s", "cannot have a unit"),
        ("size>1.5MB", "cannot have a unit"),
        ("service=(shop OR payments)", "(service=a OR service=b)"),
        ("service!=(shop OR payments)", "service!=a service!=b"),
    ],
)
def test_the_syntax_of_another_tool_is_rejected_with_advice(text, advice):
    with pytest.raises(QueryError, match="quote it") as raised:
        parse_query(text)
    assert advice in str(raised.value)


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("service:shop", "Did you mean `service=shop`?"),
        ("a|b", "write OR"),
        ("a&&b", "write AND"),
        ("time.*out", "write `time*out`."),
        (r"time.*\d", "only one field, as in `message~time.*\\d`"),
        ("a->b", 'in quotes: `"a->b"`'),
        ("ch<-job", 'in quotes: `"ch<-job"`'),
        ("path=/pay?id=1", "path=/pay query=id=1"),
        ('path="/pay?id=1"', "path=/pay query=id=1"),
        ("a or b", "Did you mean OR"),
        ("a and (b)", "Did you mean AND"),
        ("timeout -healthz", "NOT healthz"),
        ("level=eror", "'eror' is not a known level"),
        ("service=shop|cart", "service~shop|cart"),
        ("status=500,502", "status in (500, 502)"),
        ("status=[500, 502]", "`status in (a, b)`"),
        ('service="a","b"', "field in (a, b)"),
        ("status=500..599", "status>=500 status<=599"),
        ("status=50?", "only wildcard is *"),
        ("status in (500)", "`status=a` for one value"),
        ("status in [500, 502]", "`status in (a, b)`"),
        ("status:in(500,502)", "`status in (a, b)`"),
        ("status not in (500, 502)", "NOT status in (a, b)"),
        ("status: 500", "`status=500`?"),
        ("path:/cart", "`path=/cart`?"),
        ('message:"disk full"', '`message="disk full"`?'),
        ("-service:shop", "service!=shop"),
        ("_exists_:user", "user=*"),
        ("+timeout", "leave out the +"),
        ("path LIKE '%cart%'", "path=*text*"),
        ("timeout | json", "no pipes"),
        ('count_over_time({a="b"}[5m])', "no functions"),
        ("`disk full`", "double quotes"),
        (r"/order\d+/", r'message~"order\d+"'),
        (".status==500", "without the dot"),
        ('"user":', "user=*"),
        ("{'user': 'kim'}", "user=value"),
        ("14:00:00.250 ERROR shop no stock  user=kim", "row from the screen"),
        ('::1 - - [31/Jan/2026:12:00:00 +0000] "GET /" 502', "pasted line"),
    ],
)
def test_text_that_looks_like_the_syntax_of_another_tool_gets_a_hint(text, advice):
    [hint] = hints_about(text)
    assert advice in hint.text
    assert not hint.is_negated


@pytest.mark.parametrize(
    "text",
    [
        *("", '"&&"', '"a|b"', "'service:shop'", 'path="~/x"', 'user="<none>"', "user=(none)"),
        *('took>"1s"', "time>2026-01-31T12:00:00Z", "at<12:00", "v>=1.2.3", "v>1.0rc1", "n>1e3"),
        *('{"a":1}', "{id}", "error:", "http://host/a", "12:00", "std::vector", "-5", "--force"),
        *("or", "this or", "a OR b", "level=40", "level=err*", "logger=app.*", "a~b|c.*d"),
    ],
)
def test_quoted_text_dates_and_versions_get_neither_an_error_nor_a_hint(text):
    assert hints_about(text) == []


def test_an_error_in_a_pasted_line_says_how_to_search_for_the_line():
    with pytest.raises(QueryError, match=r"not opened.*put it in quotes"):
        parse_query("Jan 31 12:00:00 web cart: step 1) failed")


def test_hints_are_limited_and_those_about_negated_terms_come_first():
    hints = hints_about("a:1 a:1 b:1 c:1 d:1 NOT (x e:1) level!=eror f:1")
    assert [one.is_negated for one in hints] == [True, True, False, False, False]


@pytest.mark.parametrize(
    ("text", "advice", "is_negated"),
    [
        ("\u201ctimed out\u201d", "curly quotes", False),
        ("NOT \u201etimed out\u201c", "curly quotes", True),
        ("service!=\u2018shop\u2019", "curly quotes", True),
        ("service in (\u201ca\u201d, b)", "curly quotes", False),
        ("word=<\u201c502\u201d>", "curly quotes", False),
        ("can\u2019t", "curly quotes", False),
        ('message=""timed out""', "doubled quotes", False),
    ],
)
def test_quotes_that_do_not_quote_get_a_hint(text, advice, is_negated):
    hint = hints_about(text)[0]
    assert advice in hint.text
    assert hint.is_negated == is_negated


@pytest.mark.parametrize("text", ['"said \u201chi\u201d"', 'user="" a', "can't won't"])
def test_curly_quotes_inside_straight_quotes_and_empty_values_get_no_hint(text):
    assert not hints_about(text)


@pytest.mark.parametrize("text", ['"timed out\u201d', "extract=<\u201ctook <ms>\u201d>"])
def test_an_error_names_the_curly_quotes_that_cause_it(text):
    with pytest.raises(QueryError, match="curly quotes"):
        parse_query(text)
