r"""Divides an expression, so that the groups at the end of a long line are found only on demand.

RE2 needs ten times as long to find groups as to find a match. Every search needs the message and
the level, but few need the user agent. The *head* of an access line's expression therefore ends
after the status, and captures the rest of the line. If the *tail* matches that rest, the whole
expression has the same groups, because it prefers the same match of its head.
"""

import re
from functools import lru_cache
from typing import NamedTuple

from millstream_server.logs.line.parsers.rule import ParserRule

#: The last group of a head.
REST_GROUP = "rest_of_the_line"
_HEAD_FIELDS = ("message", "level", "status")
_TAIL_GROUPS_MIN = 3
_TOKEN = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*+\]|\(\?P<(?P<group>\w+)>|.", re.DOTALL)
# Flags that apply to the rest of the expression, and syntax that the tokens do not follow.
_INDIVISIBLE = re.compile(r"\(\?[-a-zA-Z]*\)|\(\?<|\\[QC]|\[:\^?[a-z]+:\]")
_LOOKING_BACK = frozenset((r"\A", r"\b", r"\B", "^"))
_REPETITIONS = ("*", "+", "?", "{")


class DividedExpression(NamedTuple):
    """Two expressions."""

    head: str
    tail: str


@lru_cache(maxsize=1024)
def divided(rule: ParserRule) -> DividedExpression | None:
    """Return the parts of a rule's expression, if it can be divided and that saves time."""
    expression = rule.expression
    if _INDIVISIBLE.search(expression) or REST_GROUP in expression:
        return None
    needed = {group for group, name in rule.groups if name in _HEAD_FIELDS}
    depth = 0
    border = None
    tail_groups = 0
    for token in _TOKEN.finditer(expression):
        depth += token[0].startswith("(") - (token[0] == ")")
        needed.discard(token["group"])
        if (token[0] == "|" and not depth) or (border and token[0] in _LOOKING_BACK):
            return None
        is_repeated = expression.startswith(_REPETITIONS, token.end())
        if border:
            tail_groups += bool(token["group"])
        elif token[0] == ")" and not (depth or needed or is_repeated):
            border = token.end()
    if tail_groups < _TAIL_GROUPS_MIN:
        return None
    # Unlike `.*`, RE2 skips `\C*` without reading it.
    return DividedExpression(
        rf"{expression[:border]}(?P<{REST_GROUP}>\C*)", rf"\A{expression[border:]}"
    )
