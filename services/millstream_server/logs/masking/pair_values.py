"""Finds where the value of a pair ends, in a text that is not JSON.

1. A value in quotes or brackets that close is read whole, also over several lines. A call such as
   ``crypt('a b', gen_salt('bf'))`` is one value.
2. Any other value ends where its ``Syntax`` says, and at the latest with its line.
3. In a sentence, that is the end of the word, without further pairs and final punctuation.

The rules for logfmt, double quotes, separators and final punctuation are those by which
``fields.pairs`` reads fields. A mask only demands more evidence before it shortens a value, because
the rest would leak.
"""

import re
from typing import NamedTuple

from millstream_server.logs.fields.parsing.pairs import (
    DOUBLE_QUOTED_FORMS,
    OPENING_BRACKETS,
    PAIR_NAME,
    PAIR_SEPARATOR,
    trimmed,
)
from millstream_server.logs.masking.expressions import compiled
from millstream_server.logs.masking.literals import (
    AFTER_QUOTE,
    CALL,
    DOLLAR_QUOTED,
    IN_SHELL_QUOTES,
    LITERAL,
    PADDED_VALUE,
    PEM_BODY,
    PREFIX,
    QUOTE_ENTITY,
    SCHEMES,
    SHELL_QUOTE,
)
from millstream_server.logs.masking.logfmt_lines import LogfmtLines
from millstream_server.logs.masking.pair_syntax import PairStart, Syntax

# The first form that closes properly applies. Its last group is the content.
_QUOTED_FORMS = (
    r'"""((?:[^"]++|"(?!""))++)"""',
    *DOUBLE_QUOTED_FORMS,
    r'"((?:[^"]++|"")*+)"',
    rf"'((?:[^'\\]++|\\?(?:{SHELL_QUOTE})|\\.|'')*+)'",
    rf"'({IN_SHELL_QUOTES})'",
)
_QUOTED = rf"(?s){PREFIX}(?:{'|'.join(_QUOTED_FORMS)}){AFTER_QUOTE}"
# The quotes are part of the value, unless a pair, a comment, a command or a word follows them.
_QUOTED_LINE = (
    rf"{_QUOTED}(?=[,;&|]*+[ \t]*+(?:[\r\n]|\Z)|[,;&| ]++{PAIR_NAME}[=:]"
    r"|[,;&|]*+[ \t]++(?:[#\\]|&&|\|\||\.?/[a-z]|\(?[A-Za-z][0-9]?[a-z]"
    r"|\| [a-z]{2}|2>&1|>>? ?[a-z/]{3}|\$\{?[A-Z]{3}))"
)
# A quote with an unusual text after it still closes a value, unless it may open the next one.
_LOOSELY_QUOTED = rf"(?s){LITERAL}(?<![\s:,(\[{{].)(?<!\w=.)(?!\w++(?!=))"
_OPENING_QUOTE = r"""b?(["'])"""
_ESCAPED_QUOTED = rf"""{PREFIX}(\\++(?:["']|(?:x|u00)2[27])|{QUOTE_ENTITY}).{{0,8192}}?\1"""
_PEM_BLOCK = (
    rf"""["']?(-----BEGIN [A-Z ]++-----\s*+(?:{PEM_BODY})(?:\s*+-----END [A-Z ]++-----)?)"""
)
# CDATA, a text, a text with an unescaped <, or a truncated text.
_ELEMENT = (
    r"(?s)\s*+<!\[CDATA\[((?:(?!<!\[CDATA\[).)*?)\]\]>|([^<]++)</"
    r"|(?!<[\w:]++[ />]|</)([^\n]{1,256}?)</|([^\s<]++)\Z"
)
# Rich wraps a text within its box, and shortens it to 'abc'+28 or to 'abc…
_SHORTENED_IN_BOX = (
    r"""b?(["'])((?:(?!\1)[^\\]|\\.){1,2048}+(?=\1\+[0-9]++,? ++│)"""
    r"|(?:(?!\1)[^\\]|\\.){1,2048}(?=… │))"
)
_YAML_BLOCK = r"[|>][+-]?\r?\n( ++)([^\n]++(?:\n\1[^\n]*+)*+)"
_NEXT_BRACKET = rf"""(?s)(?:(?<!\w){LITERAL}|[^()\[\]{{}}])*+(.)?"""
# A quote after the bracket distinguishes a list or an object from the password "(x".
_TRUNCATED_STRUCTURE = rf"""[(\[{{\s]++(?:\w++[=(])?{PREFIX}["']"""
# Brackets that never close are searched until the text has been read this often.
_READINGS_MAX = 16

