r"""Translates the pattern of a text format to RE2's syntax, so that it can run on a whole column.

RE2 has no lookarounds, conditions or possessive repetitions. The *relaxed* pattern omits them, so
it matches every text that the format's pattern matches, and a few more. It also matches every start
of such a text, and accepts 0 in place of any of the ``ZEROED`` characters. For example,
``(?!INFO )[a-z]++:`` becomes ``^(?:[0a-z]|$)+(?:[:]|$)``. The format's own pattern then decides
about the few texts that remain.

The result is meant for ``Texts.array``, in which each text ends with a line feed. The format's
pattern must be ASCII, with the flag ``re.ASCII``, and a condition must follow the group that it
tests. Python has no public parser for its patterns, so any unknown part relaxes to "any text".
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from itertools import groupby, product
from re import _compiler, _parser  # type: ignore[attr-defined]
from typing import Any

from millstream_server.logs.columns.texts import ZEROED, class_regex

#: The name of an operation, and its arguments.
_Node = tuple[Any, Any]


_ALL_CODES = bytes(range(256)).decode("latin-1")
_ANY_TEXT = r"[\x00-\xff]*"
_NOTHING = r"[^\x00-\xff]"
_OR_END = "|$"
_CHARACTERS = ("LITERAL", "NOT_LITERAL", "IN", "ANY")
_REPEATS = ("MAX_REPEAT", "MIN_REPEAT", "POSSESSIVE_REPEAT")
_ASSERTIONS = ("ASSERT", "ASSERT_NOT", "AT")
# RE2 copies the repeated part for each count, and compiles a pattern again for each column.
_COUNT_MAX = 10


@cache
def relaxed(pattern: re.Pattern[str]) -> str:
    """Return a pattern that RE2 finds in every text whose start matches ``pattern``."""
    tree = _parsed(pattern)
    tested = sorted(
        {argument[0] for name, argument in _nodes_in(tree) if name == "GROUPREF_EXISTS"}
    )
    cases = [
        _Translation(pattern.flags, dict(zip(tested, are_set, strict=True)))
        for are_set in product((False, True), repeat=len(tested))
    ]
    return f"^{_any_of([case.sequence(tree, is_last=True) for case in cases])}"


@cache
def required_literal(pattern: re.Pattern[str]) -> bytes:
    """Return the longest literal outside all groups, which every match contains. It may be
    empty."""
    if pattern.flags & re.IGNORECASE:
        return b""
    runs = groupby(_parsed(pattern), lambda node: node[0].name == "LITERAL")
    literals = (bytes(code for _, code in run) for is_literal, run in runs if is_literal)
    return max(literals, key=len, default=b"")


def _parsed(pattern: re.Pattern[str]) -> Sequence[_Node]:
    tree: Sequence[_Node] = _parser.parse(pattern.pattern, pattern.flags)
    return tree


def for_whole_texts(relaxed_pattern: str) -> str:
    """Return a relaxed pattern that no longer matches mere starts, which RE2 runs faster."""
    return relaxed_pattern.replace(f"]{_OR_END})", "])")


class _Translation:
    """Translates for the matches in which certain groups take part, and others do not."""

    def __init__(self, flags: int, takes_part: Mapping[int, bool]) -> None:
        self._flags = flags
        self._takes_part = takes_part

    def sequence(self, nodes: Sequence[_Node], *, is_last: bool = False) -> str:
        """``is_last`` means that nothing follows the nodes in the whole pattern."""
        nodes = list(nodes)
        parts: list[str] = []
        for index, (operation, argument) in enumerate(nodes):
            rest = nodes[index + 1 :]
            is_lookahead = operation.name == "ASSERT" and argument[0] > 0
            if is_last and is_lookahead and all(later.name in _ASSERTIONS for later, _ in rest):
                # Nothing else consumes the text, so the lookahead can.
                return "".join(parts) + self.sequence(argument[1], is_last=True)
            parts.append(self._node(operation, argument, is_last=is_last and not rest))
        return "".join(parts)

    def _node(self, operation: Any, argument: Any, *, is_last: bool) -> str:
        name = operation.name
        if name in _CHARACTERS:
            return _character_class(operation, _hashable(argument), self._flags)
        if name in _REPEATS:
            return self._repetition(*argument)
        if name == "SUBPATTERN":
            return self._group(*argument, is_last=is_last)
        if name == "ATOMIC_GROUP":
            return self.sequence(argument, is_last=is_last)
        if name == "BRANCH":
            _, branches = argument
            branches = list(filter(self._has_required_group, branches)) or branches
            return _any_of([self.sequence(branch, is_last=is_last) for branch in branches])
        if name == "GROUPREF_EXISTS":
            group, if_set, if_unset = argument
            cases = {True: if_set, False: if_unset or []}
            possible = [nodes for case, nodes in cases.items() if self._may_be(group, case)]
            return _any_of([self.sequence(nodes, is_last=is_last) for nodes in possible])
        return _assertion(name, argument)

    def _group(
        self, group: int | None, added: int, removed: int, nodes: Sequence[_Node], *, is_last: bool
    ) -> str:
        if group is not None and not self._may_be(group, True):
            return _NOTHING
        inner = _Translation((self._flags | added) & ~removed, self._takes_part)
        return inner.sequence(nodes, is_last=is_last)

    def _repetition(self, low: int, high: int, nodes: Sequence[_Node]) -> str:
        # In a longer repetition, a group may take part in only one of the rounds.
        inner = self if high == 1 else _Translation(self._flags, {})
        low = min(_COUNT_MAX, max(low, int(self._has_required_group(nodes))))
        return f"(?:{inner.sequence(nodes)}){{{low},{high if high <= _COUNT_MAX else ''}}}"

    def _may_be(self, group: int, is_set: bool) -> bool:
        return self._takes_part.get(group, is_set) == is_set

    def _has_required_group(self, nodes: Sequence[_Node]) -> bool:
        groups = (argument[0] for name, argument in _nodes_in(nodes) if name == "SUBPATTERN")
        return any(self._takes_part.values()) and any(map(self._takes_part.get, groups))


def _assertion(name: str, argument: Any) -> str:
    if name == "FAILURE" or (name == "ASSERT_NOT" and not argument[1]):
        return _NOTHING
    if name == "AT" and argument.name == "AT_END_STRING":
        return r"\n?$"
    return "" if name in _ASSERTIONS else _ANY_TEXT


def _any_of(patterns: Sequence[str]) -> str:
    return f"(?:{'|'.join(patterns)})"


def _hashable(argument: Any) -> Any:
    return tuple(argument) if isinstance(argument, list) else argument


@cache
def _character_class(operation: Any, argument: Any, flags: int) -> str:
    """Ask Python which codes a node matches, and write them as ranges."""
    tree = _parser.SubPattern(_parser.State(), [(operation, argument)])
    characters = set(_compiler.compile(tree, flags).findall(_ALL_CODES))
    if not characters.isdisjoint(ZEROED):
        characters.add("0")
    return f"(?:{class_regex(map(ord, characters))}{_OR_END})"


def _nodes_in(part: Any) -> Iterator[tuple[str, Any]]:
    """Yield the name and the arguments of every node within any part of a tree."""
    if isinstance(part, _parser.SubPattern):
        for operation, argument in part:
            yield operation.name, argument
            yield from _nodes_in(argument)
    elif isinstance(part, tuple | list):
        for inner in part:
            yield from _nodes_in(inner)
