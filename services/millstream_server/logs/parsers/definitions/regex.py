"""Translates an RE2 expression with named groups, and checks the expressions of all notations.

RE2 parses the result. The text cannot go to it unchanged, because RE2 rejects a group name such as
``http.status``, and Arrow's ``extract_regex`` rejects unnamed groups.
"""

import re

from millstream_server.logs.parsers.definitions.block_text import without_final_breaks
from millstream_server.logs.parsers.definitions.errors import FormatError
from millstream_server.logs.parsers.definitions.expressions import RuleBuilder, literal
from millstream_server.logs.parsers.definitions.rule import ParserRule

# RE2 takes up to a millisecond to parse each of these.
_UNICODE_CLASSES_MAX = 32
_MEMORY_BYTES = 1 << 20
_TOKEN = re.compile(
    r"\\Q(?P<quoted>.*?)(?:\\E|\Z)"
    r"|\\."
    r"|\[\^?+\]?+(?:\[:\^?[a-z]+:\]|\\.|[^\]])*+\]?"
    r"|\(\?P?<(?P<name>[\w.-]+)>"
    r"|(?P<unnamed>\((?!\?))"
    r"|\$",
    re.DOTALL,
)
_UNSUPPORTED = re.compile(r"\(\?<?[=!]|\(\?<$|\\[1-9]")


def regex_rule(text: str, builder: RuleBuilder) -> ParserRule:
    """Return the rule for an expression, which may match anywhere unless it begins with ``^``.

    ``$`` also matches before a line break, so that a stack trace does not prevent a match.
    """
    if text.replace("\\\\", "").lower().count("\\p") > _UNICODE_CLASSES_MAX:
        raise FormatError(
            f"an expression has at most {_UNICODE_CLASSES_MAX} Unicode classes such as \\pL"
        )

    def translated(token: re.Match[str]) -> str:
        if token["name"]:
            return builder.field(token["name"], "").removesuffix(")")
        if token["unnamed"]:
            return "(?:"
        if token["quoted"] is not None:
            return literal(token["quoted"])
        if token[0] == "\\\n":  # An escaped line break is not the end of a block.
            return r"\n"
        if token[0] == r"\C":
            raise FormatError(r"\C could split a character; use a dot instead")
        return r"(?:\r?(?m:$))" if token[0] == "$" else token[0]

    return builder.rule(without_final_breaks(_TOKEN.sub(translated, text)))


def check_expression(expression: str, source: str) -> None:
    """Raise FormatError unless RE2 accepts the expression that ``source`` was translated to."""
    import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

    options = re2.Options()
    options.log_errors = False
    options.max_mem = _MEMORY_BYTES
    try:
        re2.compile(expression.encode(), options)
    except re2.error as error:
        problem = error.args[0].decode(errors="replace").replace(expression, source)
        if _UNSUPPORTED.search(problem):
            problem += "; RE2 has neither lookaround nor backreferences"
        raise FormatError(f"not a valid RE2 expression: {problem}") from None
