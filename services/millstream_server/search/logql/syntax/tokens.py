"""Divides a LogQL query into tokens, and reads them for the parser."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from millstream.shared.query_quotes import CURLY_QUOTES
from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.regexes import REGEXES_MAX, regex_for
from millstream_server.search.logql.strings import unquote

CHARACTERS_MAX = 65_536
TOKENS_MAX = 2000
#: This bounds the depth of the tree, which is evaluated by recursion.
_OPERATORS_MAX = 64
#: A query with more regular expressions than this has a limit on their total size, which bounds
#: the time to compile and to run them. An expression has about one instruction for each character.
_LARGE_REGEXES_MAX = 32
_INSTRUCTIONS_MAX = 100_000
#: Groups can be nested, so that each of them captures a whole line.
_GROUPS_MAX = 500
_DEPTH_MAX = 80
_TOKEN = re.compile(
    r"""\s+ | \#[^\n]*
    | (?P<name> [A-Za-z_]\w* )
    | (?P<number> \.?[0-9] (?: [eE][+-](?=[0-9]) | [\w.\xb5\u03bc] )*+ )
    | (?P<string> " (?: [^"\\\n]+ | \\. )*+ " | `[^`]*` )
    | (?P<flag> --[a-z][a-z-]* )
    | (?P<symbol> [|!][=~>] | =[=~] | [<>]= | [-+*/%^|=<>,:@(){}\[\]] )
    | (?P<invalid> . )""",
    re.ASCII | re.VERBOSE,
)
_ADVICE = {
    '"': "the string has no closing quote",
    "`": "the string has no closing backtick",
    "'": "single quotes are not allowed; use double quotes or backticks",
    "$": "a variable was not replaced; define it in Grafana, or write its value",
    ".": "a label's name cannot contain a dot; write an underscore instead",
}


class Token(NamedTuple):
    """A token. ``position`` is the number of characters before it."""

    kind: str
    text: str
    position: int

    @property
    def word(self) -> str:
        """The text in lower case, because keywords ignore case."""
        return self.text.lower()


class Tokens:
    """A position in the tokens of a query. Invalid input raises LogQLError."""

    def __init__(self, text: str) -> None:
        if len(text) > CHARACTERS_MAX:
            raise LogQLError(f"the query has more than {CHARACTERS_MAX} characters; shorten it")
        self._text = text
        self._tokens: list[Token] = []
        self._index = 0
        self._depth = 0
        self._operator_count = 0
        self._group_count = 0
        self._regex_sizes: list[int] = []
        for found in _TOKEN.finditer(text):
            if found.lastgroup:
                self._tokens.append(Token(found.lastgroup, found[0], found.start()))
            if len(self._tokens) > TOKENS_MAX:
                raise LogQLError(f"the query has more than {TOKENS_MAX} tokens; shorten it")
        self._tokens.append(Token("end", "", len(text)))

    def peek(self, distance: int = 0) -> Token:
        """Return a token without consuming it. -1 is the last consumed token."""
        return self._tokens[min(self._index + distance, len(self._tokens) - 1)]

    def accept(self, *words: str) -> str:
        """Consume and return the next token if it is one of the words, or else return ``""``."""
        word = self.peek().word
        if word not in words:
            return ""
        self._index += 1
        return word

    def expect(self, *words: str) -> str:
        """Consume and return one of the words."""
        if word := self.accept(*words):
            return word
        raise self.unexpected(" or ".join(f"`{word}`" for word in words))

    def take(self, kind: str, description: str) -> str:
        """Consume a token of this kind, and return its text."""
        if self.peek().kind != kind:
            raise self.unexpected(description)
        self._index += 1
        return self.peek(-1).text

    def name(self) -> str:
        """Consume a label's name."""
        return self.take("name", "a label's name")

    def string(self) -> str:
        """Consume a string, and return its value."""
        literal = self.take("string", "a string in double quotes or backticks")
        try:
            return unquote(literal)
        except ValueError as error:
            raise self.error(str(error)) from None

    def signed(self, description: str) -> str:
        """Consume a number with its optional sign and unit, and return its text."""
        return self.accept("-", "+") + self.take("number", description)

    def separated[T](self, read: Callable[[], T], separator: str = ",") -> tuple[T, ...]:
        """Consume a list of one or more items."""
        items = [read()]
        while self.accept(separator):
            items.append(read())
        return tuple(items)

    @contextmanager
    def parentheses(self) -> Iterator[None]:
        """Consume the parentheses around the tokens that the block consumes."""
        self.expect("(")
        self._depth += 1
        if self._depth > _DEPTH_MAX:
            raise self.error(f"more than {_DEPTH_MAX} nested parentheses; simplify the query")
        yield
        self._depth -= 1
        self.expect(")")

    def count_operator(self) -> None:
        """Count an operator or an aggregation, whose number is limited."""
        self._operator_count += 1
        if self._operator_count > _OPERATORS_MAX:
            raise self.error(
                f"more than {_OPERATORS_MAX} operators and aggregations; simplify the query"
            )

    def count_regex(self, text: str) -> None:
        """Validate a regular expression in the last token, and count it against the limits."""
        sizes = self._regex_sizes
        try:
            sizes.append(regex_for(text).program_size)
        except ValueError as error:
            raise self.error(f"invalid regular expression (RE2 syntax): {error}") from None
        if len(sizes) > REGEXES_MAX:
            raise self.error(f"more than {REGEXES_MAX} regular expressions; join some with `|`")
        if len(sizes) > _LARGE_REGEXES_MAX and sum(sizes) > _INSTRUCTIONS_MAX:
            raise self.error(
                f"the first {len(sizes)} regular expressions are too large together; "
                "use fewer Unicode classes and counted repetitions"
            )

    def count_groups(self, count: int) -> None:
        """Count the capturing groups of a regular expression, whose number is limited."""
        self._group_count += count
        if self._group_count > _GROUPS_MAX:
            raise self.error(f"more than {_GROUPS_MAX} capturing groups; write some as (?:...)")

    def error(self, problem: str, token: Token | None = None) -> LogQLError:
        """Return an error at a token, by default the last consumed one."""
        position = (token or self.peek(-1)).position
        line = self._text.count("\n", 0, position) + 1
        column = position - self._text.rfind("\n", 0, position)
        return LogQLError(f"line {line}, column {column}: {problem}")

    def unexpected(self, description: str) -> LogQLError:
        """Return the error for a next token that does not fit the description."""
        token = self.peek()
        found = repr(token.text[:40]) if token.text else "the end of the query"
        problem = _ADVICE.get(token.text, f"expected {description}, found {found}")
        if token.kind == "invalid" and token.text in CURLY_QUOTES:
            problem = "curly quotes are not allowed; use straight double quotes or backticks"
        return self.error(problem, token)

    def reject(self, unsupported: dict[str, str]) -> None:
        """Raise an error if the next token begins one of these constructs, with its advice."""
        token = self.peek()
        if advice := unsupported.get(token.word):
            raise self.error(f"`{token.word}` is not supported; {advice}", token)
