"""Divides a template into texts and the tokens of its actions."""

import re
from collections.abc import Iterator
from typing import NamedTuple

_SPACE = " \t\r\n"
_OPENING = re.compile(r"\{\{(-[ \t\r\n])?")
_COMMENT = re.compile(r"/\*(?:[^*]|\*(?!/))*+\*/(?:\}\}|(?P<trims>[ \t\r\n]-\}\}))")
_TOKEN = re.compile(
    r"""(?P<trims> [ \t\r\n]++ -\}\} )
    | (?P<space> [ \t\r\n]++ )
    | (?P<close> \}\} )
    | (?P<string> " (?: [^"\\\n] | \\. )*+ " | `[^`]*+` )
    | (?P<number> [-+]? \.? [0-9] (?: [eE][-+] | [\w.] )*+ )
    | (?P<field> \.\w++ )
    | (?P<variable> \$\w*+ )
    | (?P<name> \w++ )
    | (?P<symbol> := | [.=,|()] )""",
    re.VERBOSE,
)


class TemplateToken(NamedTuple):
    """A token. An action begins after a ``text``, which may be empty, and ends with ``close``."""

    kind: str
    text: str
    follows_space: bool = False


def template_tokens(template: str) -> Iterator[TemplateToken]:
    """Yield the tokens, without comments and without the white space next to a trim marker as in
    ``{{- .a -}}``. The last token has the kind ``end``. Raises ValueError."""
    position = 0
    trims_start = False
    while True:
        opening = _OPENING.search(template, position)
        text = template[position : opening.start() if opening else None]
        text = text.lstrip(_SPACE) if trims_start else text
        yield TemplateToken("text", text.rstrip(_SPACE) if opening and opening[1] else text)
        if opening is None:
            yield TemplateToken("end", "")
            return
        last = _COMMENT.match(template, opening.end())
        if last is None:
            tokens, last = _action_at(template, opening.end())
            yield from tokens
        position = last.end()
        trims_start = bool(last["trims"])


def _action_at(template: str, position: int) -> tuple[list[TemplateToken], re.Match[str]]:
    """Return the tokens of an action, and the match of its closing braces."""
    tokens: list[TemplateToken] = []
    follows_space = False
    while found := _TOKEN.match(template, position):
        if found.lastgroup in ("close", "trims"):
            return [*tokens, TemplateToken("close", "}}")], found
        if found.lastgroup != "space":
            tokens.append(TemplateToken(str(found.lastgroup), found[0], follows_space))
        follows_space = found.lastgroup == "space"
        position = found.end()
    if position == len(template):
        raise ValueError("an action has no closing `}}`")
    raise ValueError(f"unexpected {template[position : position + 10]!r}")
