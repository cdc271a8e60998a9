"""Finds the passwords in SQL statements, and their copies in the same line."""

import re
from collections.abc import Iterator

from millstream_server.logs.masking.escapes import fully_unescaped
from millstream_server.logs.masking.expressions import Span, compiled, last_groups
from millstream_server.logs.masking.literals import AFTER_QUOTE, DOLLAR_QUOTED, PREFIX

#: An RE2 expression with a match in each text in which ``find_sql_passwords`` finds anything.
SQL_HINT = (
    r"""(?i:(?:password|identified by) (?:[\w&]*\\*'|\$)|(?:crypt|password)\("""
    r"""|passw(?:or)?d(?:_?hash|_?digest)?[\\"`\]]*(?:\s|\\+[nrt])*[,)])"""
)

# These match text in lower case, since ``re`` is much faster if a pattern begins with a literal.
# The last group is the content. A backslash escapes a quote only after the prefix E.
_TEXT = rf"(?:e'((?:[^'\\\n]|''|\\.)++)'|{PREFIX}'((?:[^'\n]|'')++)'|{DOLLAR_QUOTED})"
_STATED = (
    rf"password(?: |(?<!\wpassword)\(\s*+){_TEXT}",
    rf"identified by {_TEXT}",
    rf"crypt(?<!\wcrypt)\(\s*+{_TEXT}",
)
_COLUMN = r"""passw(?:or)?d(?:_?hash|_?digest)?["`\]]?"""
_ASSIGNED = rf"{_COLUMN} ?= ?(?:\w++\(\s*+){{0,4}}{_TEXT}"
_INSERT = re.compile(rb"insert\s[^()]{1,256}+\(([^()]++)\)\s*+values\s*+(?=\()")
_PASSWORD_COLUMN = rf"{_COLUMN}\s*+\Z"
# MySQL escapes a quote with a backslash. In standard SQL, a text may end with a backslash.
_ROW_TOKEN = (
    r"[^'(),\\$]*+(?:'(?P<text>(?:[^'\\]++|''|\\\\|\\'(?![,)])|\\)*+)'|(?P<mark>[(),])"
    rf"|{DOLLAR_QUOTED}|\$)"
)
_NEXT_ROW = re.compile(rb"\s*+,\s*+\(")
# The punctuation between two strings of JSON is not a quoted text, and a member's name stays.
_QUOTED = re.compile(
    rb"""["'](?![\s,:\]}])((?:[^"'\\]++|\\++[^"'\\])++)(?<![\s\[{])(?=\\*+["'](?!\s*+:))"""
)
_COPY_BYTES_MIN = 4
# Without their escapes, the quotes of different strings can seem to enclose a password.
_END_OF_STRING = f'"{AFTER_QUOTE}'


def find_sql_passwords(text: bytes) -> Iterator[Span]:
    """Yield the texts after PASSWORD and IDENTIFIED BY, the first argument of ``crypt`` and
    ``password``, and the texts that INSERT puts into a column for passwords."""
    lowered = text.lower()
    for pattern in _STATED:
        yield from last_groups(pattern, lowered)
    position = 0
    while insert := _INSERT.search(lowered, position):
        position = insert.end()
        names = insert[1].split(b",")
        is_password = compiled(_PASSWORD_COLUMN).search
        if columns := {index for index, name in enumerate(names) if is_password(name)}:
            spans, position = _texts_in_rows(lowered, position, columns)
            yield from spans


def copies_of_sql_passwords(line: bytes) -> list[Span]:
    """Return the quoted texts that equal a password in the SQL of a line. Django, for example,
    logs the arguments of a statement again after it."""
    if b"'" not in line:
        return []
    text = fully_unescaped(line)
    spans = [*find_sql_passwords(text), *last_groups(_ASSIGNED, text.lower())]
    passwords = {
        text[start:end]
        for start, end in spans
        if end - start >= _COPY_BYTES_MIN and not compiled(_END_OF_STRING).search(text[start:end])
    }
    if not passwords:
        return []
    return [
        each.span(1) for each in _QUOTED.finditer(line) if fully_unescaped(each[1]) in passwords
    ]


def _texts_in_rows(text: bytes, position: int, columns: set[int]) -> tuple[list[Span], int]:
    """Return the texts in some columns of the rows after VALUES, and the end of those rows."""
    spans: list[Span] = []
    depth = column = 0
    while token := compiled(_ROW_TOKEN).match(text, position):
        position = token.end()
        if token["mark"] == b"(":
            depth += 1
        elif token["mark"] == b")":
            depth -= 1
            if not depth and not _NEXT_ROW.match(text, position):
                break
        elif token["mark"] and depth <= 1:
            column = column + 1 if depth else 0
        elif column in columns:
            spans += (token.span(group) for group in ("text", "dollar_text") if token[group])
    return spans, position
