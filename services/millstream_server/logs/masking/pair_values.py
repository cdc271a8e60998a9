r"""Finds the value after a name in a text that is not JSON.

The notations are those of logfmt, URLs, HTTP headers, XML, and the printed objects of Python, Ruby
and Java: ``name=value``, ``name: value``, ``'name': 'value'``, ``"name"=>[1, 2]`` and
``<name>value</name>``. A value without quotes ends at an escape such as ``\n``. The text is
searched again without its escapes, which finds the rest of the value if there is any. A call, such
as ``crypt('a b', gen_salt('bf'))``, is one value.
"""

import re
from typing import NamedTuple

from millstream_server.logs.masking.escapes import BACKSLASH_START
from millstream_server.logs.masking.expressions import Span
from millstream_server.logs.masking.listed_pairs import listed_value_start
from millstream_server.logs.masking.literals import DOLLAR_QUOTED, PREFIX

#: Follows a name. A space after ``=`` means an empty value, unless there is also one before it.
#: Before a comma, ``listed_value_start`` decides whether a value follows.
SEPARATOR = (
    r"""(?P<quote>["']?)[\]`]?(?: ?=> ?|=(?!=)|[ \t]{1,8}=[ \t]{1,8}| ?:(?!:|//)[ \t]{0,8}"""
    r"""|>(?P<element>)(?=[^<]{1,1024}+</)|(?<=["'])(?P<listed>)(?=\s*+,))"""
)
#: An RE2 expression for ``SEPARATOR`` and for JSON's colon, also with escaped quotes.
SEPARATOR_HINT = r"""(?:(?:\\*["'])?[\]`]?(?:\s|\\+[nrt])*[=:>]|\\*["'](?:\s|\\+[nrt])*,)"""

# SQL doubles a quote within a text. Before punctuation, the second quote ends an enclosing text.
_QUOTED = re.compile(
    PREFIX.encode() + rb"""(?:"((?:[^"\\]++|\\.)*+)("?)"""
    rb"""|'((?:[^'\\]++|\\.|''(?=[^\s,;)\]}"]))*+)('?))""",
    re.DOTALL,
)
_ESCAPED_QUOTED = re.compile(PREFIX.encode() + rb"""\\++(?:["']|(?:x|u00)2[27])""")
_DOLLAR_QUOTED = re.compile(DOLLAR_QUOTED.encode())
_QUOTED_WORD = re.compile(rb"""["']([^\s"']++)(?=["'])""")
# A password may have a bracket too, so a call must have a text among its first arguments, or close
# soon. The match is the name of the function or class.
_FIRST_TEXT = rf"""(?:\s*+[\w.]{{1,64}}+[(=,:]){{0,8}}\s*+(?:{PREFIX}["']|\$\$)"""
_CALL = re.compile(
    (
        r"(?:new )?[A-Za-z_][\w.:]{0,127}+"
        rf"(?: ?(?=\({_FIRST_TEXT})|(?=[\[{{]{_FIRST_TEXT})|(?=\([^()\n]{{0,256}}+\)))"
    ).encode()
)
_BARE = re.compile(
    rb"(?:(?i:bearer|basic|digest|token) (?![\w.-]{1,64}=[^=\s]))?"
    rb"""(?:[^\s&;,"'\\)\]}>]++"""
    # Punctuation belongs to the value unless another pair or the end of a word follows.
    rb"""|[&;,](?![\w.\[\]%-]{1,64}+[=:]|[\s"'\\]|\Z)"""
    rb"""|[)\]}>"']++(?=[^\s&;,:./\\<])"""
    rb"|(?!" + BACKSLASH_START.encode() + rb")\\)++"
)
# This also stops at an escaped quote, since the brackets after it may be within a text.
_NEXT_BRACKET = re.compile(
    rb"""(?:[^"'()\[\]{}\\]++|"(?:[^"\\]++|\\.)*+"?|(?<=\w\w)(?<!\Wrb|\Wbr)'"""
    rb"""|'(?:[^'\\]++|\\.)*+'?|(?!\\++(?:["']|x22))\\++)*+(.)?""",
    re.DOTALL,
)
_WORD = re.compile(rb"\w")
_AFTER_TEXT = re.compile(rb"[\s,;)\]}]|\Z")


class PairValue(NamedTuple):
    """The position of a value, without its quotes."""

    start: int
    end: int
    is_quoted: bool = False


def value_after(name: re.Match[bytes]) -> PairValue | None:
    """Return the value after a match that ends with ``SEPARATOR``, unless it is empty."""
    text = name.string
    start = name.end() if name["listed"] is None else listed_value_start(text, name.end())
    if start is None:
        return None
    if name["element"] is not None:
        return PairValue(start, text.index(b"<", start), is_quoted=True)
    if quoted := _QUOTED.match(text, start):
        value = _quoted_value(quoted)
        if text[start] in b"\"'":
            return value
        if value and not _WORD.match(text, quoted.end()):
            return value
        # The supposed prefix is the start of a value without quotes.
    if _ESCAPED_QUOTED.match(text, start):
        return None  # The search without the escapes finds this value.
    if dollars := _DOLLAR_QUOTED.match(text, start):
        return PairValue(*dollars.span("dollar_text"), is_quoted=True)
    call = _CALL.match(text, start)
    if call or text[start : start + 1] in (b"{", b"[", b"("):
        end = _closing(text, call.end() if call else start)
        rest = None if name["quote"] else _BARE.match(text, end)
        return PairValue(start, rest.end() if rest else end) if rest or end > start + 2 else None
    bare = _BARE.match(text, start)
    return PairValue(start, bare.end()) if bare else None


def words_in_call(value: bytes) -> list[Span]:
    """Return the quoted words among the arguments, if a value is a call."""
    return [word.span(1) for word in _QUOTED_WORD.finditer(value)] if _CALL.match(value) else []


def _quoted_value(quoted: re.Match[bytes]) -> PairValue | None:
    text = quoted.string
    closing = quoted.lastindex or 0
    start, end = quoted.span(closing - 1)
    # In msg="enter password:" user="ann", the quote after the name ends an enclosing text.
    is_well_closed = quoted[closing] and not _WORD.match(text, quoted.end())
    if start == end or (not is_well_closed and _AFTER_TEXT.match(text, start)):
        return None
    return PairValue(start, end, is_quoted=True)


def _closing(text: bytes, start: int) -> int:
    """Return the end of the brackets that open at a position, or else the position of an escaped
    quote or the end of the text."""
    depth = 0
    while (found := _NEXT_BRACKET.match(text, start)) and found[1]:
        if found[1] == b"\\":
            return found.start(1)
        start = found.end()
        depth += 1 if found[1] in b"[{(" else -1
        if not depth:
            return start
    return len(text)
