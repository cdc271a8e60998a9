"""Counts the iterations and the regular ends of single ``for`` loops, with ``sys.monitoring``."""

import dis
import sys
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from types import CodeType

from millstream._consumer.loop_bytecode import Loop

# Python reserves the other tool IDs for debuggers, coverage tools, profilers and optimizers.
_TOOL_IDS = (4, 3)
_EVENTS = sys.monitoring.events


@dataclass(slots=True)
class LoopCounter:
    """The totals of one loop's runs, in all threads. ``break`` and ``return`` are not ends."""

    # The reference prevents other code from receiving the same ``id``.
    code: CodeType
    iterations: int = 0
    ends: int = 0


# The keys are the ``id`` of the code, and the offset of the loop's start or exit.
_by_start: dict[tuple[int, int], LoopCounter] = {}
_by_exit: dict[tuple[int, int], LoopCounter] = {}


def counter_of(code: CodeType, loop: Loop) -> LoopCounter | None:
    """Begin or continue to count a loop of some code. Returns None if that is impossible."""
    if (tool_id := _tool_id()) is None or not _has_events():
        return None
    key = id(code), loop.offsets.start
    if key not in _by_start:
        sys.monitoring.set_local_events(tool_id, code, _EVENTS.BRANCH_LEFT | _EVENTS.BRANCH_RIGHT)
        _by_start[key] = _by_exit.setdefault((id(code), loop.exit), LoopCounter(code))
        sys.monitoring.restart_events()  # The loop may have run while it was not counted.
    return _by_start[key]


@cache
def _tool_id() -> int | None:
    for tool_id in _TOOL_IDS:
        with suppress(ValueError):
            sys.monitoring.use_tool_id(tool_id, "millstream")
            sys.monitoring.register_callback(tool_id, _EVENTS.BRANCH_LEFT, _count_iteration)
            sys.monitoring.register_callback(tool_id, _EVENTS.BRANCH_RIGHT, _count_end)
            sys.monitoring.register_callback(tool_id, _EVENTS.PY_START, _count_probe)
            sys.monitoring.set_local_events(tool_id, _probe.__code__, _EVENTS.PY_START)
            return tool_id
    return None


def _has_events() -> bool:
    """False within another tool's callback, such as at a debugger's prompt."""
    earlier = _probes.iterations
    _probe()
    return _probes.iterations > earlier


def _probe() -> None:
    """Cause an event."""


_probes = LoopCounter(_probe.__code__)


def _count_probe(_code: CodeType, _offset: int) -> None:
    _probes.iterations += 1


def _count_iteration(code: CodeType, offset: int, _destination: int) -> object:
    if (counter := _by_start.get((id(code), offset))) is None:
        return sys.monitoring.DISABLE  # The code's other branches run at full speed.
    counter.iterations += 1
    return None


def _count_end(code: CodeType, _offset: int, destination: int) -> object:
    # The branch's own offset is wrong while a debugger steps through the code.
    if (counter := _by_exit.get((id(code), destination))) is not None:
        counter.ends += 1
    # Another thread may just be beginning to count this loop, and must not miss its end.
    is_loop_exit = dis.opname[code.co_code[destination - 2]] == "POP_ITER"
    return None if is_loop_exit else sys.monitoring.DISABLE
