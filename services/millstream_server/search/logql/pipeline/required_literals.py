"""The required literals of LogQL's filters, for the prefilter and the search index.

For example, ``|= "timeout" or "refused"`` requires one of these two texts, and ``| env="prod"``
requires ``prod``. A negated filter requires nothing, nor does a label that the record need not
spell, such as ``topic``.
"""

import operator
from collections.abc import Iterator

from millstream_server.logs.fields.loki.streams import (
    DETECTED_LEVEL,
    SERVICE_NAME,
    TOPIC,
    UNKNOWN_SERVICE,
)
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.formats.level_names import rank_of
from millstream_server.search.logql.pipeline.addresses import common_prefix
from millstream_server.search.logql.pipeline.label_filters import acceptor_for
from millstream_server.search.logql.pipeline.processed import ERROR, ERROR_DETAILS
from millstream_server.search.logql.regexes import regex_for
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.line_patterns import parse_pattern
from millstream_server.search.terms.levels import ComparesLevel

# Each of these values of `detected_level` stands for a single rank.
_PLAIN_LEVELS = ("trace", "debug", "warn", "error")


def required_by(query: tree.LogQuery) -> Requirements:
    """Return the requirements of a selector and its stages."""
    stages = (*_on_stored_data(query.stages), *query.matchers)
    return [literals for stage in stages for literals in _literals_for(stage)]


def _on_stored_data(stages: tuple[tree.Stage, ...]) -> Iterator[tree.Stage]:
    """Yield the filters whose text or labels the record spells. After ``decolorize``, for example,
    a text can span a colour code that the record has in the middle of it."""
    is_text_stored = True
    are_labels_stored = True
    for stage in stages:
        if isinstance(stage, tree.LineFormat | tree.Decolorize):
            is_text_stored = False
        elif isinstance(stage, tree.LabelFormat):
            are_labels_stored = False
        elif isinstance(stage, tree.Parser):
            are_labels_stored &= is_text_stored
        elif is_text_stored if isinstance(stage, tree.LineFilter) else are_labels_stored:
            yield stage


def _literals_for(stage: tree.Stage) -> Requirements:
    match stage:
        case tree.LineFilter(operator="|="):
            texts = (*stage.values, *map(common_prefix, stage.addresses))
            return _any_of(list(map(_literal, texts)))
        case tree.LineFilter(operator="|>"):
            longest = (max(parse_pattern(value).literals, key=len) for value in stage.values)
            return _any_of(list(map(_literal, longest)))
        case tree.LineFilter(operator="|~"):
            return _any_of([regex_for(value).literals() for value in stage.values])
        case tree.Matcher(operator="=" | "=~"):
            return _in_label(stage)
        case tree.Junction(operator="or"):
            return _any_of(list(map(_literals_for, stage.filters)))
        case tree.Junction():
            return [literals for part in stage.filters for literals in _literals_for(part)]
    return ()


def _in_label(matcher: tree.Matcher) -> Requirements:
    name = matcher.name
    value = matcher.value
    if name == DETECTED_LEVEL and value in _PLAIN_LEVELS and (rank := rank_of(value)) is not None:
        return _any_of([_literal(value), ComparesLevel(LEVEL, operator.eq, rank).required()])
    if name in (TOPIC, DETECTED_LEVEL, ERROR, ERROR_DETAILS):
        return ()
    if name == SERVICE_NAME and acceptor_for(matcher)(UNKNOWN_SERVICE):
        return ()
    return _literal(value) if matcher.operator == "=" else regex_for(value).literals()


def _literal(text: str) -> Requirements:
    """Require the longest part without a question mark, which may replace a lone surrogate."""
    return [[piece] for piece in sorted(text.split("?"), key=len)[-1:] if piece]


def _any_of(each: list[Requirements]) -> Requirements:
    if len(each) == 1:
        return each[0]
    return [[literal for required in each for literal in required[0]]] if all(each) else ()
