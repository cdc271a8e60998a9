"""Finds the running ``for`` loops over lists, for which Python 3.15 creates no iterator object.

The list and the index of such a loop are on the frame's stack, which no interface exposes. The
loop's source names its variable, whose value shows how far the loop has come. The list is found in
one of two ways:

    for record in ordered:          # The list is the value of a variable or an attribute.
    for record in ranked(records):  # The list has the record, and belongs to no variable or object.

A call may also return a generator that skips elements. That generator has its list, so the loop is
not reported. A correct program must never fail, so every doubt is resolved in that way.
"""

import ast
import dis
import gc
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from inspect import getattr_static
from operator import is_
from traceback import walk_stack
from types import CodeType, FrameType
from typing import Any, NamedTuple

from millstream._client.application_source import lines_of, parse_file_of
from millstream._consumer.costly_check import CostlyCheck

#: Returns lists of wanted elements, and keeps no reference to them.
type ListSearch = Callable[[], list[list[Any]]]


class _ForStatement(NamedTuple):
    target: ast.expr
    iterable: ast.expr
    body: range
    # The statements that enclose the loop, from its function or module inwards.
    enclosing: list[ast.AST]
    # The lines in which other code assigns to the loop's variables.
    assignments: list[int]
    # The search for a list without a name, which is futile if the loop is over an iterator.
    search: CostlyCheck

    def may_be_reassigned(self, frame: FrameType) -> bool:
        """True if later code, or another run of the loop as in a retry, may have assigned to the
        loop's variables by now. They then say nothing about its end."""
        line = frame.f_lineno or 0
        if line in self.body:
            return False
        # If the end of an enclosing block is committing, only the code in that block has run.
        passed = self.enclosing
        for depth, node in enumerate(self.enclosing):
            if _is_with_header(node, line) and (frame.f_generator or frame in _running_frames()):
                passed = self.enclosing[depth:]
        end = getattr(passed[0], "end_lineno", sys.maxsize)
        is_repeated = any(isinstance(node, ast.For | ast.AsyncFor | ast.While) for node in passed)
        return is_repeated or any(self.body.stop <= later <= end for later in self.assignments)


class VirtualLoop(NamedTuple):
    """A loop that was running when it was found. It keeps its frame's variables alive."""

    frame: FrameType
    statement: _ForStatement
    # Copies of the loop's list, and of any other list that could be the loop's list.
    candidates: list[Sequence[Any]]

    def following(self) -> Sequence[Any]:
        """Return the element that comes next, or before which the loop was left, if there is
        certainly such an element."""
        if self.statement.may_be_reassigned(self.frame):
            return ()
        target = self.statement.target
        current = _value_of(target, self.frame)
        rests = [_rest(elements, current, target) or () for elements in self.candidates]
        return min(rests, key=len)[:1]


def running_loops(
    is_wanted: Callable[[Any], bool], searches: Sequence[ListSearch]
) -> Iterator[VirtualLoop]:
    """Yield the loops of all threads whose current element is wanted.

    The cheapest search comes first, and the last search finds every list of wanted elements.
    """
    for frame in _running_frames():
        for statement in _statements_around(frame.f_code, frame.f_lineno or 0):
            if not is_wanted(_value_of(statement.target, frame)):
                continue
            # Only copies are kept, because a later search would take a kept list for a named list.
            if candidates := list(map(tuple, _lists_of(statement, frame, searches))):
                yield VirtualLoop(frame, statement, candidates)


def _running_frames() -> list[FrameType]:
    """Return the frames of all threads. This module's own frames would be in reference cycles."""
    return [
        frame
        for top in sys._current_frames().values()
        for frame, _ in walk_stack(top)
        if frame.f_globals is not globals()
    ]


def _lists_of(
    statement: _ForStatement, frame: FrameType, searches: Sequence[ListSearch]
) -> list[Sequence[Any]]:
    """Return the lists that could be a running loop's list."""
    target, iterable = statement.target, statement.iterable
    current = _value_of(target, frame)
    if isinstance(iterable, ast.Name | ast.Attribute):
        return _containing([_value_of(iterable, frame)], current, target)
    # A loop over ``parts(record)`` may yield the record, whose list belongs to an outer loop.
    inputs = _names_in(iterable) - _names_in(target)
    if any(frame.f_locals.get(name) is current for name in inputs):
        return []
    for search in searches if statement.search.take_turn() else ():
        if found := _unnamed(tuple(_containing(search(), current, target))):
            statement.search.has_found = True
            return found
    return []


