r"""Divides an RE2 expression into its consecutive *parts*, from which shortcuts are derived.

The parts of ``\[ *(?P<g0>\w+)\]`` are ``\[``, `` *``, ``(?P<g0>\w+)`` and ``\]``. A line whose
group is ``e`` thus contains ``[e]`` or `` e]``, which the prefilter can look for.

RE2's Python module does not expose the structure of an expression. Without its parts,
``rule_groups`` takes twice the CPU time for the ingress lines of the fleet benchmark, and 1.2 times
for nginx's combined format (interleaved rounds).
"""

import re
from collections.abc import Sequence
from functools import lru_cache
from itertools import product
from typing import NamedTuple

from millstream_server.logs.parsers.definitions.rule import ParserRule

_TOKEN = re.compile(
    r"\\.|\[\^?\]?(?:\\.|[^\]\\])*+\]|\(\?P<(?P<group>\w+)>|(?P<count>[*+?]|\{[^{}()|\\[]*\})|.",
    re.DOTALL,
)
# Flags that apply to the rest of the expression, and syntax that the tokens do not follow.
_INDIVISIBLE = re.compile(r"\(\?[-a-zA-Z]*\)|\(\?<|\\[QC]|\[:\^?[a-z]+:\]")
_LOOKING_BACK = frozenset((r"\A", r"\b", r"\B", "^"))
_SEPARATOR = re.compile(r"(?:\\([][|()])|([- ,:;=<>]))(?P<count>[*+]?)")


class ExpressionPart(NamedTuple):
    """A character, a class or a group, with its repetition."""

    text: str = ""
    #: The named groups within it.
    groups: tuple[str, ...] = ()
    #: True if its matches depend on the text before them.
    looks_back: bool = False


@lru_cache(maxsize=1024)
def parts_of(expression: str) -> Sequence[ExpressionPart]:
    """Return the parts, or none if the expression is not simply a sequence of them."""
    if _INDIVISIBLE.search(expression):
        return ()
    parts: list[ExpressionPart] = []
    depth = 0
    for token in _TOKEN.finditer(expression):
        if token[0] == "|" and not depth:
            return ()
        part = parts.pop() if parts and (depth or token["count"]) else ExpressionPart()
        groups = (*part.groups, token["group"]) if token["group"] else part.groups
        looks_back = part.looks_back or token[0] in _LOOKING_BACK
        parts.append(ExpressionPart(part.text + token[0], groups, looks_back))
        depth += token[0].startswith("(") - (token[0] == ")")
    return parts


def with_separators(rule: ParserRule, field: str, value: str) -> list[str]:
    """Return texts of which a line contains one if the rule gives its field this value."""
    groups = [group for group, name in rule.groups if name == field]
    parts = parts_of(rule.expression) if len(groups) == 1 else ()
    for index, part in enumerate(parts):
        if part.text.startswith(f"(?P<{groups[0]}>") and part.text.endswith(")"):
            sides = product(_separators(parts[:index][::-1]), _separators(parts[index + 1 :]))
            return [before + value + after for before, after in sides]
    return [value]


def _separators(parts: Sequence[ExpressionPart]) -> list[str]:
    """Return the characters with which some parts may begin, or an empty text if any may."""
    characters = []
    for part in parts:
        found = _SEPARATOR.fullmatch(part.text)
        if found is None:
            break
        characters.append(found[1] or found[2])
        if found["count"] != "*":
            return list(dict.fromkeys(characters))
    return [""]