_LATER_PAIR = rf"[,;]?[ \t](?=[A-Za-z_]){PAIR_NAME}="
_OTHER_FIELD = rf"\n|[ ,;&|]{PAIR_NAME}="
_REST_OF_LINE = rf"(?:(?!{_LATER_PAIR})[^\r\n])*+"
_PARAMETER_NAME = r"[\w.\[\]%-]{1,64}+"
_KEYWORD = r"[A-Za-z][\w .]{0,64}+="
# A column of random letters and digits may be the rest of a secret that contains the delimiter.
_RANDOM_COLUMN = r"(?=\w*[0-9][A-Za-z])(?=\w*[a-z])(?=\w*[A-Z])[A-Za-z0-9]++(?![=:_])"
_LINE_WITH_PAIR = rf"\n{PAIR_NAME}[=:]"
#: The values that their syntax ends. Any other value is a word.
_DELIMITED = {
    # A bracket at the end of the line opens a value with several lines.
    Syntax.LINE: r"(?![(\[{]\r?\n)[^\r\n]*+",
    Syntax.USER_INFO: r"[^\s/]{1,1024}(?=@)",
    Syntax.CONNECTION_STRING: (
        r"\{(?:[^}\n]|\}\}){0,256}+\}(?![^;\s])"
        rf"|(?:(?!{_LATER_PAIR})[^\r\n]){{0,256}}?(?=; ?{_KEYWORD}|;(?![^\r\n]))"
    ),
    Syntax.CSV: rf"(?:[^\s,]|,{_RANDOM_COLUMN})*+(?=,)",
    Syntax.COLUMNS: rf"(?:(?!{_LATER_PAIR})[^|\r\n]|\|{_RANDOM_COLUMN})*+(?=\|)",
}
# Many of these keys have a part that resembles a further pair, such as &a=b.
_DJANGO_KEY = r"(?:django-insecure-)?[a-z0-9!@#$%^&*()_=+-]{50}(?![^\s,;])"
_SETTING_VALUE = rf"(?:(?!{_LATER_PAIR}|, \w++: | # |,?\r?(?:\n|\Z)).)*+"
_SCHEME = rf"{SCHEMES} (?![\w.-]{{1,64}}=[^=\s])(?=\S)"
_PRINTED_OBJECT = r"<[A-Za-z][\w.]*+:? [^<>\n]{1,256}+>"
_UNESCAPED_SPACE = r"(?!(?<=\\) \w[^\s=]*+(?!=))\s"
_ESCAPED_LINE_BREAK = r"\\r\\n|\\n(?=[A-Za-z][a-z]{3,}+:? |\\t|  |\Z)"
_LAST_COLUMNS = r"(?:\|(?:[0-9.]++[a-z]{0,2}|[A-Z]?[a-z_-]{2,}+|[A-Z]{2,}+)){2,16}+(?!\S)"
# A word ends at these places, if ``_ends_word`` agrees.
_WORD_BREAK = (
    rf"{_UNESCAPED_SPACE}|\Z|{_ESCAPED_LINE_BREAK}|(?P<markup></[\w:]++>|{_LAST_COLUMNS})"
    rf"|(?P<mark>&amp;|{PAIR_SEPARATOR}|\\[nt])"
    rf"(?=(?P<name>(?<=;)[A-Z][a-z]++(?: [A-Z][A-Za-z]++){{1,3}}|{_PARAMETER_NAME})(?P<sign>[=:]))"
)
_FINAL_SEPARATORS = {Syntax.QUERY: ",;&", Syntax.ARGUMENT: ";"}
# The signs that ``_begins_pair`` weighs.
_USUAL_NAME = r"[a-z_.\[\]-]++[0-9]*+|.*(?:%5D|[a-z]{3}.*)|[A-Z_]{2,}+"
_PLAIN = r"[\w.~+/%@:-]"
_PLAIN_VALUE = rf"(?:{_PLAIN}*+=*+|\*++)[)\]}},]*+"
_PLAIN_NEXT_VALUE = rf"""{_PLAIN}{{1,256}}+(?:[)\]}},;]*+(?!\S)|[,;&|]{_PARAMETER_NAME}[=:])"""
_PRONOUNCEABLE = r"(?=(?i:.*[aeiouy]|msg|src|dst|cmd|ctx|pwd|ttl|ssl|tls|sql|http|[cx]srf))"
_NAME_OF_WORDS = (
    rf"id|{_PRONOUNCEABLE}(?:[A-Z]?[a-z]{{3,}}+[_. \[\]-]?)++(?:[Ii][Dd])?|[A-Z_]{{3,}}+"
)
_PLAIN_BYTES_MAX = 1024


class PairValue(NamedTuple):
    """The position of a value, without its quotes."""

    start: int
    end: int
    is_quoted: bool = False


