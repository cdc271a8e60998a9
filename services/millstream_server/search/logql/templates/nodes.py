"""The syntax tree of a template."""

from __future__ import annotations

from typing import Literal

import msgspec

from millstream_server.search.logql.templates.functions.values import Value

#: The slot of the variable ``$``, which holds the labels.
ROOT_SLOT = 0


class Constant(msgspec.Struct, frozen=True):
    """A string, a number, a boolean or ``nil``."""

    value: Value


class Dot(msgspec.Struct, frozen=True):
    """``.`` within ``with`` or ``range``."""


class Variable(msgspec.Struct, frozen=True):
    """``$name``. The parser gives each declaration its own slot."""

    slot: int


class Label(msgspec.Struct, frozen=True):
    """``.name`` outside ``with`` and ``range``, or ``$.name``."""

    name: str


class Member(msgspec.Struct, frozen=True):
    """``receiver.a.b``. Only a method of a time takes arguments."""

    receiver: Expression
    names: tuple[str, ...]
    arguments: tuple[Expression, ...] = ()


class Call(msgspec.Struct, frozen=True):
    """A call of a function. The pipeline ``.a | trunc 5`` is the call ``trunc 5 .a``."""

    name: str
    arguments: tuple[Expression, ...] = ()


Expression = Constant | Dot | Variable | Label | Member | Call


class Assignment(msgspec.Struct, frozen=True):
    """``{{ $name := value }}`` or ``{{ $name = value }}``."""

    slot: int
    value: Expression


class Branch(msgspec.Struct, frozen=True):
    """One ``if``, ``with`` or ``range``, with its body and the slots of its variables."""

    keyword: Literal["if", "with", "range"]
    slots: tuple[int, ...]
    value: Expression
    body: tuple[Node, ...]


class Choice(msgspec.Struct, frozen=True):
    """Runs the first branch whose value is not empty, or else ``otherwise``."""

    branches: tuple[Branch, ...]
    otherwise: tuple[Node, ...]


#: A text is copied, and the value of an expression is printed.
Node = str | Expression | Assignment | Choice


class ParsedTemplate(msgspec.Struct, frozen=True):
    """A template, and the inputs that it uses."""

    nodes: tuple[Node, ...]
    slot_count: int
    #: The labels that the template names.
    labels: frozenset[str]
    #: True if it also uses the labels as a whole, as in ``{{ index . "name" }}``.
    reads_all_labels: bool
    functions: frozenset[str]
    regexes: tuple[str, ...]
    #: True if it consists of texts and labels, as most templates do.
    only_inserts_labels: bool
