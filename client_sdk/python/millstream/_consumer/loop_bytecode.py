"""Finds the loops around an instruction of the application. This needs no source."""

import dis
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import takewhile
from types import CodeType
from typing import NamedTuple

_STORES = ("STORE_FAST", "STORE_DEREF", "STORE_NAME", "STORE_GLOBAL")
_TARGET_PARTS = (*_STORES, "STORE_FAST_STORE_FAST", "UNPACK_SEQUENCE", "UNPACK_EX", "EXTENDED_ARG")


class Loop(NamedTuple):
    """A loop or a comprehension in some code."""

    code: CodeType
    # The offsets of the repeated instructions. Those of a ``for`` begin at its ``FOR_ITER``.
    offsets: range
    # The variables that receive each element of a ``for``, and that its body does not reassign.
    variables: frozenset[str] = frozenset()
    # The offset at which a ``for`` continues after its last element.
    exit: int = 0


@lru_cache(maxsize=1024)
def loops_around(code: CodeType, offset: int) -> list[Loop]:
    """Return the loops that may be around an instruction, the outermost first. Only a loop whose
    ``offsets`` contain the instruction certainly is."""
    bytecode = dis.Bytecode(code)
    loops = (loop for loop in _loops_in(bytecode) if _may_be_in(loop.offsets, offset, bytecode))
    return sorted(loops, key=lambda loop: loop.offsets.start)


def _may_be_in(loop: range, offset: int, bytecode: dis.Bytecode) -> bool:
    """True if an instruction is in a loop, or follows the handler of an exception from that loop.
    The compiler moves handlers to the end of the code, and some other instructions with them."""
    if offset in loop:
        return True
    entries = bytecode.exception_entries  # type: ignore[attr-defined]
    earlier = (entry for entry in entries if entry.start < entry.target <= offset)
    nearest = max(earlier, key=lambda entry: entry.target, default=None)
    return nearest is not None and _may_be_in(loop, nearest.start, bytecode)


def _loops_in(bytecode: dis.Bytecode) -> Iterable[Loop]:
    instructions = list(bytecode)
    # Both are keyed by the offset to which the loop jumps back.
    for_loops: dict[int, Loop] = {}
    other_loops: dict[int, Loop] = {}
    for index, one in enumerate(instructions):
        if one.opname == "FOR_ITER":
            for_loops[one.start_offset] = _for_loop(one, instructions[index + 1 :], bytecode)
        elif one.opname == "JUMP_BACKWARD":
            other_loops[one.argval] = Loop(bytecode.codeobj, range(one.argval, one.offset))
    return (other_loops | for_loops).values()


def _for_loop(head: dis.Instruction, later: list[dis.Instruction], bytecode: dis.Bytecode) -> Loop:
    offsets = range(head.offset, head.argval)
    ends = (one for one in later if one.opname == "POP_ITER" and one.offset >= offsets.stop)
    if (end := next(ends, None)) is None:  # A later Python may end its loops differently.
        return Loop(bytecode.codeobj, offsets)
    # The next instruction may both complete the target and begin the body.
    target_size = 1 + len(list(takewhile(lambda one: one.opname in _TARGET_PARTS, later)))
    variables = {name for one in later[:target_size] for name in _assigned_by(one)}
    for one in later[target_size:]:
        reassigned = variables.intersection(_assigned_by(one))
        if reassigned and _may_be_in(offsets, one.offset, bytecode):
            variables -= reassigned
    return Loop(bytecode.codeobj, offsets, frozenset(variables), end.end_offset)


def _assigned_by(instruction: dis.Instruction) -> Iterator[str]:
    if instruction.opname in _STORES:
        yield instruction.argval
    elif instruction.opname == "STORE_FAST_STORE_FAST":
        yield from instruction.argval
    elif instruction.opname == "STORE_FAST_LOAD_FAST":
        yield instruction.argval[0]