class ValueReader:
    """Reads the values of the pairs in one text."""

    def __init__(self, text: bytes) -> None:
        self._text = text
        self._bracket_budget_bytes = _READINGS_MAX * len(text)
        self._logfmt = LogfmtLines(text)

    def value_at(self, start: int, pair: PairStart) -> PairValue | None:
        """Return the value that starts at a position, or None if there is none."""
        text = self._text
        if pair.syntax is Syntax.ELEMENT:
            return _content_of(compiled(_ELEMENT).match(text, start))
        quoted = _QUOTED_LINE if pair.syntax is Syntax.LINE else _QUOTED
        for form in (quoted, DOLLAR_QUOTED, _PEM_BLOCK, _YAML_BLOCK, _SHORTENED_IN_BOX):
            if found := compiled(form).match(text, start):
                if text.startswith(b">", found.end()) and not _may_be_in_tag(pair):
                    return PairValue(start, self._word_end(start, found.end(), pair))
                return _content_of(found)
        if compiled(_ESCAPED_QUOTED).match(text, start):
            return None  # The search without the escapes finds this value.
        value = self._ended_by_syntax(start, pair)
        closed = self._closed_end(start, pair)
        if value and value.end + value.is_quoted < closed:
            return PairValue(
                start, self._delimited_end(closed, pair) or self._word_end(start, closed, pair)
            )
        return value

    def _closed_end(self, start: int, pair: PairStart) -> int:
        """Return the end of a value's first quotes or brackets, within which no separator counts.
        Return its start if the closing mark may belong to a later pair."""
        opening = self._end_of(CALL, start)
        if not self._text.startswith((b"(", b"[", b"{", b'"', b"'"), opening):
            return start
        if self._logfmt.contains(pair, start):
            return start
        if pair.syntax is Syntax.LINE:
            end = self._end_of(_LOOSELY_QUOTED, start)
            return start if compiled(_LINE_WITH_PAIR).search(self._text, start, end) else end
        if self._text[opening] in b"\"'":
            return self._end_of(_LOOSELY_QUOTED, start)
        closing = self._closing(opening) or start
        return start if compiled(_OTHER_FIELD).search(self._text, start, closing) else closing

    def _ended_by_syntax(self, start: int, pair: PairStart) -> PairValue | None:
        if (end := self._delimited_end(start, pair)) is not None:
            return PairValue(start, end)
        if pair.syntax is Syntax.QUERY or self._logfmt.contains(pair, start):
            return PairValue(start, self._word_end(start, self._end_of(_SCHEME, start), pair))
        if quote := compiled(_OPENING_QUOTE).match(self._text, start):
            return self._badly_quoted(quote, pair)
        return PairValue(start, self._unquoted_end(start, pair))

    def _delimited_end(self, start: int, pair: PairStart) -> int | None:
        if pair.name.lower().endswith(b"secret_key") and (
            key := compiled(_DJANGO_KEY).match(self._text, start)
        ):
            return key.end()
        form = _DELIMITED.get(pair.syntax)
        found = compiled(form).match(self._text, start) if form else None
        return found.end() if found else None

    def _badly_quoted(self, quote: re.Match[bytes], pair: PairStart) -> PairValue | None:
        """Read a value that is truncated, has unescaped quotes, or merely begins with a quote."""
        text = self._text
        start = quote.end()
        is_open = (pair.before + pair.separator).count(quote[1]) % 2
        if is_open and compiled(f"(?!{PADDED_VALUE}){AFTER_QUOTE}").match(text, start):
            return None  # The quote closes a text that ends with the name.
        closing = quote[1].decode() + AFTER_QUOTE
        end = self._end_of(rf"(?:(?!{_LATER_PAIR}|{closing})[^\r\n])*+", start)
        inner = text.find(quote[1], start, end)
        if inner < 0 or text.startswith(quote[1], end):
            return PairValue(start, end, is_quoted=True)
        is_in_object = _as_text(text[inner + 1 : inner + 2]) in tuple(_closing_marks(pair))
        if is_in_object or pair.separator.startswith(quote[1]):
            literal = compiled(LITERAL).match(text, quote.start(), end)
            return PairValue(start, literal.end() - 1 if literal else end, is_quoted=True)
        return PairValue(quote.start(), self._word_end(quote.start(), inner, pair))

    def _unquoted_end(self, start: int, pair: PairStart) -> int:
        position = self._end_of(f"{_SCHEME}|{_PRINTED_OBJECT}", start)
        bracket = self._end_of(CALL, start)
        if self._text.startswith((b"(", b"[", b"{"), bracket):
            closing = self._closing(bracket)
            if closing and pair.separator.startswith((b"'", b'"')):
                return closing
            if not closing and compiled(_TRUNCATED_STRUCTURE).match(self._text, bracket):
                return self._end_of(_REST_OF_LINE, bracket)
            position = closing or start
        if pair.syntax is Syntax.SETTING:
            return self._end_of(_SETTING_VALUE, position)
        if pair.separator.startswith((b"'", b'"')):
            return self._end_of(r"""(?:[^\s,)\]}]++|[,)\]}]++(?=\w))*+""", position)
        return self._word_end(start, position, pair)

    def _closing(self, start: int) -> int | None:
        """Return the end of the brackets that open at a position, or None if they do not close."""
        opened = []
        for found in compiled(_NEXT_BRACKET).finditer(
            self._text, start, start + max(self._bracket_budget_bytes, 0)
        ):
            self._bracket_budget_bytes -= len(found[0])
            bracket = (found[1] or b"").decode()
            if bracket not in OPENING_BRACKETS:
                opened.append(bracket)
            elif opened.pop() != OPENING_BRACKETS[bracket]:
                break
            elif not opened:
                return found.end()
        return None

    def _word_end(self, start: int, position: int, pair: PairStart) -> int:
        """Return the end of a value that reaches at least to a position."""
        end = next(
            found.start()
            for found in compiled(_WORD_BREAK).finditer(self._text, position)
            if _ends_word(found, start, pair)
        )
        word = _as_text(self._text[start:end])
        if word[-1:].isalnum() or self._logfmt.contains(pair, start):
            return end
        marks = _closing_marks(pair)
        if word.endswith((".", ":")) and word[-2:-1] in tuple(marks):
            word = word[:-1]
        marks += _FINAL_SEPARATORS.get(pair.syntax, ",;")
        return max(start + len(trimmed(word, marks)), position)

    def _end_of(self, pattern: str, start: int) -> int:
        found = compiled(pattern).match(self._text, start)
        return found.end() if found else start


