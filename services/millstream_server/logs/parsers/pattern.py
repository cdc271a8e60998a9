"""Translates a pattern such as ``<time> [<level>] <message>``.

A field takes the shortest text after which the rest matches. Spaces match any run of spaces and
tabs, because programs pad their columns.
"""

import re

from millstream_server.logs.line.parsers.rule import ParserRule
from millstream_server.logs.parsers.errors import error_at
from millstream_server.logs.parsers.expressions import ANY, RuleBuilder, literal, padded

_TOKEN = re.compile(r"<(?P<name>[^\W\d][\w.-]*)>|\\(?P<escaped>[<\\])|(?P<spaces> +)|.", re.DOTALL)
_SKIPPED = "_"


def pattern_rule(text: str, builder: RuleBuilder, *, is_anchored: bool) -> ParserRule:
    """Return the rule for a pattern. Without anchors, a field at either end takes one word."""
    text = text.rstrip("\r\n")
    expression = ""
    previous = None
    for token in _TOKEN.finditer(text):
        name = token["name"]
        if name and previous and "time" not in (name, previous):
            problem = f"<{previous}> and <{name}> need some text between them"
            raise error_at(text, token.start(), problem)
        if name and builder.has(name):
            raise error_at(text, token.start(), f"<{name}> occurs twice; <_> skips a part")
        if token[0] == "<":
            problem = r"a field looks like <order_id>; write \< for the character itself"
            raise error_at(text, token.start(), problem)
        if name and is_anchored:
            expression += _line_field(name, builder)
        elif name:
            is_at_end = token.start() == 0 or token.end() == len(text)
            expression += _field(name, r"\S+" if is_at_end else ANY, builder)
        elif token["spaces"]:
            expression += r"[ \t]+"
        else:
            expression += literal(token["escaped"] or token[0])
        previous = name
    return builder.line_rule(expression) if is_anchored else builder.rule(expression)


def _line_field(name: str, builder: RuleBuilder) -> str:
    if name == "message":
        return builder.message()
    if name == "level":
        return padded(builder.field(name, r"\S+?"), "^")
    return _field(name, ANY, builder)


def _field(name: str, shape: str, builder: RuleBuilder) -> str:
    if name == "time" and shape == ANY:
        return builder.time()
    return shape if name == _SKIPPED else builder.field(name, shape)
