"""Runs a function before SIGTERM kills a process that does not handle this signal."""

import atexit
import ctypes
import faulthandler
import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from queue import Empty
from typing import Any, NamedTuple, Self

from millstream._threads import BackgroundThread, SimpleQueue, original

# How long the main thread stops for the function. It then continues, because the signal may have
# interrupted it while it held a lock that the function needs, such as that of a log handler.
_PAUSE_S = 1.0
# No traceback begins with this byte.
_STOP = b"\0"


class DelayedSigterm:
    """Delays the default action of SIGTERM until a function has returned in another thread.

    Python runs a signal handler only when the main thread returns to the interpreter, which a long
    call into C can prevent. So ``faulthandler`` also reports the signal, through a pipe. Unlike the
    wakeup descriptor, which belongs to the event loop, it stops as soon as the application sets a
    handler, so it never reports a signal that the application has handled.

    The first process of a container ignores an unhandled SIGTERM, so that one keeps running.
    """

    def __init__(self, function: Callable[[], None]) -> None:
        self._function = function
        self._alarm: _Alarm | None = None
        # The threads that have blocked the signal for a fork.
        self._forking: set[int] = set()
        # The thread that takes the item calls the function.
        self._unclaimed = [True]
        if hasattr(os, "register_at_fork"):  # Windows has no fork.
            os.register_at_fork(
                before=self._before_fork,
                after_in_parent=self._after_fork,
                after_in_child=self._in_child,
            )

    def _handle(self) -> None:
        """Handle the signal in the main thread."""
        try:
            BackgroundThread(self._terminate, "millstream-sigterm").start_unlisted()
        except RuntimeError:
            _take_default_action()
        if not ignores_sigterm():
            original("time", "sleep")(_PAUSE_S)  # A handler must not switch greenlets.

    def install(self) -> None:
        """Do nothing outside the main thread, or if the application handles or ignores SIGTERM."""
        if sys.platform == "win32" or sys.is_finalizing():
            return
        # The thread may be the wrong one, and the process may be out of descriptors or threads.
        try:
            if _action() is not None:  # This also finds the handler of a host such as uWSGI.
                return
            signal.signal(signal.SIGTERM, _HiddenHandler(self._handle))
            atexit.unregister(self._at_exit)
            atexit.register(self._at_exit)
            self._stop_alarm()
            self._alarm = _Alarm(self._terminate)
        except ValueError, AttributeError, OSError, RuntimeError:
            return

    def uninstall(self) -> None:
        """Restore the default action. Does nothing outside the main thread."""
        with suppress(ValueError):
            if self._alarm is not None and self._alarm.is_armed():
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
            self._stop_alarm()

    def _stop_alarm(self) -> None:
        alarm, self._alarm = self._alarm, None
        if alarm is not None:
            alarm.stop()

    def _terminate(self) -> None:
        try:
            self._unclaimed.pop()
        except IndexError:
            return
        try:
            self._function()
        finally:
            _take_default_action()

    def _at_exit(self) -> None:
        """Let a signal that has arrived decide the exit status."""
        if not (self._unclaimed or ignores_sigterm()):
            SimpleQueue[None]().get()
        self._stop_alarm()

    def _before_fork(self) -> None:
        """Hold the signal back from the child, which would report it to this process."""
        if self._alarm is not None:
            blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
            if signal.SIGTERM not in blocked:
                self._forking.add(threading.get_ident())

    def _after_fork(self) -> None:
        if threading.get_ident() in self._forking:
            self._forking.remove(threading.get_ident())
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])

    def _in_child(self) -> None:
        """Restore the default action, because the child has nothing to deliver yet."""
        self._unclaimed = [True]
        self.uninstall()
        self._after_fork()
        self._forking.clear()


class _HiddenHandler(int):
    """A handler that ``signal.getsignal`` and ``signal.signal`` report as ``SIG_DFL``, because they
    convert the number zero to that constant.

    Programs ask for the previous handler in order to call it, to restore it, or to leave the signal
    to its owner. A visible handler would change their decision, and some would then never exit.
    """

    _function: Callable[[], None]

    def __new__(cls, function: Callable[[], None]) -> Self:
        handler = super().__new__(cls, signal.SIG_DFL)
        handler._function = function
        return handler

    def __int__(self) -> int:
        raise TypeError("signal.signal must not replace this handler with its number")

    def __call__(self, *_: object) -> None:
        self._function()


class _Alarm:
    """Calls a function in its own thread at SIGTERM, until the signal's action is changed."""

    def __init__(self, function: Callable[[], None]) -> None:
        self._function = function
        self._pid = os.getpid()
        self._has_read: SimpleQueue[None] = SimpleQueue()
        self._reader, self._writer = os.pipe()
        self._is_open = True
        os.set_blocking(self._writer, False)
        faulthandler.register(signal.SIGTERM, self._writer, all_threads=False, chain=True)
        self._action = _action()
        try:
            BackgroundThread(self._read, "millstream-sigterm").start_unlisted()
        except RuntimeError:
            self._disarm()
            self._close()
            raise

    def is_armed(self) -> bool:
        """False once the signal's action has been changed."""
        return _action() == self._action

    def stop(self) -> None:
        """Stop the thread, and leave the signal's handler in place."""
        self._disarm()
        with suppress(OSError, Empty):
            if self._is_open and self._pid == os.getpid():
                os.write(self._writer, _STOP)
                self._has_read.get(timeout=_PAUSE_S)
            self._close()

    def _read(self) -> None:
        data = b""
        with suppress(OSError):
            data = os.read(self._reader, 1)
        # A daemon may close all descriptors, whose numbers then belong to other files.
        if not data and self._is_open:
            self._is_open = False
            self._disarm()
        self._has_read.put(None)
        if data not in (b"", _STOP):
            self._function()

    def _disarm(self) -> None:
        action = _action()
        faulthandler.unregister(signal.SIGTERM)  # This restores the action that it has replaced.
        if action != self._action:
            _c_api().set_action(signal.SIGTERM, action)

    def _close(self) -> None:
        if self._is_open:
            self._is_open = False
            for descriptor in (self._reader, self._writer):
                original("os", "close")(descriptor)


class _CApi(NamedTuple):
    """Unlike ``signal``, Python's C API works in any thread, and knows every handler."""

    get_action: Any
    set_action: Any


@cache
def _c_api() -> _CApi:
    number, action = ctypes.c_int, ctypes.c_void_p
    return _CApi(
        ctypes.PYFUNCTYPE(action, number)(("PyOS_getsig", ctypes.pythonapi)),
        ctypes.PYFUNCTYPE(action, number, action)(("PyOS_setsig", ctypes.pythonapi)),
    )


def _action() -> int | None:
    """Return the address of the signal's handler, or None for the default action."""
    address: int | None = _c_api().get_action(signal.SIGTERM)
    return address


def ignores_sigterm() -> bool:
    """True in the first process of a container, which an unhandled SIGTERM does not kill."""
    return os.getpid() == 1


def _take_default_action() -> None:
    # This repeats, because ``faulthandler`` sets its handler again after each signal.
    while not ignores_sigterm():
        _c_api().set_action(signal.SIGTERM, None)
        os.kill(os.getpid(), signal.SIGTERM)
