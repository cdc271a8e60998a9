"""Parsing and printing LogQL."""

import re
from random import Random

import pytest

from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.parser import parse, parse_log_query
from millstream_server.search.logql.syntax.printer import format_query
from millstream_server.search.logql.units import convert
from tests.logql.queries import QueryGenerator

SELECTOR = (tree.Matcher("a", "=", "b"),)


def parsed(text):
    """Parse a query in which S is a selector, and R is a range aggregation."""
    query = parse(re.sub(r"\bS\b", '{a="b"}', re.sub(r"\bR\b", "rate(S[1m])", text)))
    assert parse(format_query(query)) == query
    return query


def test_grafanas_histogram_query_is_parsed():
    lines = tree.LogQuery(SELECTOR, (tree.LineFilter("|=", ("",)), tree.Drop(("__error__",))))
    assert parsed(
        "sum by (level, detected_level) (count_over_time(S |= `` | drop __error__[60000ms]))"
    ) == tree.VectorAggregation(
        "sum",
        tree.RangeAggregation("count_over_time", lines, 60 * 10**9),
        tree.Grouping(("level", "detected_level")),
    )


def test_every_part_of_a_range_aggregation_is_kept():
    assert parsed(
        'quantile_over_time(.5, S | unwrap duration(c) | a="b" [1us] offset -2ns) without (d)'
    ) == tree.RangeAggregation(
        "quantile_over_time",
        tree.LogQuery(SELECTOR),
        range_ns=1000,
        offset_ns=-2,
        unwrap=tree.Unwrap("c", "duration", SELECTOR),
        grouping=tree.Grouping(("d",), without=True),
        parameter=0.5,
    )


@pytest.mark.parametrize(
    ("text", "stages"),
    [
        (r'|= "\t\"\\\u00e9\xc3\xa9\101#" or `\d`', [tree.LineFilter("|=", ('\t"\\ééA#', r"\d"))]),
        ('| json != "c"', [tree.Json(), tree.LineFilter("!=", ("c",))]),
        ('| (json != "c")', [tree.Matcher("json", "!=", "c")]),
        ('| pattern != "c"', [tree.Matcher("pattern", "!=", "c")]),
        ("| unwrap = -1e3", [tree.Comparison("unwrap", "==", -1000)]),
        ("| c > 1m", [tree.Comparison("c", ">", 60, "duration")]),
        ("| c != 1.5KiB", [tree.Comparison("c", "!=", 1536, "bytes")]),
        ('| json c, d=`e[1]["f.g"].h`', [tree.Json((("c", ("c",)), ("d", ("e", 1, "f.g", "h"))))]),
        ('| logfmt --strict c, d="e"', [tree.Logfmt((("c", "c"), ("d", "e")), strict=True)]),
        ("| logfmt --keep-empty | unpack", [tree.Logfmt(keep_empty=True), tree.Unpack()]),
        ('| keep c, a="b"', [tree.Keep(("c", *SELECTOR))]),
        ("| label_format c=d, e=f", [tree.LabelFormat((("c", "d"), ("e", "f")))]),
        ('| label_format c="{{.d}}"', [tree.LabelFormat((("c", tree.Template("{{.d}}")),))]),
        ('| line_format "{{.d}}"', [tree.LineFormat(tree.Template("{{.d}}"))]),
        (
            '| pattern "<c> <_>" | regexp "(?P<d>.)"',
            [tree.Pattern("<c> <_>"), tree.Regexp("(?P<d>.)")],
        ),
        ('| decolorize !> "<_>c"', [tree.Decolorize(), tree.LineFilter("!>", ("<_>c",))]),
        ('|= ip("::1") or "c"', [tree.LineFilter("|=", ("c",), ("::1",))]),
        ('| (json != ip("10.0.0.1/8"))', [tree.AddressMatcher("json", "!=", "10.0.0.1/8")]),
    ],
)
def test_pipeline_stages_are_parsed(text, stages):
    assert parsed(f"S {text}") == tree.LogQuery(SELECTOR, tuple(stages))


