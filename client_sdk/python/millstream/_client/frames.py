"""Distinguishes the application's code from the SDK's, and reads the application's source."""

import ast
import linecache
from collections.abc import Sequence
from types import CodeType, FrameType


def is_sdk_frame(frame: FrameType) -> bool:
    """True if a frame runs the SDK's own code."""
    return str(frame.f_globals.get("__name__")).startswith("millstream.")


def parse_file_of(code: CodeType) -> ast.Module:
    """Parse the file that defines some code. The result is empty if the source is unavailable."""
    try:
        return ast.parse("".join(linecache.getlines(code.co_filename)), code.co_filename)
    except SyntaxError:  # The file has changed since it was loaded.
        return ast.Module([], [])


def lines_of(body: Sequence[ast.stmt | ast.expr]) -> range:
    """Return the numbers of the lines of a block."""
    return range(body[0].lineno, (body[-1].end_lineno or 0) + 1)
