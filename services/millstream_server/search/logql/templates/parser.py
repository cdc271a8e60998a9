"""Parses and validates templates.

Go reports a wrong number of arguments only when a line reaches the call. This parser rejects it at
once, so that the user sees one error instead of a label on every line.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from typing import Literal, cast

from millstream.shared.wording import similar
from millstream_server.search.logql.strings import unquote
from millstream_server.search.logql.templates import nodes
from millstream_server.search.logql.templates.functions.table import (
    ARITIES,
    NOW,
    NOW_VARIABLE,
    WITH_REGEX,
)
from millstream_server.search.logql.templates.functions.values import Value
from millstream_server.search.logql.templates.tokens import TemplateToken, template_tokens
from millstream_server.search.logql.units import parse_number

#: This bounds the depth of the tree, which is evaluated by recursion.
_DEPTH_MAX = 40
#: The broker parses a query on its event loop.
_TOKENS_MAX = 5000
_CONSTANTS: dict[str, Value] = {"true": True, "false": False, "nil": None}
_UNSUPPORTED_ACTIONS = ("define", "template", "block", "break", "continue")
_OCTAL = re.compile("[-+]?0[0-7]+")
_INTEGER = re.compile("[-+]?(?:[0-9_]{1,30}|0[xXoObB][0-9A-Fa-f_]{1,64})")


@lru_cache(maxsize=256)
def parse_template(text: str) -> nodes.ParsedTemplate:
    """Return the tree of a template. Raises ValueError."""
    return _TemplateParser(text).parse()


class _TemplateParser:
    def __init__(self, text: str) -> None:
        self._tokens: list[TemplateToken] = []
        for token in template_tokens(text):
            self._tokens.append(token)
            if len(self._tokens) > _TOKENS_MAX:
                raise ValueError(f"it has more than {_TOKENS_MAX} tokens")
        self._index = 0
        self._depth = 0
        self._slots = {"$": nodes.ROOT_SLOT}
        self._slot_count = 1
        self._is_dot_root = True
        self._labels: set[str] = set()
        self._reads_all_labels = False
        self._functions: set[str] = set()
        self._regexes: list[str] = []

    def parse(self) -> nodes.ParsedTemplate:
        body = self._body()
        if self._peek().kind != "end":
            raise ValueError(f"`{self._peek().text}` has no `if`, `with` or `range`")
        return nodes.ParsedTemplate(
            body,
            self._slot_count,
            frozenset(self._labels),
            self._reads_all_labels,
            frozenset(self._functions),
            tuple(self._regexes),
            only_inserts_labels=all(isinstance(node, str | nodes.Label) for node in body),
        )

    def _peek(self, distance: int = 0) -> TemplateToken:
        return self._tokens[min(self._index + distance, len(self._tokens) - 1)]

    def _take(self) -> TemplateToken:
        token = self._peek()
        self._index += 1
        return token

    def _accept(self, *texts: str) -> str:
        return self._take().text if self._peek().text in texts else ""

    def _expect(self, text: str) -> None:
        if not self._accept(text):
            raise self._unexpected(f"`{text}`")

    def _unexpected(self, description: str) -> ValueError:
        found = repr(self._peek().text[:40]) if self._peek().text else "the end of the template"
        return ValueError(f"expected {description}, found {found}")

    def _deepen(self) -> None:
        self._depth += 1
        if self._depth > _DEPTH_MAX:
            raise ValueError(f"blocks, parentheses and pipelines nest more than {_DEPTH_MAX} deep")

    @contextmanager
    def _scope(self) -> Iterator[None]:
        """Forget the variables that the block declares."""
        slots = self._slots.copy()
        self._deepen()
        yield
        self._depth -= 1
        self._slots = slots

    def _body(self) -> tuple[nodes.Node, ...]:
        """Consume texts and actions up to ``else``, ``end`` or the end of the template."""
        body: list[nodes.Node] = []
        while True:
            token = self._peek()
            if token.kind == "text":
                self._take()
                body += [token.text] if token.text else []
            elif token.kind == "end" or token.text in ("else", "end"):
                return tuple(body)
            elif token.text in ("if", "with", "range"):
                with self._scope():
                    body.append(self._choice())
            else:
                slots, value = self._clause(variables_max=1)
                body.append(nodes.Assignment(slots[0], value) if slots else value)

    def _choice(self) -> nodes.Choice:
        keyword = cast(Literal["if", "with", "range"], self._take().text)
        branches = [self._branch(keyword)]
        otherwise: tuple[nodes.Node, ...] = ()
        while self._accept("else"):
            if keyword != "range" and self._accept(keyword):
                branches.append(self._branch(keyword))
                continue
            self._expect("}}")
            otherwise = self._body()
            break
        self._expect("end")
        self._expect("}}")
        return nodes.Choice(tuple(branches), otherwise)

    def _branch(self, keyword: Literal["if", "with", "range"]) -> nodes.Branch:
        slots, value = self._clause(variables_max=2 if keyword == "range" else 1)
        was_dot_root = self._is_dot_root
        self._is_dot_root &= keyword == "if"
        with self._scope():
            body = self._body()
        self._is_dot_root = was_dot_root
        return nodes.Branch(keyword, slots, value, body)

    def _clause(self, variables_max: int) -> tuple[tuple[int, ...], nodes.Expression]:
        """Consume the rest of an action: the variables that it sets, and its pipeline."""
        names = []
        operator = ""
        if self._peek().kind == "variable" and self._peek(1).text in (":=", "=", ","):
            names.append(self._take().text)
            if variables_max > 1 and self._peek(1).kind == "variable" and self._accept(","):
                names.append(self._take().text)
            operator = self._accept(":=", "=")
            if not operator or "$" in names:
                raise ValueError("write an assignment as `$name := value`")
        value = self._pipeline()
        self._expect("}}")
        for name in names if operator == ":=" else ():
            self._slots[name] = self._slot_count
            self._slot_count += 1
        return tuple(map(self._slot_of, names)), value

    def _slot_of(self, name: str) -> int:
        if name not in self._slots:
            raise ValueError(
                f"the variable `{name}` is not defined; if it is Grafana's, it was not replaced"
            )
        return self._slots[name]

    def _pipeline(self) -> nodes.Expression:
        depth = self._depth
        self._deepen()
        value = self._command(())
        while self._accept("|"):
            self._deepen()
            value = self._command((value,))
        self._depth = depth
        return value

    def _command(self, piped: tuple[nodes.Expression, ...]) -> nodes.Expression:
        token = self._peek()
        if token.kind == "name" and token.text not in _CONSTANTS and not self._is_at_member(1):
            self._take()
            return self._call(token.text, self._arguments() + piped)
        first = self._operand()
        arguments = self._arguments() + piped
        if not arguments:
            return first
        if not isinstance(first, nodes.Member) or first.names[-1] != "Format":
            raise ValueError(f"`{token.text[:40]}` is not a function, so it takes no arguments")
        return nodes.Member(first.receiver, first.names, arguments)

    def _arguments(self) -> tuple[nodes.Expression, ...]:
        arguments = []
        while self._peek().text not in ("}}", "|", ")"):
            if not self._peek().follows_space:
                raise self._unexpected("a space")
            arguments.append(self._operand())
        return tuple(arguments)

    def _call(self, name: str, arguments: tuple[nodes.Expression, ...]) -> nodes.Expression:
        if name in _UNSUPPORTED_ACTIONS:
            raise ValueError(f"the action `{name}` is not supported")
        if name not in ARITIES:
            raise _unknown_function(name[:40], has_arguments=bool(arguments))
        if len(arguments) not in ARITIES[name]:
            raise ValueError(
                f"`{name}` cannot take {len(arguments)} arguments; it needs {ARITIES[name].start}"
            )
        if name == NOW and NOW_VARIABLE in self._slots:
            return nodes.Variable(self._slots[NOW_VARIABLE])
        if name in WITH_REGEX:
            regex = arguments[0]
            if not isinstance(regex, nodes.Constant) or not isinstance(regex.value, str):
                raise ValueError(f"the first argument of `{name}` must be a string in quotes")
            self._regexes.append(regex.value)
        self._functions.add(name)
        return nodes.Call(name, arguments)

    def _is_at_member(self, distance: int = 0) -> bool:
        token = self._peek(distance)
        return token.kind == "field" and not token.follows_space

    def _operand(self) -> nodes.Expression:
        names = [self._take().text[1:]] if self._peek().kind == "field" else []
        receiver = self._dot() if names else self._term()
        while self._is_at_member():
            names.append(self._take().text[1:])
        if receiver == nodes.Variable(nodes.ROOT_SLOT):
            if names:
                self._labels.add(names[0])
                receiver = nodes.Label(names.pop(0))
            else:
                self._reads_all_labels = True
        return nodes.Member(receiver, tuple(names)) if names else receiver

    def _dot(self) -> nodes.Expression:
        return nodes.Variable(nodes.ROOT_SLOT) if self._is_dot_root else nodes.Dot()

    def _term(self) -> nodes.Expression:
        if self._accept("."):
            return self._dot()
        if self._accept("("):
            value = self._pipeline()
            self._expect(")")
            return value
        if self._peek().kind not in ("string", "number", "variable", "name"):
            raise self._unexpected("a value")
        kind, text, _ = self._take()
        if kind == "string":
            return nodes.Constant(unquote(text))
        if kind == "number":
            return nodes.Constant(_number(text))
        if kind == "variable":
            return nodes.Variable(self._slot_of(text))
        return nodes.Constant(_CONSTANTS[text]) if text in _CONSTANTS else self._call(text, ())


def _unknown_function(name: str, *, has_arguments: bool) -> ValueError:
    problem = f"the function `{name}` is not supported"
    if not has_arguments:
        return ValueError(f"{problem}; to insert a label, write `.{name}`")
    if near := similar(name, ARITIES, similarity=0.8):
        return ValueError(f"{problem}; did you mean `{near[0]}`?")
    return ValueError(f"{problem}; use a function of strings, numbers, dates or JSON")


def _number(text: str) -> int | float:
    number: int | float | None = parse_number(text)
    if _INTEGER.fullmatch(text):
        try:
            number = int(text, 8 if _OCTAL.fullmatch(text) else 0)
        except ValueError:
            number = None
    if number is None or (isinstance(number, int) and not -(2**63) <= number < 2**63):
        raise ValueError(f"`{text[:40]}` is not a valid number")
    return number
