"""Reads the string literals of LogQL and of its templates, which are those of Go."""

import re

_ESCAPE = re.compile(rb"(?s)\\(x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U00[0-9a-fA-F]{6}|[0-3][0-7]{2}|.)")
_ESCAPED = dict(zip(b'abfnrtv\\"', b'\a\b\f\n\r\t\v\\"', strict=True))


def unquote(literal: str) -> str:
    """Return the value of a Go string in double quotes or backticks. Raises ValueError."""
    try:
        content = literal[1:-1].encode()
        return (content if literal[0] == "`" else _ESCAPE.sub(_unescape, content)).decode()
    except UnicodeError:
        raise ValueError("the string is not valid UTF-8") from None


def _unescape(found: re.Match[bytes]) -> bytes:
    code = found[1]
    if code[0] in _ESCAPED:
        return bytes([_ESCAPED[code[0]]])
    if len(code) == 1:
        escape = found[0].decode(errors="replace")
        raise ValueError(f"invalid escape {escape}; double the backslash, or use backticks")
    if code[0] in b"uU":
        return found[0].decode("unicode_escape").encode()
    return bytes([int(code[1:], 16) if code.startswith(b"x") else int(code, 8)])
