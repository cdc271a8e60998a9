"""Describes the ``for`` statements and comprehensions around a line of the application."""

import ast
import dis
import sys
from collections.abc import Iterator
from functools import lru_cache
from types import CodeType
from typing import NamedTuple

from millstream._client.application_source import lines_of, parse_file_of
from millstream._consumer.costly_check import CostlyCheck

_COMPREHENSIONS = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)


class ForStatement(NamedTuple):
    """A ``for`` statement whose body does not assign to its variables."""

    target: ast.expr
    iterable: ast.expr
    # The statements that enclose the loop, from its function or module inwards.
    enclosing: list[ast.AST]
    # The lines after the loop that assign to its variables.
    later_assignments: list[int]
    # Limits the searches for an unnamed list, which are futile if the loop is over an iterator.
    list_check: CostlyCheck

    def may_be_reassigned(self, current_line: int | None) -> bool:
        """True if later code, or another run of the loop as in a retry, may have assigned to the
        variables of the ended loop. The line is None if the function has returned."""
        # If the end of an enclosing block is committing, only the code in that block has run.
        executed = self.enclosing
        for depth, node in enumerate(self.enclosing):
            if current_line in _header_of_with(node):
                executed = self.enclosing[depth:]
        end = getattr(executed[0], "end_lineno", sys.maxsize)
        may_repeat = any(isinstance(node, ast.For | ast.AsyncFor | ast.While) for node in executed)
        return may_repeat or any(line <= end for line in self.later_assignments)


class LoopSource(NamedTuple):
    """The lines that a loop repeats, and its statement if its variables show its progress."""

    lines: range
    statement: ForStatement | None = None


@lru_cache(maxsize=1024)
def loops_around(code: CodeType, line: int) -> list[LoopSource]:
    """Return the loops around a line, the outermost first."""
    if not _has_loop(code):
        return []
    module = parse_file_of(code)
    if not module.body:  # Without the source, a loop may be anywhere.
        return [LoopSource(range(0))]
    scope: ast.AST = module
    for node in ast.walk(module):  # Inner nodes come later.
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and line in lines_of(node.body):
            scope = node
    if getattr(scope, "name", "<module>") != code.co_name:  # such as a generator expression
        return []
    loops, enclosing = [], [scope]
    for node in ast.walk(scope):
        if node is scope or not isinstance(node, ast.stmt | ast.expr):
            continue
        if line not in (lines := lines_of([node])):
            continue
        if isinstance(node, _COMPREHENSIONS):
            loops.append(LoopSource(lines))
        elif isinstance(node, ast.For) and line in lines_of(node.body):
            loops.append(LoopSource(lines_of(node.body), _statement(node, enclosing.copy())))
        enclosing.append(node)
    return loops


def _header_of_with(node: ast.AST) -> range:
    if isinstance(node, ast.With | ast.AsyncWith):
        return range(node.lineno, node.body[0].lineno)
    return range(0)


def _has_loop(code: CodeType) -> bool:
    """True if some code or a generator expression in it has a ``for``."""
    expressions = (one for one in code.co_consts if getattr(one, "co_name", "") == "<genexpr>")
    return dis.opmap["FOR_ITER"] in code.co_code[::2] or any(expressions)


def _statement(loop: ast.For, enclosing: list[ast.AST]) -> ForStatement | None:
    body = lines_of(loop.body)
    assignments = list(_assignment_lines(loop, enclosing[0]))
    if any(line in body for line in assignments):
        return None
    later = [line for line in assignments if line >= body.stop]
    return ForStatement(loop.target, loop.iter, enclosing, later, CostlyCheck())


def _assignment_lines(loop: ast.For, scope: ast.AST) -> Iterator[int]:
    """Yield the lines in which other code may assign to a loop's variables."""
    own = set(ast.walk(loop.target))
    names = {node.id for node in own if isinstance(node, ast.Name)}
    for node in ast.walk(scope):
        match node:
            case ast.Name(ctx=ast.Store()) if node.id in names and node not in own:
                yield node.lineno
            case ast.MatchAs() | ast.MatchStar() if node.name in names:
                yield node.lineno
            case ast.Nonlocal() | ast.Global() if names.intersection(node.names):
                yield loop.body[0].lineno  # Any call may assign, also in the loop.
