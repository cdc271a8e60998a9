r"""Decides what a regular expression's literal prefix reveals, and never runs the expression.

JSON Schema has the dialect of ECMA-262, for which RE2 would give wrong answers. For example, its
``\s`` lacks the no-break space, and its dot matches a carriage return.
"""

import re

#: One check can examine a pattern once for each property, so a long one is left undecided.
_CHARACTERS_MAX = 200
_LITERAL = re.compile(r"[A-Za-z0-9_:/@ -]*")


def matches(pattern: str, text: str) -> bool | None:
    """Whether a pattern such as ``^x-`` matches a text, or None if only running it would tell."""
    if pattern in ("", ".*"):
        return True
    if len(pattern) > _CHARACTERS_MAX or not pattern.startswith("^") or "|" in pattern:
        return None
    literal = _LITERAL.match(pattern, 1)
    assert literal is not None
    prefix, rest = literal[0], pattern[literal.end() :]
    if rest in ("", ".*"):
        return text.startswith(prefix)
    if rest[0] in "?*{":
        prefix = prefix[:-1]
    return None if text.startswith(prefix) else False