def _ends_word(found: re.Match[bytes], value_start: int, pair: PairStart) -> bool:
    """True unless a match of ``_WORD_BREAK`` may be part of a secret."""
    if found["markup"]:  # It counts only after another tag or column.
        return found["markup"][:1] in pair.before
    return not found["mark"] or _begins_pair(found, value_start, pair)


def _begins_pair(found: re.Match[bytes], value_start: int, pair: PairStart) -> bool:
    """True if a text such as ``&user=`` within a word is the next pair, and no part of a secret.

    Unless the syntax has this separator, that takes two of three signs: the name is a word, the
    value before it has no unusual characters, and neither has the value after it.
    """
    if pair.syntax is Syntax.QUERY and found["mark"].startswith(b"&"):
        return found["sign"] == b"="
    if found["mark"] in b",;|" and pair.before.endswith(found["mark"]):
        return True
    text = found.string
    if found["mark"] in b"([{" and text[found.start() - 1] not in b")]},":
        return False
    if pair.syntax is Syntax.ARGUMENT or not compiled(_USUAL_NAME).fullmatch(found["name"]):
        return False
    value = text[max(value_start, found.start() - _PLAIN_BYTES_MAX) : found.start()]
    is_word = compiled(_NAME_OF_WORDS).fullmatch(found["name"])
    has_other_case = (pair.name.isupper() and not found["name"].isupper()) or (
        pair.name.islower() and found["name"][:1].isupper()
    )
    has_same_style = found["sign"] in pair.separator and not has_other_case
    signs = (
        is_word,
        compiled(_PLAIN_VALUE).fullmatch(value) if value else is_word,
        compiled(_PLAIN_NEXT_VALUE).match(text, found.end("sign")),
    )
    return sum(map(bool, signs)) >= (2 if has_same_style else 3)


def _may_be_in_tag(pair: PairStart) -> bool:
    """True if a tag may have opened before a pair, also in an earlier line."""
    return b"<" in pair.before or pair.before.isspace() or pair.is_partial


def _closing_marks(pair: PairStart) -> str:
    """Return the brackets and quotes that may close after a value, because they are open."""
    before = _as_text(pair.before)
    brackets = [
        closing
        for closing, opening in OPENING_BRACKETS.items()
        if pair.is_partial
        or before.count(opening) > before.count(closing)
        or before.rfind(opening) > before.rfind(closing)
    ]
    return "".join(
        brackets + [quote for quote in "\"'`" if pair.is_partial or before.count(quote) % 2]
    )


def _content_of(found: re.Match[bytes] | None) -> PairValue | None:
    return PairValue(*found.span(found.lastindex or 0), is_quoted=True) if found else None


def _as_text(data: bytes) -> str:
    """Return a text with one character for each byte."""
    return data.decode("ascii", "surrogateescape")
