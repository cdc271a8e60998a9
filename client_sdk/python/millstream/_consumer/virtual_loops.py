"""Finds the running ``for`` loops over lists, for which Python 3.15 creates no iterator object.

The list and the index of such a loop are on the frame's stack, which no interface exposes. The
loop's source names its variable, whose value shows how far the loop has come, and usually the list:

    for record in ordered:          # The list is the value of a variable or an attribute.
    for record in sorted(records):  # The list is among those that no variable or object has.

Any other expression, such as a call of the application's function, may return a generator that
skips elements. Its loop is not reported, because a correct program must never fail.
"""

import ast
import dis
import gc
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache, partial
from inspect import getattr_static
from operator import is_
from traceback import walk_stack
from types import AsyncGeneratorType, CodeType, CoroutineType, FrameType, GeneratorType
from typing import Any, NamedTuple

from millstream._client.application_source import lines_of, parse_file_of

# The search itself keeps lists in lists, and the other objects refer to their frames' stacks.
_TRANSPARENT = (list, GeneratorType, CoroutineType, AsyncGeneratorType)
#: Yields groups of lists, the cheapest first. Together, they have every list of wanted elements.
type FindLists = Callable[[], Iterable[list[list[Any]]]]


class _ForStatement(NamedTuple):
    target: ast.expr
    iterable: ast.expr
    body: range
    # True if later code, or another run of the loop, may assign to its variables before the commit.
    # They then say nothing about its end.
    is_target_reused: bool


class VirtualLoop(NamedTuple):
    """A loop that was running when it was found. It keeps its frame's variables alive."""

    frame: FrameType
    statement: _ForStatement
    # Copies of the loop's list, and of any other list that could be the loop's list.
    candidates: list[Sequence[Any]]

    def following(self) -> Sequence[Any]:
        """Return the element that comes next, or before which the loop was left, if there is
        certainly such an element."""
        if self.statement.is_target_reused and self.frame.f_lineno not in self.statement.body:
            return ()
        target = self.statement.target
        current = _value_of(target, self.frame)
        rests = [_rest(elements, current, target) or () for elements in self.candidates]
        return min(rests, key=len)[:1]


def running_loops(is_wanted: Callable[[Any], bool], find_lists: FindLists) -> Iterator[VirtualLoop]:
    """Yield the loops of all threads whose current element is wanted."""
    frames = [frame for top in sys._current_frames().values() for frame, _ in walk_stack(top)]
    for frame in frames:
        for statement in _statements_around(frame.f_code, frame.f_lineno or 0):
            current = _value_of(statement.target, frame)
            if not is_wanted(current):
                continue
            containing = partial(_containing, current=current, target=statement.target)
            if _creates_list(statement.iterable):
                groups = (_unnamed(containing(lists), frames) for lists in find_lists())
                candidates = next(filter(None, groups), [])
            else:
                candidates = containing([_value_of(statement.iterable, frame)])
            if candidates:
                yield VirtualLoop(frame, statement, list(map(tuple, candidates)))


def _containing(values: list[Any], current: Any, target: ast.expr) -> list[Sequence[Any]]:
    sequences = (value for value in values if type(value) in (list, tuple))
    return [elements for elements in sequences if _rest(elements, current, target) is not None]


def _unnamed(lists: list[Sequence[Any]], frames: list[FrameType]) -> list[Sequence[Any]]:
    """Leave out the lists that a variable or an object has. This takes a pass over all objects."""
    arguments = tuple(lists)
    owners = [
        owner
        for owner in gc.get_referrers(*arguments)
        if owner is not arguments and not isinstance(owner, _TRANSPARENT)
    ]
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


def _creates_list(iterable: ast.expr) -> bool:
    match iterable:
        case ast.ListComp() | ast.Call(func=ast.Name(id="sorted" | "list")):
            return True
    return False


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
    statements = []
    for node in ast.walk(scope):
        if isinstance(node, ast.For) and line in (body := lines_of(node.body)):
            assignments = list(_assignment_lines(node.target, scope))
            if not any(assignment in body for assignment in assignments):
                is_reused = _is_repeated(node, scope) or max(assignments, default=0) >= body.stop
                statements.append(_ForStatement(node.target, node.iter, body, is_reused))
    return statements


def _is_repeated(loop: ast.For, scope: ast.AST) -> bool:
    """True if another loop encloses a loop more closely than any ``with`` block, as in a retry."""
    enclosing = [
        node
        for node in ast.walk(scope)  # Inner statements come later.
        if isinstance(node, ast.For | ast.AsyncFor | ast.While | ast.With | ast.AsyncWith)
        and node is not loop
        and loop.lineno in lines_of(node.body)
    ]
    return bool(enclosing) and not isinstance(enclosing[-1], ast.With | ast.AsyncWith)


def _assignment_lines(target: ast.expr, scope: ast.AST) -> Iterator[int]:
    """Yield the lines in which other code assigns to a loop's variables."""
    own = [node for node in ast.walk(target) if isinstance(node, ast.Name)]
    names = {node.id for node in own}
    for node in ast.walk(scope):
        match node:
            case ast.Name(ctx=ast.Store()) if node.id in names and node not in own:
                yield node.lineno
