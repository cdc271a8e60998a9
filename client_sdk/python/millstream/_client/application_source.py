"""Reads the loops in the application's source, which its bytecode does not show reliably."""

import ast
import linecache
from collections.abc import Sequence
from types import CodeType


def parse_file_of(code: CodeType) -> ast.Module:
    """Parse the file that defines some code. The result is empty if the source is unavailable."""
    try:
        return ast.parse("".join(linecache.getlines(code.co_filename)), code.co_filename)
    except SyntaxError:  # The file has changed since it was loaded.
        return ast.Module([], [])


def lines_of(body: Sequence[ast.stmt | ast.expr]) -> range:
    """Return the numbers of the lines of a block."""
    return range(body[0].lineno, (body[-1].end_lineno or 0) + 1)
