"""Observes the ``for`` loops over lists, for which Python 3.15 creates no iterator object.

No interface exposes the list and the index of such a loop. This module therefore recognizes a loop
over a poll by the records in its variables, and counts its iterations from then on. A loop is
unfinished if it has neither reached its end nor had an iteration for each record.

A loop that reaches its end is never reported. An unfinished loop is missed if its variables have
been reassigned, or if it runs in another task or thread than the transaction's block.
"""

import asyncio
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from itertools import dropwhile, takewhile
from operator import eq
from types import FrameType
from typing import Any, NamedTuple

from millstream._client.application_source import is_sdk_frame
from millstream._consumer.loop_bytecode import Loop, loops_around
from millstream._consumer.loop_counters import LoopCounter, counter_of

#: Returns the number of the poll's items that a value is or contains.
type ItemCount = Callable[[Any], int]


class _Run(NamedTuple):
    """One run of a loop over a poll."""

    counter: LoopCounter
    # The counter reaches these values when the run has ended, or has had enough iterations.
    ends: int
    iterations: int

    @property
    def has_ended(self) -> bool:
        return self.counter.ends >= self.ends

    @property
    def has_reached_all(self) -> bool:
        return self.counter.iterations >= self.iterations


class VirtualLoops:
    """The loops around a transaction's block, and within it around the poll's first output."""

    def __init__(self) -> None:
        # The instructions that were running at the poll, as ``id`` of the code and offset.
        self._at_poll: set[tuple[int, int]] = set()
        self._block_task: tuple[int, int] | None = None
        self._around_block: list[Loop] = []
        self._runs_around_block: list[_Run] = []
        # The number of loops within the block, or None if unknown, and the run of the outermost.
        self._depth: int | None = None
        self._run_in_block: _Run | None = None

    def note_poll(self) -> None:
        """Note a poll. A loop that is waiting for it receives each poll as a single element."""
        # A blocking consumer polls in a thread of its own.
        frames = (frame for top in sys._current_frames().values() for frame in _stack_of(top))
        self._at_poll = {(id(frame.f_code), frame.f_lasti) for frame in frames}

    def note_block(self, count: ItemCount, size: int) -> None:
        """Note that the caller begins a transaction. The poll has ``size`` items."""
        running = list(_running_loops())
        self._block_task, self._around_block = _current_task(), [loop for _, loop in running]
        runs = (self._run_of(frame, loop, count, size) for frame, loop in running)
        self._runs_around_block = list(filter(None, runs))

    def note_output(self, count: ItemCount, size: int) -> None:
        """Note that the caller sends the first output for the poll."""
        if _current_task() != self._block_task:
            return  # A loop of the block's task may be doing the work, around the caller's loops.
        running = list(_running_loops())
        are_shared = map(eq, (loop for _, loop in running), self._around_block)
        shared = sum(takewhile(bool, are_shared))
        # While a loop waits for a generator, the generator's own loop is doing the work.
        in_block = list(dropwhile(lambda pair: _is_waiting(*pair), running[shared:]))
        self._depth = len(in_block)
        self._run_in_block = self._run_of(*in_block[0], count, size) if in_block else None

    def release(self) -> None:
        """Forget the loops over the last poll."""
        self._runs_around_block, self._depth, self._run_in_block = [], None, None

    def is_unfinished_around_block(self) -> bool:
        """True if the block is within an unfinished loop over the poll."""
        return any(not (run.has_ended or run.has_reached_all) for run in self._runs_around_block)

    def is_unfinished_in_block(self, *, has_unfinished_iterator: bool) -> bool:
        """True if the outermost loop within the block was left early. Inner loops may be."""
        # An iterator does not show its loop, so it counts only if no other loop can have it.
        has_stopped = has_unfinished_iterator and self._depth in (0, 1)
        if (run := self._run_in_block) is None:
            return has_stopped
        return not run.has_reached_all and (has_stopped or not run.has_ended)

    def _run_of(self, frame: FrameType, loop: Loop, count: ItemCount, size: int) -> _Run | None:
        if not size or (id(frame.f_code), loop.offsets.start) in self._at_poll:
            return None
        reached = sum(count(_value_of(name, frame)) for name in loop.variables)
        if not reached or (counter := counter_of(frame.f_code, loop)) is None:
            return None
        return _Run(counter, counter.ends + 1, counter.iterations + size - reached)


def _running_loops() -> Iterator[tuple[FrameType, Loop]]:
    """Yield the application's loops that have led to this call, the outermost first."""
    frames = [frame for frame in _stack_of(sys._getframe(1)) if not is_sdk_frame(frame)]
    for frame in reversed(frames):
        for loop in loops_around(frame.f_code, frame.f_lasti):
            yield frame, loop


def _is_waiting(frame: FrameType, loop: Loop) -> bool:
    return frame.f_lasti == loop.offsets.start


def _stack_of(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _current_task() -> tuple[int, int]:
    task = None
    with suppress(RuntimeError):  # No event loop is running.
        task = asyncio.current_task()
    return threading.get_ident(), id(task)


def _value_of(name: str, frame: FrameType) -> Any:
    variables: object = frame.f_locals  # ``exec`` accepts any object with ``__getitem__``.
    default = frame.f_globals.get(name)
    return variables.get(name, default) if isinstance(variables, Mapping) else default