def test_the_arguments_of_label_replace_are_kept():
    assert parsed('label_replace(R, "c", "$1", "d", `(.*)`)') == tree.LabelReplace(
        parsed("R"), label="c", replacement="$1", source="d", regex="(.*)"
    )


@pytest.mark.parametrize(
    ("text", "equivalent"),
    [
        ("1-2-3*4", "(1 - 2) - (3 * 4)"),
        ("2 ^ 3 ^ 4 % 5", "(2 ^ (3 ^ 4)) % 5"),
        ("R or R unless R > 1 + 2", "R or (R unless (R > (1 + 2)))"),
        ("S | c>1 or d>1 and e>1", "S | c>1 or (d>1 and e>1)"),
        ("S | c>1, d>1 e>1 or f>1", "S | (c>1 and d>1 and e>1) or f>1"),
        ("SUM BY (c) (R)", "sum(R) by (c, c)"),
        ("rate(S[1h30m] offset 1w | json)", "rate((S | json)[90m] offset 7d)"),
        ("(S # | json\n | logfmt) # end", "S | logfmt"),
    ],
)
def test_equivalent_spellings_have_the_same_tree(text, equivalent):
    assert parsed(text) == parsed(equivalent)


@pytest.mark.parametrize(
    ("text", "construct"),
    [
        ("S | distinct a", "`distinct`"),
        ('S | line_format "{{ .a | sha1sum }}"', "`sha1sum`"),
        ("rate_counter(S | unwrap c [1m])", "`rate_counter`"),
        ("approx_topk(1, R)", "`approx_topk`"),
        ("R / on (a) group_left R", "`group_left`"),
        ("1 + ceil(R)", "`ceil`"),
        ("rate(S[1m] @ 1)", "`@`"),
        ("max_over_time(R[1h:1m])", "subqueries"),
    ],
)
def test_an_unsupported_construct_is_rejected_by_name(text, construct):
    with pytest.raises(LogQLError, match=f"{re.escape(construct)} (is|are) not supported; "):
        parsed(text)


