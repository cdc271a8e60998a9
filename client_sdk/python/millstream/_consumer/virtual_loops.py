"""Observes the ``for`` loops over lists, for which Python 3.15 creates no iterator object.

No interface exposes the list and the index of such a loop. This module therefore recognizes a loop
over a poll by the records in its variables, and counts its iterations from then on. The loop is
finished when it reaches its end, or when these iterations have been enough for the whole poll. A
``break`` or a commit in the last of several iterations can thus be refused after a filter.

A loop that ends before the commit must never be refused, so a doubtful loop counts as finished:

- Its body assigns to its variable, even in a comprehension.
- It sends its first output from an exception handler, or after an ``async for`` in its body.
- It is around the transaction's block, and takes groups of records from a tuple.
- Another loop within the block is around it, and may be doing the work.
- It sends from another task or thread than the block's, or another worker ends the same loop.
- ``sys.monitoring`` is unavailable, or the bytecode cannot be read.
"""

import asyncio
import gc
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from itertools import dropwhile, pairwise, takewhile
from operator import eq
from types import FrameType
from typing import Any, NamedTuple

from millstream._client.frames import is_sdk_frame
from millstream._consumer.loop_bytecode import Loop, loops_around
from millstream._consumer.loop_counters import LoopCounter, counter_of
from millstream._loggers import get_logger

_log = get_logger("millstream.offsets")

#: Returns the number of the poll's items that a value is or contains.
type ItemCount = Callable[[Any], int]


class _Run(NamedTuple):
    """One run of a loop over a poll."""

    # The items or groups of items that its variables had when the run was found.
    values: tuple[object, ...]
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
        """Note a poll. A loop that is waiting for it is a loop over polls, not over records."""
        # A blocking consumer polls in a thread of its own.
        frames = (frame for top in sys._current_frames().values() for frame in _stack_of(top))
        self._at_poll = {(id(frame.f_code), frame.f_lasti) for frame in frames}

    def note_block(self, count: ItemCount, size: int) -> None:
        """Note that the caller begins a transaction. The poll has ``size`` items."""
        if (running := _running_loops()) is None:
            self._block_task, self._runs_around_block = None, []
            return
        self._block_task, self._around_block = _current_task(), [loop for _, loop in running]
        runs = (self._run_of(frame, loop, count, size) for frame, loop in running if size)
        self._runs_around_block = list(filter(None, runs))

    def note_output(self, count: ItemCount, size: int) -> None:
        """Note that the caller sends the first output for the poll."""
        if _current_task() != self._block_task or (running := _running_loops()) is None:
            return
        are_shared = map(eq, (loop for _, loop in running), self._around_block)
        shared = sum(takewhile(bool, are_shared))
        # While a loop waits for a generator, the generator's own loop is doing the work.
        in_block = list(dropwhile(lambda pair: _is_waiting(*pair), running[shared:]))
        self._depth = len(in_block)
        self._run_in_block = self._run_of(*in_block[0], count, size) if in_block else None

    def release(self) -> None:
        """Forget the loops over the last poll."""
        self._runs_around_block, self._depth, self._run_in_block = [], None, None

    def is_unfinished_in_block(self, *, has_unfinished_iterator: bool) -> bool:
        """True if the outermost loop within the block was left early. Inner loops may be."""
        # An iterator does not show its loop, so it counts only if no other loop can have it.
        has_stopped = has_unfinished_iterator and self._depth in (0, 1)
        if (run := self._run_in_block) is None:
            return has_stopped
        return not run.has_reached_all and (has_stopped or not run.has_ended)

    def is_unfinished_around_block(self, count: ItemCount) -> bool:
        """True if the block is within an unfinished loop over the poll's items, or over groups of
        them. Each such loop takes up to two passes over all objects."""
        return any(
            not (run.has_ended or run.has_reached_all)
            and all(_may_be_followed(value, count) for value in run.values)
            for run in self._runs_around_block
        )

    def _run_of(self, frame: FrameType, loop: Loop, count: ItemCount, size: int) -> _Run | None:
        has_polled = (id(frame.f_code), loop.offsets.start) in self._at_poll
        if has_polled or frame.f_lasti not in loop.offsets:
            return None
        values = tuple(filter(count, (_value_of(name, frame) for name in loop.variables)))
        if not values or (counter := counter_of(frame.f_code, loop)) is None:
            return None
        remaining = size - sum(map(count, values))
        return _Run(values, counter, counter.ends + 1, counter.iterations + remaining)


def _running_loops() -> list[tuple[FrameType, Loop]] | None:
    """Return the application's loops that have led to this call, the outermost first."""
    frames = [frame for frame in _stack_of(sys._getframe(1)) if not is_sdk_frame(frame)]
    try:
        return [
            (frame, loop)
            for frame in reversed(frames)
            for loop in loops_around(frame.f_code, frame.f_lasti)
        ]
    except Exception:  # noqa: BLE001 - ``dis`` calls ``repr`` for each constant, which can fail
        _log.debug("cannot read the application's loops", exc_info=True)
        return None


def _may_be_followed(value: object, count: ItemCount) -> bool:
    """False if an item or a group may be all that a filter or a slice has left of the poll."""
    if type(value) in (list, tuple):
        return _precedes_another(value, count)
    return not any(type(owner) is list and len(owner) == 1 for owner in gc.get_referrers(value))


def _precedes_another(group: object, count: ItemCount) -> bool:
    """True if a list has a group, or a pair with that group, followed by items of the poll."""
    elements = [group, *(owner for owner in gc.get_referrers(group) if type(owner) is tuple)]
    identities = set(map(id, elements))
    for owner in gc.get_referrers(*elements):
        if type(owner) is list and owner is not elements:
            # Unlike indexing, this is safe if C code is still filling the list. It runs backwards.
            pairs = pairwise(gc.get_referents(owner))
            if any(id(earlier) in identities and count(later) for later, earlier in pairs):
                return True
    return False


def _stack_of(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _is_waiting(frame: FrameType, loop: Loop) -> bool:
    return frame.f_lasti == loop.offsets.start


def _current_task() -> tuple[int, int]:
    task = None
    with suppress(RuntimeError):  # No event loop is running.
        task = asyncio.current_task()
    return threading.get_ident(), id(task)


def _value_of(name: str, frame: FrameType) -> Any:
    variables: object = frame.f_locals  # ``exec`` accepts any object with ``__getitem__``.
    default = frame.f_globals.get(name)
    return variables.get(name, default) if isinstance(variables, Mapping) else default
