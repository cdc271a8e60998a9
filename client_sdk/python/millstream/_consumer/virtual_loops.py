"""Finds the running ``for`` loops over lists, for which Python 3.15 creates no iterator object.

The list and the index of such a loop are on the frame's stack, which no interface exposes. The
loop's source names its variable, whose value shows how far the loop has come. The list is found in
one of two ways:

    for record in ordered:          # The list is the value of a variable or an attribute.
    for record in groups[key]:      # The list contains the record, and a stack refers to the list.

A call may also return a generator that skips elements. That generator refers to its list, so the
loop is not reported. A correct program must never fail, so a doubtful loop counts as complete.
"""

import ast
import gc
import sys
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from inspect import getattr_static
from operator import is_
from traceback import walk_stack
from types import FrameType, GeneratorType
from typing import Any, NamedTuple

from millstream._consumer.loop_source import ForStatement, loops_around

#: Returns lists of wanted elements, and keeps no reference to them.
type ListSearch = Callable[[], list[list[Any]]]


class RunningLoop(NamedTuple):
    """A loop that was running when it was found. It keeps its callers' variables alive."""

    frame: FrameType
    lines: range

    def current_line(self, running: Container[FrameType]) -> int | None:
        """Return the line that the loop's function has reached, or None if it has returned."""
        is_running = self.frame.f_generator is not None or self.frame in running
        return self.frame.f_lineno if is_running else None


class _Candidate(NamedTuple):
    """A list that could be a loop's list, and its elements when it was found."""

    live: Sequence[Any]
    elements: tuple[Any, ...]

    def has_changed(self) -> bool:
        return len(self.live) != len(self.elements) or not all(map(is_, self.live, self.elements))


class VirtualLoop(NamedTuple):
    """A running loop over a list, whose progress is known."""

    loop: RunningLoop
    statement: ForStatement
    candidates: list[_Candidate]

    def following(self) -> Sequence[Any]:
        """Return the element that comes next, or before which the loop was left, if there is
        certainly such an element."""
        line = self.loop.current_line(_running_frames())
        is_reassigned = line not in self.loop.lines and self.statement.may_be_reassigned(line)
        if is_reassigned or any(candidate.has_changed() for candidate in self.candidates):
            return ()
        target = self.statement.target
        current = _value_of(target, self.loop.frame)
        rests = [_rest(one.elements, current, target) or () for one in self.candidates]
        return min(rests, key=len)[:1]


def enclosing_loops() -> list[RunningLoop]:
    """Return the application's loops that have led to this call, the outermost first."""
    frames = _stack_of(sys._getframe(1))
    return [
        RunningLoop(frame, source.lines)
        for frame in filter(_is_application, frames)
        for source in loops_around(frame.f_code, frame.f_lineno or 0)
    ]


def ended_among(loops: Iterable[RunningLoop]) -> list[RunningLoop]:
    """Return the loops that are complete or were left."""
    running = _running_frames()
    return [loop for loop in loops if loop.current_line(running) not in loop.lines]


def loops_over(
    is_wanted: Callable[[Any], bool], searches: Sequence[ListSearch]
) -> list[VirtualLoop]:
    """Return the loops of all threads whose current element is wanted.

    The cheapest search comes first, and the last search finds every list of wanted elements. Outer
    loops come first and claim their lists, so no inner loop is assigned such a list.
    """
    found = []
    for frame in filter(_is_application, _running_frames()):
        if not any(map(is_wanted, list(frame.f_locals.values()))):
            continue  # The source of an unrelated thread need not be read.
        for lines, statement in loops_around(frame.f_code, frame.f_lineno or 0):
            if statement is None or not is_wanted(_value_of(statement.target, frame)):
                continue
            if candidates := _candidates(statement, frame, searches):
                found.append(VirtualLoop(RunningLoop(frame, lines), statement, candidates))
    return found


def _running_frames() -> list[FrameType]:
    return [frame for top in sys._current_frames().values() for frame in _stack_of(top)]


def _stack_of(top: FrameType) -> Iterator[FrameType]:
    """Return a thread's frames, the outermost first. This module's own frames are left out, because
    they would be in reference cycles."""
    return reversed([frame for frame, _ in walk_stack(top) if frame.f_globals is not globals()])


def _is_application(frame: FrameType) -> bool:
    return not str(frame.f_globals.get("__name__")).startswith("millstream.")


def _candidates(
    statement: ForStatement, frame: FrameType, searches: Sequence[ListSearch]
) -> list[_Candidate]:
    target = statement.target
    current = _value_of(target, frame)
    lists: Sequence[Sequence[Any]] = ()
    if isinstance(statement.iterable, ast.Name | ast.Attribute):
        lists = _containing([_value_of(statement.iterable, frame)], current, target)
    elif statement.list_check.should_run():
        results = (_on_a_stack(_containing(search(), current, target)) for search in searches)
        lists = next(filter(None, results), ())
        statement.list_check.has_found |= bool(lists)
    return [_Candidate(live, tuple(live)) for live in lists]


def _containing(values: Iterable[Any], current: Any, target: ast.expr) -> tuple[Sequence[Any], ...]:
    # Another thread may be changing a list, so a copy is read.
    sequences = (value for value in values if type(value) in (list, tuple))
    return tuple(one for one in sequences if _rest(tuple(one), current, target) is not None)


def _on_a_stack(lists: tuple[Sequence[Any], ...]) -> list[Sequence[Any]]:
    """Return the lists that have more references than their owners hold, and that no variable,
    generator or other loop claims. This takes a pass over all objects."""
    if not lists:
        return []
    # The tuple and the call each add a reference.
    counts = [count - 2 for count in list(map(sys.getrefcount, lists))]
    frames = _running_frames()
    # A running generator or coroutine refers to its frame's stack.
    ignored = {id(lists), *(id(frame.f_generator) for frame in frames)}
    owners = [owner for owner in gc.get_referrers(*lists) if id(owner) not in ignored]
    owned = Counter(map(id, gc.get_referents(*owners)))
    claimants = [owner for owner in owners if type(owner) in (GeneratorType, _Candidate)]
    claimed = set(map(id, gc.get_referents(*claimants)))
    for frame in frames:
        claimed.update(map(id, list(frame.f_locals.values())))
    return [
        elements
        for elements, count in zip(lists, counts, strict=True)
        if count > owned[id(elements)] and id(elements) not in claimed
    ]


def _rest(elements: tuple[Any, ...], current: Any, target: ast.expr) -> tuple[Any, ...] | None:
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