INVALID = {
    "": "expected a stream selector",
    "{}": "at least one matcher",
    '{a=~".*", b!="c", d="", e!~".+"}': "at least one matcher",
    'S\n  |~ "(?=a)"': "line 2, column 6: invalid regular expression",
    r'S |~ "\d"': "use backticks",
    r'S |= "\xff"': "not valid UTF-8",
    'S |= "a': "no closing quote",
    "{a='b'}": "single quotes",
    'S | user.name="c"': "underscore",
    'S | c > "1"': "expected a number",
    "S | c > 1e999": "not a number",
    'S | json c="d[*]"': "invalid JSON path",
    "S | logfmt --fast": "found '--fast'",
    "S | label_format c=d, c=e": "twice",
    'S | line_format "{{ .a "': "no closing `}}`",
    'S | line_format "{{ trunc 1 }}"': "`trunc` cannot take 1 arguments",
    'S | line_format "{{ $a }}"': "`$a` is not defined",
    'S | line_format "{{ count .a .b }}"': "must be a string in quotes",
    'S | line_format "{{ count `(` .b }}"': "invalid regular expression",
    'S | line_format "{{ .a' + " | lower" * 50 + ' }}"': "nest more than 40 deep",
    'S | line_format "' + "{{ if 1 }}" * 500 + '"': "nest more than 40 deep",
    'S | line_format "{{ .a | uper }}"': "did you mean `upper`",
    'S |= "a" and "b"': "line filters need no `and`",
    'rate(S != "a" and != "b" [1m])': "line filters need no `and`",
    'S | label_format a="{{ template `b` }}"': "the action `template` is not supported",
    'S | pattern "<_> c"': "needs a named capture",
    'S | pattern "<c><d>"': "directly follows <c>",
    'S | pattern "<c> <c>"': "captured twice",
    'S |> "<c> d"': "write <_> instead of <c>",
    "S" + ('| regexp "(?P<c>.)' + "()" * 300 + '"') * 2: "500 capturing groups",
    'S | regexp "(c)"': "needs a named group",
    'S | regexp "(?P<1c>.)"': "not a label's name",
    'S |~ ip("::1")': "with `|=` or `!=`",
    '{a=ip("::1")}': "or a label filter",
    'S |= ip("10.0.0.9-10.0.0.1")': "needs an address",
    'S | c = ip("10.0.0.1-::1")': "needs an address",
    'label_replace(R, "c.d", "", "", "")': "not a label's name",
    'label_replace(R, "c", "", "", "(")': "invalid regular expression",
    'label_replace(1, "c", "", "", "")': "needs series",
    "S | unwrap c": "belongs inside",
    "S[1m]": "belongs inside",
    "S S": "expected the end",
    "rate(S)": "expected a range",
    "rate(S[0s])": "longer than zero",
    "rate(S[5])": "not a duration",
    "rate(S[$__auto])": "variable",
    "rate(S[1m][2m])": "found '['",
    "rate(S | json [1m] | logfmt)": "found '|'",
    "rate(S | unwrap c | json [1m])": "only label filters",
    "count_over_time(S | unwrap c [1m])": "does not allow `unwrap`",
    "avg_over_time(S[1m])": "add `| unwrap",
    "quantile_over_time(99, S | unwrap c [1m])": "from 0 to 1",
    "R by (a)": "put `sum by` around it",
    "sum(S)": "cannot be applied to a log query",
    "sum(1 + 1)": "needs series",
    "sum by (a) (R) by (b)": "found 'by'",
    "sort(R) by (a)": "does not allow",
    "topk(0, R)": "whole number",
    "R or 0": "vector(0)",
    "R + on (a) 1": "series on both sides",
    "R + bool R": "only follow a comparison",
    "S | " + "(" * 1000: "nested parentheses",
    "1" + "^1" * 900: "64 operators",
    "S" + '|~"a"' * 257: "256 regular expressions",
    "S" + r"|~`\pL{9}`" * 33: "too large together",
    "S" + '|="a"' * 1000: "2000 tokens",
    "S |= `" + "\\" * 40_000 + "`": "65536 characters",
}


@pytest.mark.parametrize("text", INVALID, ids=lambda text: text[:40])
def test_the_error_for_an_invalid_query_explains_the_problem(text):
    with pytest.raises(LogQLError, match=re.escape(INVALID[text])):
        parsed(text)


def test_a_rule_set_can_have_hundreds_of_regular_expressions():
    filters = (rf"!~ `(?i)job {number} (failed|timed out) after \d+ms`" for number in range(256))
    assert len(parsed("S" + "".join(filters)).stages) == 256


def test_a_caller_can_allow_an_empty_selector_and_exclude_metric_queries():
    assert parse_log_query("{}", may_match_all=True) == tree.LogQuery(())
    with pytest.raises(LogQLError, match="found a metric query"):
        parse_log_query("vector(1)")


def test_printing_preserves_generated_queries():
    generator = QueryGenerator(Random(1))
    for _ in range(300):
        query = parse(generator.metric_query())
        assert parse(format_query(query)) == query


@pytest.mark.parametrize(
    ("unit", "valid", "invalid"),
    [
        ("number", {"-1.5e3": -1500, "+Inf": float("inf")}, ["1_0", " 1", "1e999", "1s"]),
        ("duration", {"0": 0, "-1h0.5m": -3630, "2µs": 2e-6, "1m1ms": 60.001}, ["5", "1S", "999y"]),
        ("bytes", {"7": 7, "1.1 kB": 1100, "2mi": 2**21}, ["-1B", "1iB", "99EB"]),
    ],
)
def test_label_values_are_converted_by_their_unit(unit, valid, invalid):
    assert {text: convert(text, unit) for text in valid} == valid
    assert {convert(text, unit) for text in ["", *invalid]} == {None}
