"""Recognizes the mistakes that come from word processors, shells and other file formats. No I/O.

No result quotes the text, which may be a secret.
"""

import re
import unicodedata

CURLY_QUOTES = "\u2018\u2019\u201a\u201c\u201d\u201e"
_STRAIGHTEN = "replace them with straight quotes (\" or ')"
# Latin-1 decodes the curly quotes of Windows-1252 as \x91 to \x94.
_CURLY = rf"[{CURLY_QUOTES}\x91-\x94]"
_IN_CURLY_QUOTES = re.compile(rf"{_CURLY}.*{_CURLY}", re.DOTALL)
_IN_STRAIGHT_QUOTES = re.compile(r"""(["']).*\1""", re.DOTALL)
_INVISIBLE = re.compile(r"[\xa0\xad\u2007\u200b\u202f\u2060\ufeff]")
_DASH = re.compile(r"\s*+([\u2010-\u2015\u2212])")
_CONTROL = re.compile(r"[\x00-\x1f]")
_COMMENT = re.compile(r"\s(?:#|//\s)")
# A quote opens a string only at the start of a word or a value.
_OPENING = r"(?<![^\s(\[{=<>~,:])"
#: Matches a string in straight quotes, in which a backslash escapes a character.
QUOTED_STRING = r"""(?:"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+')"""
_STRING = re.compile(_OPENING + QUOTED_STRING)
_DOUBLED_QUOTES = re.compile(rf"""{_OPENING}(?:""|'')\w""")


def quote_slip(text: str) -> str | None:
    """Describe the curly or doubled quotes of a query or a line, outside its quoted strings."""
    if re.search(_CURLY, _STRING.sub(" ", text)):
        return f"curly quotes, which count as ordinary characters; {_STRAIGHTEN}"
    # The first two of such quotes look like an empty string.
    if any(_DOUBLED_QUOTES.match(text, found.start()) for found in _STRING.finditer(text)):
        return "doubled quotes; write one quote on each side"
    return None


def query_hint(query: str) -> str | None:
    """Return a sentence about the quotes of a query, if they do not work as quotes."""
    slip = quote_slip(query)
    return slip and f"The query has {slip}."


def character_slip(text: str) -> str | None:
    """Describe a character that looks like a space, a hyphen or nothing, but is another one."""
    if found := _INVISIBLE.search(text):
        return f"the invisible character {_named(found[0])}; delete it, or type a space"
    if found := _DASH.match(text):
        return f"the character {_named(found[1])}; type a hyphen (-) instead"
    return None


def line_slip(line: str, value: str) -> str | None:
    """Describe the probable cause of an error in a line of TOML or YAML that has this value."""
    if line.startswith("```"):
        return "the fence of a Markdown block; remove it"
    return quote_slip(line) or character_slip(line) or character_slip(value)


def pasted_value_slip(value: str) -> str | None:
    """Describe what a word processor may have done to a value."""
    if _IN_CURLY_QUOTES.fullmatch(value):
        return "curly quotes, which become part of it; remove them"
    return character_slip(value)


def literal_value_slip(value: str) -> str | None:
    """Describe a probable mistake in a value of a format that has neither quotes nor trailing
    comments, such as a ``.properties`` file, an environment variable or a file with a secret."""
    if _IN_STRAIGHT_QUOTES.fullmatch(value):
        return "quotes, which become part of it; remove them"
    if _COMMENT.search(value):
        return "a comment, which becomes part of it; remove the comment"
    if value.endswith("\r"):
        return "a carriage return, which becomes part of it; save the file with LF line endings"
    if value != value.strip(" \t"):
        return "a space at its start or end, which becomes part of it; remove the space"
    return pasted_value_slip(value)


def escape_slip(value: str, intended: str = "") -> str | None:
    """Describe a control character in a value between double quotes, as ``"C:\\temp"`` has one.
    The characters in ``intended`` are not reported."""
    if any(found not in intended for found in _CONTROL.findall(value)):
        return (
            "a backslash that double quotes turn into a control character; use single quotes, or "
            "double the backslash"
        )
    return None


def _named(character: str) -> str:
    return f"U+{ord(character):04X} ({unicodedata.name(character).lower()})"