def _containing(values: Iterable[Any], current: Any, target: ast.expr) -> list[Sequence[Any]]:
    sequences = (value for value in values if type(value) in (list, tuple))
    return [elements for elements in sequences if _rest(elements, current, target) is not None]


def _unnamed(lists: tuple[Sequence[Any], ...]) -> list[Sequence[Any]]:
    """Leave out the lists that a variable or an object has. This takes a pass over all objects."""
    if not lists:
        return []
    frames = _running_frames()
    # A running generator or coroutine refers to its frame's stack.
    ignored = {id(lists), *(id(frame.f_generator) for frame in frames)}
    owners = [owner for owner in gc.get_referrers(*lists) if id(owner) not in ignored]
    named = set(map(id, gc.get_referents(*owners)))
    for frame in frames:
        named.update(map(id, list(frame.f_locals.values())))
    return [elements for elements in lists if id(elements) not in named]


def _rest(elements: Sequence[Any], current: Any, target: ast.expr) -> Sequence[Any] | None:
    """Return the elements after the current element, or None if it is not among them."""
    for index in reversed(range(len(elements))):
        if _is_bound_to(elements[index], current, target):
            return elements[index + 1 :]
    return None


def _is_bound_to(element: Any, current: Any, target: ast.expr) -> bool:
    if isinstance(target, ast.Tuple):
        return isinstance(element, tuple | list) and all(map(is_, element, current))
    return element is current


def _value_of(expression: ast.expr, frame: FrameType) -> Any:
    """Evaluate variables, attributes and tuples without running any code, or return None."""
    match expression:
        case ast.Name(id=name):
            return frame.f_locals.get(name, frame.f_globals.get(name))
        case ast.Attribute(value=owner, attr=name):
            return getattr_static(_value_of(owner, frame), name, None)
        case ast.Tuple(elts=parts):
            return tuple(_value_of(part, frame) for part in parts)
    return None


@lru_cache(maxsize=1024)
def _statements_around(code: CodeType, line: int) -> list[_ForStatement]:
    """Return the ``for`` statements around a line, unless their bodies assign to their targets."""
    if dis.opmap["FOR_ITER"] not in code.co_code[::2]:
        return []
    scope: ast.AST = parse_file_of(code)
    for node in ast.walk(scope):  # Inner functions come later.
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and line in lines_of(node.body):
            scope = node
    if getattr(scope, "name", "<module>") != code.co_name:  # such as a generator expression
        return []
    # Inner statements come later.
    inner = (node for node in ast.walk(scope) if isinstance(node, ast.stmt) and node is not scope)
    path: list[ast.AST] = [scope, *(node for node in inner if line in lines_of([node]))]
    statements = []
    for depth, node in enumerate(path):
        if isinstance(node, ast.For) and line in (body := lines_of(node.body)):
            lines = list(_assignment_lines(node.target, scope))
            if not any(assignment in body for assignment in lines):
                statements.append(
                    _ForStatement(node.target, node.iter, body, path[:depth], lines, CostlyCheck())
                )
    return statements


def _is_with_header(node: ast.AST, line: int) -> bool:
    return isinstance(node, ast.With | ast.AsyncWith) and node.lineno <= line < node.body[0].lineno


def _names_in(expression: ast.expr) -> set[str]:
    return {node.id for node in ast.walk(expression) if isinstance(node, ast.Name)}


def _assignment_lines(target: ast.expr, scope: ast.AST) -> Iterator[int]:
    """Yield the lines in which other code assigns to a loop's variables."""
    own, names = set(ast.walk(target)), _names_in(target)
    for node in ast.walk(scope):
        match node:
            case ast.Name(ctx=ast.Store()) if node.id in names and node not in own:
                yield node.lineno
