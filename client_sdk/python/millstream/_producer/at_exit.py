"""Looks after producers that are still open when the program ends.

What is registered last is called first, so their event loops, whose module is imported here, still
run.
"""

import atexit
import weakref
from collections.abc import Callable
from typing import Protocol

import millstream._client.loop_thread  # noqa: F401
from millstream._loggers import get_logger

_log = get_logger("millstream")
# How long the end of a program may wait without a record being delivered.
_STANDSTILL_S = 5.0


class ExitAware(Protocol):
    """Something that may have records to send."""

    def on_exit(self) -> None:
        """The program ends."""


_producers: "weakref.WeakSet[ExitAware]" = weakref.WeakSet()


def watch_exit(producer: ExitAware) -> None:
    """Call ``producer.on_exit()`` at the end of the program, if the producer still exists."""
    _producers.add(producer)


def forget_exit(producer: ExitAware) -> None:
    """Its owner looks after it."""
    _producers.discard(producer)


def _at_exit() -> None:
    for producer in list(_producers):
        producer.on_exit()


atexit.register(_at_exit)


def send_the_last(left: int, flush: Callable[[float], int]) -> int:
    """Send the records of a program that did not wait for them, and say so. Returns how many could
    not be delivered."""
    _log.warning(
        "the program ends with undelivered records (%d); sending them now. Close the producer, or"
        " use it in a with statement",
        left,
    )
    before = left + 1
    while 0 < left < before:
        before, left = left, flush(_STANDSTILL_S)
    if left:
        _log.error("records that were not delivered: %d", left)
    return left


def give_up_the_last(left: int) -> None:
    """Say that nothing sends these records any more."""
    _log.error(
        "the event loop ended with undelivered records (%d); close the producer, or use it in an"
        " async with statement",
        left,
    )
