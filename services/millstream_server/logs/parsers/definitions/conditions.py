"""Compiles the condition of a parser, which is a subset of the query language.

The result is a list of alternatives, each a list of tests. ``a=1 NOT (b=2 c=3)`` becomes
``a=1 b!=2`` or ``a=1 c!=3``. A term to which a query gives a wider meaning than a comparison of
texts is rejected, so that a search for the condition shows the lines that the parser gets.
"""

import re
from itertools import chain, product
from math import prod

from millstream.shared.query_quotes import QUOTED_STRING, query_hint
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.formats.level_names import is_level_field
from millstream_server.logs.parsers.definitions.errors import FormatError, error_at
from millstream_server.logs.parsers.definitions.rule import FieldTest

Alternatives = tuple[tuple[FieldTest, ...], ...]

_LENGTH_MAX = 1000
_ALTERNATIVES_MAX = 32
_DEPTH_MAX = 16
_KEYWORD = re.compile(r"""(?:AND|OR|NOT)(?=[\s()"']|$)""")
_TEST = re.compile(
    rf"(?P<field>[\w@][\w.@/-]*+|{QUOTED_STRING})\s*+(?P<sign>==?+|!=)(?![=~<>])\s*+"
    rf"(?!{_KEYWORD.pattern})"
    rf"""(?:(?P<quoted>{QUOTED_STRING})|(?P<bare>[^\s()"'][^\s()]*+)(?!\(|(?<=\\)\)))"""
)
_STATUS_CLASS = re.compile(r"[1-5](?:xx|XX)")


def compile_condition(text: str) -> Alternatives:
    """Return the alternatives of a condition. Raises FormatError."""
    if len(text) > _LENGTH_MAX:
        raise FormatError(f"a condition has at most {_LENGTH_MAX} characters")
    return _Parser(text).parse() if text.strip() else ((),)


class _Parser:
    """Moves each NOT down to the tests, where it swaps AND and OR on its way."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0

    def parse(self) -> Alternatives:
        alternatives = self._any_of(0, is_negated=False)
        if self._next():
            raise self._error("this parenthesis was not opened")
        return alternatives

    def _error(self, problem: str) -> FormatError:
        if hint := query_hint(self._text):
            problem = f"{problem}. {hint}"
        return FormatError(f"in the condition, {error_at(self._text, self._at, problem)}")

    def _next(self) -> str:
        """Skip spaces. Return the next keyword or character, or an empty string at the end."""
        self._at = len(self._text) - len(self._text[self._at :].lstrip())
        keyword = _KEYWORD.match(self._text, self._at)
        return keyword[0] if keyword else self._text[self._at : self._at + 1]

    def _skip(self, token: str) -> bool:
        is_next = self._next() == token
        if is_next:
            self._at += len(token)
        return is_next

    def _any_of(self, depth: int, *, is_negated: bool) -> Alternatives:
        terms = [self._all_of(depth, is_negated=is_negated)]
        while self._skip("OR"):
            terms.append(self._all_of(depth, is_negated=is_negated))
        return _combined(terms, needs_all=is_negated)

    def _all_of(self, depth: int, *, is_negated: bool) -> Alternatives:
        terms = [self._unary(depth, is_negated=is_negated)]
        while self._next() not in ("", ")", "OR"):
            self._skip("AND")
            terms.append(self._unary(depth, is_negated=is_negated))
        return _combined(terms, needs_all=not is_negated)

    def _unary(self, depth: int, *, is_negated: bool) -> Alternatives:
        if depth > _DEPTH_MAX:
            raise self._error(f"terms are nested at most {_DEPTH_MAX} levels deep")
        if self._skip("NOT"):
            return self._unary(depth + 1, is_negated=not is_negated)
        if self._skip("("):
            alternatives = self._any_of(depth + 1, is_negated=is_negated)
            if not self._skip(")"):
                raise self._error("a closing parenthesis is missing")
            return alternatives
        return ((self._test(is_negated=is_negated),),)

    def _test(self, *, is_negated: bool) -> FieldTest:
        found = _TEST.match(self._text, self._at)
        if not found:
            raise self._error(
                "expected a term such as service=billing or file!=*.err; "
                "a condition may use =, !=, *, quotes, AND, OR, NOT and parentheses"
            )
        field = _unquoted(found["field"])
        if field == "@topic":
            raise self._error("set the parser's topics instead of testing @topic")
        if field in ("", "key") or field.startswith("@") or is_level_field(field):
            raise self._error(f"{field!r} cannot select a parser; use service, file or host")
        bare = found["bare"]
        if bare and _STATUS_CLASS.fullmatch(bare):
            raise self._error(f"write {bare[0]}* instead of {bare}")
        self._at = found.end()
        pieces = bare.split("*") if bare else [_unquoted(found["quoted"])]
        return FieldTest(field, tuple(map(fold, pieces)), is_negated != (found["sign"] == "!="))


def _combined(terms: list[Alternatives], *, needs_all: bool) -> Alternatives:
    sizes = [len(term) for term in terms]
    if (prod(sizes) if needs_all else sum(sizes)) > _ALTERNATIVES_MAX:
        raise FormatError(f"a condition has at most {_ALTERNATIVES_MAX} alternatives; use *")
    if needs_all:
        return tuple(tuple(chain(*choice)) for choice in product(*terms))
    return tuple(chain(*terms))


def _unquoted(text: str) -> str:
    quote = text[0]
    return re.sub(rf"\\([\\{quote}])", r"\1", text[1:-1]) if quote in "\"'" else text
