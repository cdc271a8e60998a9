r"""Parses a pattern of ``re`` into a tree, because Python has no public parser for its patterns.

The pattern has already been compiled, so its syntax is valid. Only its structure is parsed: a part
that matches one character keeps its source, and ``re`` can be asked what it matches. For example,
``\d+:`` becomes ``(Repetition(1, None, (Character("\d"),)), Character(":"))``. The tree does not
distinguish lazy and possessive repetitions from greedy ones, or atomic groups from plain ones.

RE2 exposes no tree either, and rejects these patterns. ``relaxed_patterns`` states what the tree
saves.
"""

import re
from collections.abc import Iterator

from msgspec import Struct

_TOKEN = re.compile(
    r"""
      (?P<ignored>    \(\?\#[^)]*\) | \(\?[aimsux]+\) )
    | (?P<anchor>     [$^] | \\[AbBzZ] )
    | (?P<reference>  \\(?![0-7]{3})[1-9][0-9]? | \(\?P=[^)]+\) )
    | (?P<repetition> (?P<counts> [*+?] | \{[0-9]+\} | \{[0-9]*,[0-9]*\} ) [?+]? )
    | (?P<lookaround> \(\?<?[=!] )
    | (?P<condition>  \(\?\( (?P<tested>[^)]+) \) )
    | (?P<plain>      \(\?> | \(\? (?P<added>[aimsux]*) -? (?P<removed>[imsx]*) : )
    | (?P<capture>    \(\?P<[^>]+> | \((?!\?) )
    | (?P<branch>     \| )
    | (?P<end>        \) | \Z )
    | (?P<character>  \[\^?+\]?+(?:\\.|[^\]\\])*\]
                    | \\(?: [0-7]{1,3} | x.{2} | u.{4} | U.{8} | N\{[^}]*\} | . )
                    | [^(] )
    """,
    re.VERBOSE | re.DOTALL,
)
_VERBOSE_FILLER = re.compile(r"(?:\s|#.*)*", re.ASCII)
_COUNTS = {"*": (0, None), "+": (1, None), "?": (0, 1)}


class Node(Struct, frozen=True):
    """A part of a pattern."""


#: Parts that follow one another.
Nodes = tuple[Node, ...]


class Character(Node, frozen=True):
    """A literal, a class or a dot, with the flags that apply to it."""

    source: str
    flags: int


class Anchor(Node, frozen=True):
    r"""A test of the position, such as ``^`` or ``\b``."""

    source: str


class Backreference(Node, frozen=True):
    """The text that an earlier group has matched."""


class Repetition(Node, frozen=True):
    """Repeated parts. ``high`` is None if the count has no limit."""

    low: int
    high: int | None
    nodes: Nodes


class Capture(Node, frozen=True):
    """A group with a number. The parts of other groups belong to the enclosing sequence."""

    number: int
    nodes: Nodes


class Lookaround(Node, frozen=True):
    """A lookahead or a lookbehind. ``opening`` is its start, such as ``(?<!``."""

    opening: str
    nodes: Nodes


class Alternatives(Node, frozen=True):
    """Two or more branches."""

    branches: tuple[Nodes, ...]


class Condition(Node, frozen=True):
    """Selects a branch by whether a group has taken part in the match."""

    group: int
    if_set: Nodes
    if_unset: Nodes = ()


def parse_pattern(pattern: re.Pattern[str]) -> Nodes:
    """Return the parts of a pattern. Raises ValueError for a kind of group that is unknown."""
    return _Parser(pattern).content(pattern.flags)


def descendants(nodes: Nodes) -> Iterator[Node]:
    """Yield the nodes, and all nodes within them."""
    for node in nodes:
        yield node
        match node:
            case Repetition() | Capture() | Lookaround():
                yield from descendants(node.nodes)
            case Alternatives():
                for branch in node.branches:
                    yield from descendants(branch)
            case Condition():
                yield from descendants(node.if_set + node.if_unset)


class _Parser:
    def __init__(self, pattern: re.Pattern[str]) -> None:
        self._pattern = pattern
        self._position = 0
        self._capture_count = 0

    def content(self, flags: int) -> Nodes:
        """Read to the end of the current group, or of the pattern."""
        branches = self._branches(flags)
        return branches[0] if len(branches) == 1 else (Alternatives(tuple(branches)),)

    def _branches(self, flags: int) -> list[Nodes]:
        # An *item* is the unit to which a repetition applies: one node, or those of a plain group.
        branches: list[list[Nodes]] = [[]]
        while (token := self._next_token(flags)).lastgroup != "end":
            items = branches[-1]
            if token.lastgroup == "branch":
                branches.append([])
            elif token.lastgroup == "repetition":
                items[-1] = (Repetition(*_counts(token["counts"]), items[-1]),)
            elif token.lastgroup == "plain":
                inner_flags = (flags | _flags(token["added"])) & ~_flags(token["removed"])
                items.append(self.content(inner_flags))
            elif token.lastgroup != "ignored":
                items.append((self._node(token, flags),))
        return [tuple(node for item in items for node in item) for items in branches]

    def _node(self, token: re.Match[str], flags: int) -> Node:
        match token.lastgroup:
            case "anchor":
                return Anchor(token[0])
            case "reference":
                return Backreference()
            case "lookaround":
                return Lookaround(token[0], self.content(flags))
            case "condition":
                group = self._pattern.groupindex.get(token["tested"]) or int(token["tested"])
                return Condition(group, *self._branches(flags))
            case "capture":
                self._capture_count += 1
                return Capture(self._capture_count, self.content(flags))
        return Character(token[0], flags)

    def _next_token(self, flags: int) -> re.Match[str]:
        source = self._pattern.pattern
        if flags & re.VERBOSE.value and (filler := _VERBOSE_FILLER.match(source, self._position)):
            self._position = filler.end()
        token = _TOKEN.match(source, self._position)
        if token is None:
            raise ValueError(f"unknown kind of group at position {self._position} of {source!r}")
        self._position = token.end()
        return token


def _counts(source: str) -> tuple[int, int | None]:
    if source in _COUNTS:
        return _COUNTS[source]
    numbers = source.strip("{}").split(",")
    return int(numbers[0] or 0), int(numbers[-1]) if numbers[-1] else None


def _flags(letters: str | None) -> int:
    return sum({re.RegexFlag[letter.upper()].value for letter in letters or ""})
