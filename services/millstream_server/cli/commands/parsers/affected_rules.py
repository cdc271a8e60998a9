"""Warns about the alert rules that would lose a field of a parser."""

from collections.abc import Collection, Sequence
from itertools import product, starmap
from typing import get_args

from millstream import Admin, AlertRule, MillstreamError, Parser, ParserInfo
from millstream_server.cli.invocation.output import Output
from millstream_server.logs.derived_fields.fields import field_for
from millstream_server.logs.parsers.definitions.notations import Syntax, compile_format
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS, may_overlap
from millstream_server.search.language.needs import Need, needs_of
from millstream_server.search.language.parser import (
    QueryError,
    extractions_in,
    parse_query,
    split_positions,
)


def warn_about_rules(
    output: Output, admin: Admin, stored: ParserInfo, kept_fields: Collection[str] = ()
) -> None:
    """Name each visible rule that uses a field of a parser, other than ``kept_fields``."""
    try:
        rules = [alert.rule for alert in admin.list_alerts()]
    except MillstreamError as error:
        output.warn(f"cannot check which alert rules use the parser's fields: {error.message}")
        return
    for rule in rules:
        lost = {
            need.shown_name
            for need in _needs_of(rule)
            if need.is_supplied_by(stored.fields) and not need.is_supplied_by(kept_fields)
        }
        if lost and _may_overlap(rule.topics, stored.parser.topics or [LOG_TOPICS]):
            output.warn(
                f"the alert rule {as_code(rule.name)} uses {listed_as_code(sorted(lost))}, which "
                f"the parser {as_code(stored.name)} will no longer supply"
            )


def fields_of(parser: Parser) -> set[str]:
    """Return the fields of a valid parser."""
    [syntax] = (syntax for syntax in get_args(Syntax) if getattr(parser, syntax))
    rule = compile_format(syntax, getattr(parser, syntax), time_layout=parser.time_layout)
    return {name for _, name in rule.groups}


def _needs_of(rule: AlertRule) -> list[Need]:
    try:
        term = parse_query(split_positions(rule.query).rest)
    except QueryError:  # The rule has the syntax of a later release.
        return []
    measured = rule.statistic.partition("(")[2].removesuffix(")").strip('" ')
    names = filter(None, [*rule.group_by, measured])
    extractions = extractions_in(rule.query)
    return list(needs_of(term, [field_for(name, extractions).name for name in names]))


def _may_overlap(first: Sequence[str], second: Sequence[str]) -> bool:
    """False if two lists of names and patterns cannot select the same topic."""
    if LOG_TOPICS in (*first, *second):
        return True
    return any(starmap(may_overlap, product(first, second)))
