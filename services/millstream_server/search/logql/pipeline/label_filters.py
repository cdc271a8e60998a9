"""Tests the labels of a line."""

import operator
from collections.abc import Callable
from functools import partial
from typing import Any

from millstream_server.search.logql.pipeline.addresses import address_test
from millstream_server.search.logql.pipeline.processed import Filter, ProcessedLine
from millstream_server.search.logql.regexes import regex_for
from millstream_server.search.logql.syntax.tree import (
    AddressMatcher,
    Comparison,
    LabelFilter,
    Matcher,
)
from millstream_server.search.logql.units import convert

COMPARISONS: dict[str, Callable[[Any, Any], Any]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


def acceptor_for(matcher: Matcher) -> Callable[[str], bool]:
    """Return the test of a label's value. A missing label has an empty value."""
    if matcher.operator in ("=", "!="):
        return partial(operator.eq if matcher.operator == "=" else operator.ne, matcher.value)
    is_positive = matcher.operator == "=~"
    if matcher.value == ".+":  # Most dashboards use it, and a call of RE2 takes microseconds.
        return lambda value: bool(value) == is_positive
    pattern = f"(?s){matcher.value}"
    return lambda value: regex_for(pattern).matches_whole(value) == is_positive


def filter_for(condition: LabelFilter) -> Filter:
    """Return the stage for a label filter."""
    if isinstance(condition, Matcher):
        accepts = acceptor_for(condition)
        name = condition.name
        return lambda line: accepts(line.get(name))
    if isinstance(condition, Comparison):
        return partial(_compares, condition)
    if isinstance(condition, AddressMatcher):
        return partial(_has_address, condition, address_test(condition.addresses).accepts)
    filters = list(map(filter_for, condition.filters))
    combine = all if condition.operator == "and" else any
    return lambda line: combine(passes(line) for passes in filters)


def conversion_error(comparison: Comparison) -> tuple[str, str]:
    """Return the kind and the details of the error for a value that cannot be converted."""
    return "LabelFilterErr", f"cannot convert {comparison.name} to {comparison.unit}"


def _has_address(
    matcher: AddressMatcher, contains: Callable[[str], object], line: ProcessedLine
) -> bool:
    """As in a comparison, a line without the label passes neither ``=`` nor ``!=``."""
    text = line.get(matcher.name)
    return bool(text) and bool(contains(text)) == (matcher.operator == "=")


def _compares(comparison: Comparison, line: ProcessedLine) -> bool:
    """A line whose value cannot be converted passes with an error."""
    text = line.get(comparison.name)
    if not text:
        return False
    number = convert(text, comparison.unit)
    if number is None:
        line.fail(*conversion_error(comparison))
        return True
    return bool(COMPARISONS[comparison.operator](number, comparison.value))
