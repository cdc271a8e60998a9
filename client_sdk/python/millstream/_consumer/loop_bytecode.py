"""Finds the loops around an instruction of the application. This needs no source."""

import dis
from collections.abc import Iterable, Iterator
from functools import lru_cache
from types import CodeType
from typing import NamedTuple

_UNPACKING = ("UNPACK_SEQUENCE", "UNPACK_EX", "EXTENDED_ARG")
_STORES = ("STORE_FAST", "STORE_DEREF", "STORE_NAME", "STORE_GLOBAL")


class Loop(NamedTuple):
    """A loop or a comprehension in some code."""

    code: CodeType
    # The offsets of the repeated instructions. Those of a ``for`` begin at its ``FOR_ITER``.
    offsets: range
    # The variables that receive each element of a ``for``.
    variables: tuple[str, ...] = ()
    # The offset at which a ``for`` continues after its last element.
    exit: int = 0


@lru_cache(maxsize=1024)
def loops_around(code: CodeType, offset: int) -> list[Loop]:
    """Return the loops around an instruction, the outermost first."""
    bytecode = dis.Bytecode(code)
    offsets = list(_with_try_blocks(bytecode, offset))
    loops = (loop for loop in _loops_in(bytecode) if any(one in loop.offsets for one in offsets))
    return sorted(loops, key=lambda loop: loop.offsets.start)


def _with_try_blocks(bytecode: dis.Bytecode, offset: int) -> Iterator[int]:
    """Yield an offset, and the starts of the blocks whose exceptions it handles. The compiler moves
    exception handlers out of their loops, to the end of the code."""
    yield offset
    entries = bytecode.exception_entries  # type: ignore[attr-defined]
    earlier = [entry for entry in entries if entry.start < entry.target <= offset]
    if earlier:
        yield from _with_try_blocks(bytecode, max(earlier, key=lambda entry: entry.target).start)


def _loops_in(bytecode: dis.Bytecode) -> Iterable[Loop]:
    code, instructions = bytecode.codeobj, list(bytecode)
    # Both are keyed by the offset to which the loop jumps back.
    for_loops: dict[int, Loop] = {}
    other_loops: dict[int, Loop] = {}
    for index, one in enumerate(instructions):
        if one.opname == "FOR_ITER":
            for_loops[one.start_offset] = _for_loop(code, one, instructions[index + 1 :])
        elif one.opname == "JUMP_BACKWARD":
            other_loops[one.argval] = Loop(code, range(one.argval, one.offset))
    return (other_loops | for_loops).values()


def _for_loop(code: CodeType, head: dis.Instruction, later: list[dis.Instruction]) -> Loop:
    offsets = range(head.offset, head.argval)
    for instruction in later:
        if instruction.opname == "POP_ITER" and instruction.offset >= offsets.stop:
            return Loop(code, offsets, tuple(_variables(later)), instruction.end_offset)
    return Loop(code, offsets)  # A later Python may end its loops differently.


def _variables(body: list[dis.Instruction]) -> Iterator[str]:
    """Yield the variables to which a loop's first instructions assign."""
    for instruction in body:
        if instruction.opname in _STORES:
            yield instruction.argval
        elif instruction.opname == "STORE_FAST_STORE_FAST":
            yield from instruction.argval
        elif instruction.opname == "STORE_FAST_LOAD_FAST":
            yield instruction.argval[0]
            return
        elif instruction.opname not in _UNPACKING:
            return
