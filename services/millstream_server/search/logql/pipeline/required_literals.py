"""The required literals of LogQL's filters, for the prefilter and the search index.

For example, ``|= "timeout" or "refused"`` requires one of these two texts, and ``| env="prod"``
requires ``prod``. A negated filter requires nothing, nor does a label that the record need not
spell, such as ``topic``.
"""

import operator

from millstream_server.logs.line.levels import LEVEL, rank_of
from millstream_server.logs.line.streams import DETECTED_LEVEL, SERVICE_NAME, TOPIC, UNKNOWN_SERVICE
from millstream_server.search.language.patterns import Regex
from millstream_server.search.language.requirements import Requirements
from millstream_server.search.language.terms import ComparesLevel
from millstream_server.search.logql.pipeline.label_filters import acceptor_for
from millstream_server.search.logql.pipeline.processed import ERROR, ERROR_DETAILS
from millstream_server.search.logql.syntax import tree

# Each of these values of `detected_level` stands for a single rank.
_PLAIN_LEVELS = ("trace", "debug", "warn", "error")


def literals_for(stage: tree.Stage) -> Requirements:
    """Return the requirements of a stage, provided that no label has been renamed."""
    match stage:
        case tree.LineFilter(operator="|="):
            return _any_of([_literal(value) for value in stage.values])
        case tree.LineFilter(operator="|~"):
            return _any_of([Regex(value).literals() for value in stage.values])
        case tree.Matcher(operator="=" | "=~"):
            return _in_label(stage)
        case tree.Junction(operator="or"):
            return _any_of(list(map(literals_for, stage.filters)))
        case tree.Junction():
            return [literals for part in stage.filters for literals in literals_for(part)]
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
    return _literal(value) if matcher.operator == "=" else Regex(value).literals()


def _literal(text: str) -> Requirements:
    """Require the longest part without a question mark, which may replace a lone surrogate."""
    return [[piece] for piece in sorted(text.split("?"), key=len)[-1:] if piece]


def _any_of(each: list[Requirements]) -> Requirements:
    if len(each) == 1:
        return each[0]
    return [[literal for required in each for literal in required[0]]] if all(each) else ()
