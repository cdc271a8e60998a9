"""Lets SIGTERM and Ctrl-C stop the ``process`` calls of the main thread.

Several asyncio consumers may run on that thread, so they share the handlers. A signal for which the
application has its own handler is left alone.
"""

import asyncio
import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

from millstream._client.process_exit import exit_hooks

# Programs such as `timeout` signal both a process and its group, which is one request to stop.
_SAME_SIGNAL_MS = 500

_listeners: list[Callable[[int], None]] = []
# The handlers that were replaced, by signal.
_replaced: dict[int, Any] = {}


class Interrupted(KeyboardInterrupt):
    """Ends a handler in the main thread, because the shutdown cannot wait for it any longer."""


class ReceivedSignals:
    """The signals that one ``process`` call has received."""

    def __init__(self) -> None:
        self._last: int | None = None
        self._first_at_ms = 0

    @property
    def has_any(self) -> bool:
        """True after the first signal."""
        return self._last is not None

    def add(self, number: int, now_ms: int, *, is_overdue: bool) -> bool:
        """Note a signal. Returns False if it duplicates the first, and the shutdown has time."""
        if self._last is None:
            self._first_at_ms = now_ms
        elif now_ms - self._first_at_ms < _SAME_SIGNAL_MS and not is_overdue:
            return False
        self._last = number
        return True

    def repeat(self) -> None:
        """Send the last signal, if there was one, to the main thread, to interrupt its handler."""
        main_id = threading.main_thread().ident
        if self._last is not None and main_id is not None and hasattr(signal, "pthread_kill"):
            signal.pthread_kill(main_id, self._last)


@contextmanager
def on_stop_signals(listener: Callable[[int], None], *, enabled: bool) -> Iterator[None]:
    """Call ``listener`` with the number of each signal. Does nothing outside the main thread."""
    if not enabled or threading.current_thread() is not threading.main_thread():
        yield
        return
    _listeners.append(listener)
    try:
        for number in (signal.SIGINT, signal.SIGTERM):
            if _is_default(signal.getsignal(number)):
                _replaced[number] = signal.signal(number, _handle)
        yield
    finally:
        if listener in _listeners:  # A forked child has no listeners.
            _listeners.remove(listener)
        if not _listeners:
            _restore()
            exit_hooks.watch_kill_again()


def _is_default(handler: object) -> bool:
    """True for Python's own handlers, including the one that ``asyncio.run`` installs."""
    owner = getattr(getattr(handler, "func", None), "__self__", None)
    is_python = handler in (signal.SIG_DFL, signal.default_int_handler)
    return is_python or isinstance(owner, asyncio.Runner)


def _handle(number: int, _: FrameType | None) -> None:
    for listener in tuple(_listeners):
        listener(number)


def _restore() -> None:
    while _replaced:
        number, handler = _replaced.popitem()
        if signal.getsignal(number) is _handle:
            signal.signal(number, handler)


def _in_child() -> None:
    """Let the child of a handler, such as a process of a pool, be terminated as usual."""
    _listeners.clear()
    _restore()


if hasattr(os, "register_at_fork"):  # Windows has no fork.
    os.register_at_fork(after_in_child=_in_child)
