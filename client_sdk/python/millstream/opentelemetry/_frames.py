"""Relates an exception to a position in the application's code, by its traceback.

A position names its frame by id, because a reference would keep the frame's variables alive.
"""

import ast
import dis
import linecache
import sys
from collections.abc import Iterator
from functools import lru_cache
from traceback import walk_tb
from types import CodeType, FrameType
from typing import NamedTuple

from millstream._client.frames import is_sdk_frame
from millstream._client.unsupported_names import UnsupportedConsumerNames

# A frame leaves a loop at these instructions by `break` or `return`. They cannot raise.
_REGULAR_EXITS = ("POP_TOP", "POP_ITER", "RETURN_")


class CodePosition(NamedTuple):
    """An instruction in one call of a function."""

    frame_id: int
    code: CodeType
    offset: int

    @classmethod
    def of(cls, frame: FrameType) -> "CodePosition":
        """Return the instruction that a frame is running."""
        return cls(id(frame), frame.f_code, frame.f_lasti)

    @property
    def instruction(self) -> str:
        """The name of the instruction."""
        return dis.opname[self.code.co_code[self.offset]]

    def has_raised(self, error: BaseException) -> bool:
        """True if the exception has come from this instruction. One that raises an exception again,
        as at the end of a ``finally`` block, is not in the traceback."""
        offset = self._offset_of(error)
        is_reraise = self.instruction in ("RERAISE", "RAISE_VARARGS")
        return offset is not None and (offset == self.offset or is_reraise)

    def has_led_to(self, error: BaseException) -> bool:
        """True if the exception has come from the code that uses the result of this call."""
        offset = self._offset_of(error)
        return offset is not None and self._is_followed_by(offset)

    def _offset_of(self, error: BaseException) -> int | None:
        """Return the instruction at which an exception has reached this position's frame, if it
        did so, and was not raised by a call of a consumer."""
        entry, found = error.__traceback__, None
        while entry is not None:
            if (id(entry.tb_frame), entry.tb_frame.f_code) == (self.frame_id, self.code):
                found = entry  # After a `raise error`, the last entry is the original one.
            entry = entry.tb_next
        if found is None or any(_is_consumer(frame) for frame, _ in walk_tb(found.tb_next)):
            return None
        return found.tb_lasti

    def _is_followed_by(self, offset: int) -> bool:
        """True if an instruction is in the innermost loop around this position, or without a loop,
        comes after it. The bytecode does not show where a loop ends, so this reads the source."""
        own, other = _line_at(self.code, self.offset), _line_at(self.code, offset)
        loop = _loop_around(self.code, own, is_iterating=self.instruction == "FOR_ITER")
        return offset > self.offset if loop is None else other in loop


def _line_at(code: CodeType, offset: int) -> int:
    lines = (line for start, stop, line in code.co_lines() if start <= offset < stop)
    return next(lines, None) or 0


# A program may fail on every record, and parsing its file takes milliseconds.
@lru_cache(maxsize=64)
def _loop_around(code: CodeType, line: int, *, is_iterating: bool) -> range | None:
    """Return the lines of the innermost loop that repeats a call in a line. A call that only
    creates the iterable of a ``for`` loop is not repeated by it."""
    try:
        module = ast.parse("".join(linecache.getlines(code.co_filename)), code.co_filename)
    except SyntaxError:  # The file has changed since it was loaded.
        return None
    loops = []
    for node in ast.walk(module):
        if isinstance(node, ast.While | ast.For | ast.AsyncFor):
            lines = range(node.lineno, (node.body[-1].end_lineno or 0) + 1)
            creates = isinstance(node, ast.For) and line < node.body[0].lineno and not is_iterating
            if line in lines and node.lineno >= code.co_firstlineno and not creates:
                loops.append(lines)
    return min(loops, key=len, default=None)


def _is_consumer(frame: FrameType) -> bool:
    return is_sdk_frame(frame) and isinstance(frame.f_locals.get("self"), UnsupportedConsumerNames)


def calling_frame() -> FrameType | None:
    """Return the innermost frame that is not the SDK's."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and is_sdk_frame(frame):
        frame = frame.f_back
    return frame


def looping_frame() -> FrameType | None:
    """Return the frame that is dropping an iterator, unless it does so by `break` or `return`.

    A generator that is closed at a `yield` has only passed the records on.
    """
    frame = calling_frame()
    while frame is not None and CodePosition.of(frame).instruction in ("YIELD_VALUE", "RESUME"):
        frame = frame.f_back
    if frame is None or CodePosition.of(frame).instruction.startswith(_REGULAR_EXITS):
        return None
    return frame


def with_contexts(error: BaseException | None) -> Iterator[BaseException]:
    """Yield an exception, and those that it has replaced or grouped."""
    pending, seen = [error], set()
    while pending:
        if (error := pending.pop()) is not None and id(error) not in seen:
            seen.add(id(error))
            yield error
            pending += (error.__context__, error.__cause__)
            if isinstance(error, BaseExceptionGroup):
                pending += error.exceptions
