"""Tests the text of a line."""

from collections.abc import Callable
from functools import partial

from millstream_server.logs.columns.text_tests import TextPattern, TextTest, escaped
from millstream_server.search.logql.pipeline.addresses import address_test
from millstream_server.search.logql.regexes import regex_for
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.line_patterns import parse_pattern


def text_filter_for(stage: tree.LineFilter) -> Callable[[str], bool]:
    """Return the test of a line's text."""
    tests = [test.accepts for test in alternatives_of(stage)]
    is_positive = not is_negated(stage)
    return lambda text: any(accepts(text) for accepts in tests) == is_positive


def is_negated(stage: tree.LineFilter) -> bool:
    """True if a filter drops the lines that match one of its alternatives."""
    return stage.operator.startswith("!")


def alternatives_of(stage: tree.LineFilter) -> list[TextTest]:
    """Return a test for each operand of a filter."""
    tests = [_test_for(stage.operator, value) for value in stage.values]
    return [*tests, *map(address_test, stage.addresses)]


def _test_for(operator: tree.LineOperator, value: str) -> TextTest:
    if operator in ("|=", "!="):
        return TextTest(lambda text: value in text, TextPattern(escaped(value)))
    if operator in ("|~", "!~"):
        return TextTest(
            lambda text: regex_for(value).first_match(text) is not None, TextPattern(value)
        )
    literals = parse_pattern(value).literals
    kernel = TextPattern(f"(?s)^{'.+'.join(map(escaped, literals))}$")
    return TextTest(partial(_fits_pattern, literals), kernel)


def _fits_pattern(literals: list[str], text: str) -> bool:
    """True if a text consists of the literals, with at least one character between two of them."""
    if len(literals) == 1:
        return text == literals[0]
    first, *inner, last = literals
    if not text.startswith(first):
        return False
    position = len(first)
    for literal in inner:
        start = text.find(literal, position + 1)
        if start < 0:
            return False
        position = start + len(literal)
    return position < len(text) - len(last) and text.endswith(last)
