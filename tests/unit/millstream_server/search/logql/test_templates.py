"""The functions and the limits of templates. ``tests/conformance`` compares the syntax with Go."""

import re
from itertools import product

import pytest
import re2

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.search.logql.pipeline.pipeline import pipeline_for
from millstream_server.search.logql.templates.functions.limits import Budget, TemplateError
from millstream_server.search.logql.templates.functions.table import FUNCTIONS, WITH_REGEX
from millstream_server.search.logql.templates.functions.times import ZERO_TIME
from millstream_server.search.logql.templates.functions.values import LabelMap, text_of
from millstream_server.search.logql.templates.parser import parse_template
from millstream_server.search.logql.templates.rendering import TemplateInput, render

LINE = TemplateInput(LabelMap(a="hello wörld", n="3000"), "the line", 1_700_000_047_120_000_000)


def rendered(template):
    return render(parse_template(template), LINE, Budget())


RESULTS = {
    '.a | replace " " "_" | trunc 9 | upper': "HELLO_WÖ",
    "trunc -3 .a": "rld",
    "substr 6 -1 .a": "wörld",
    "substr -1 99 .a": "hello wörld",
    "alignLeft 8 .a": "hello wö",
    "alignLeft 6 .n": "3000  ",
    "alignRight 5 .a": "wörld",
    "alignRight 6 .n": "  3000",
    'trimAll "$" "$5.00$"': "5.00",
    '.a | trimPrefix "hello" | trimSuffix "d" | trim | title': "Wörl",
    'nindent 2 "a\\nb"': "\n  a\n  b",
    'repeat 3 "ab"': "ababab",
    'and (contains "ell" .a) (hasPrefix "he" .a) (not (hasSuffix "he" .a))': "true",
    '.missing | default "-"': "-",
    '.n | default "-"': "3000",
    'count "a|b" "abab"': "4",
    'regexReplaceAll "(l+)o" .a "${1}a"': "hella wörld",
    'regexReplaceAllLiteral "(l+)o" .a "$1"': "he$1 wörld",
    ".a | b64enc": "aGVsbG8gd8O2cmxk",
    'b64dec "aGk"': "hi",
    ".a | urlencode": "hello+w%C3%B6rld",
    "add 3 .n 5": "3008",
    "sub .a 2": "-2",
    "mul 5 2 3": "30",
    "div .n -7": "-428",
    "mod -10 3": "-1",
    "add 9223372036854775807 1": "-9223372036854775808",
    "print (min 2 .n) (max 2 .n) (minf 1.5 3) (maxf 1 2.5)": "2 3000 1.5 2.5",
    "addf 0.1 0.2": "0.3",
    "subf 5.5 2 1.5": "2",
    "mulf .n 1000": "3e+06",
    "divf 10 2 4": "1.25",
    'print (ceil 123.001) (floor "123.9") (int "3.7") (float64 "3.5")': "124 123 3 3.5",
    "round 123.555555 3": "123.556",
    "round 123.88571428571 5 .2": "123.88572",
    'print (bytes "1.5KiB") (duration "1m30s")': "1536 90",
    "__line__": "the line",
    "__timestamp__": "2023-11-14 22:14:07.12 +0000 UTC",
    '__timestamp__ | date "2006-01-02T15:04:05.00Z07:00"': "2023-11-14T22:14:07.12Z",
    "__timestamp__ | unixEpochMillis": "1700000047120",
    'unixToTime "1679577215000" | date "Jan 2 15:04"': "Mar 23 13:13",
    'toDateInZone "2006-01-02" "Europe/Berlin" "2021-11-02" | unixEpoch': "1635807600",
    r'(fromJson `{"a":"\ud800"}`).a': "?",
}


@pytest.mark.parametrize("pipeline", RESULTS)
def test_a_function_gives_its_documented_result(pipeline):
    assert rendered(f"{{{{ {pipeline} }}}}") == RESULTS[pipeline]


FAILURES = {
    "{{ div 1 .missing }}": "div: division by zero",
    "{{ trunc .n .a }}": "trunc: expected int, found string",
    "{{ if gt .n 500 }}{{ end }}": "convert a label with int or float64",
    "{{ bytes .a }}": "is not a size",
    '{{ toDateInZone "2006" "../x" "2021" }}': "expected a time zone",
    '{{ repeat 900000 "[" | fromJson }}': "nested too deeply",
    "{{ repeat 1000000000000 .a }}": "more than 2,097,152 characters",
    "{{ alignLeft 1000000000000 .a }}": "more than 2,097,152 characters",
    '{{ printf "%9999999s" .a }}': "more than 2,097,152 characters",
    '{{ $a := repeat 9999 "a" }}{{ replace "a" $a $a }}': "more than 2,097,152 characters",
    '{{ $a := repeat 9999 "a" }}{{ regexReplaceAll "" $a $a }}': "more than 2,097,152 characters",
    '{{ $a := repeat 9999 "a" }}{{ range 999 }}{{ $a }}{{ end }}': "more than 2,097,152 characters",
    "{{ range 1000000000000 }}{{ end }}": "too many steps",
    '{{ repeat 999999 "a" | count "." }}': "too many steps",
}


@pytest.mark.parametrize("template", FAILURES)
def test_a_template_that_fails_for_a_line_explains_why(template):
    with pytest.raises(TemplateError, match=re.escape(FAILURES[template])):
        rendered(template)


def test_the_templates_of_a_pipeline_share_their_limit_for_each_line():
    pipeline = pipeline_for("{}" + '| line_format "{{__line__}}{{__line__}}"' * 99)
    for _ in range(2):
        line = pipeline.process(ParsedLine("logs", None, b"x", ()))
        assert (len(line.text), line.get("__error__")) == (1 << 20, "TemplateFormatErr")


@pytest.mark.parametrize("name", sorted(FUNCTIONS.keys() - set(WITH_REGEX)))
def test_any_arguments_give_a_result_or_a_template_error(name):
    values = ["", "é%d", -(2**63), 2**63 - 1, 1, float("inf"), float("nan"), None, [1.0], ZERO_TIME]
    function = FUNCTIONS[name]
    for count in function.arity[:2] if function.arity.start < 3 else function.arity[:1]:
        for arguments in product(values if count < 4 else values[:5], repeat=count):
            try:
                result = function.call(Budget(), arguments)
            except TemplateError:
                continue
            assert len(text_of(result).encode()) < 1000


@pytest.mark.parametrize(
    ("regex", "text", "expected"), [("a*", "baac", "-b-c-"), ("$", "ab", "ab-"), ("", "é", "-é-")]
)
def test_empty_matches_are_replaced_as_in_go_and_not_as_by_re2_alone(regex, text, expected):
    assert rendered(f'{{{{ regexReplaceAll "{regex}" "{text}" "-" }}}}') == expected
    assert re2.sub(regex.encode(), b"-", text.encode()) != expected.encode()
