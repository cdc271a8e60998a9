"""Runs a function before SIGTERM kills a process that does not handle this signal."""

import atexit
import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import Empty

from millstream._threads import BackgroundThread, SimpleQueue, threads_are_greenlets

# How long the main thread gets to react to SIGTERM after the function has returned.
_MAIN_THREAD_WAIT_S = 1.0


class DelayedSigterm:
    """Delays the default action of SIGTERM until a function has returned.

    Python runs a signal handler only when the main thread returns to the interpreter, which a long
    call into C can prevent. So a separate thread waits for the signal on the wakeup descriptor,
    calls the function, and kills the process if the main thread does not.
    """

    def __init__(self, function: Callable[[], None]) -> None:
        self._function = function
        self._returned: SimpleQueue[None] = SimpleQueue()
        self._pipe: tuple[int, int] | None = None
        self._is_finished = self._is_exiting = False

    def install(self) -> None:
        """Do nothing if the application handles or ignores SIGTERM. Call on the main thread."""
        if sys.platform == "win32" or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
            return
        if threads_are_greenlets():
            return  # reading the pipe would block the whole worker
        with suppress(OSError, RuntimeError, ValueError):  # out of descriptors or threads
            reader, writer = os.pipe()
            os.set_blocking(writer, False)
            BackgroundThread(lambda: self._wait(reader), "millstream-sigterm").start()
            self._pipe = reader, writer
            _replace_wakeup_descriptor(-1, writer)
            signal.signal(signal.SIGTERM, self._handle)
            atexit.register(setattr, self, "_is_exiting", True)

    def uninstall(self) -> None:
        """Restore the default action in a forked child, which has no waiting thread."""
        if self._pipe is None:
            return
        if self._is_installed():
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        _replace_wakeup_descriptor(self._pipe[1], -1)
        for descriptor in self._pipe:
            os.close(descriptor)
        self._pipe = None

    def _is_installed(self) -> bool:
        return signal.getsignal(signal.SIGTERM) == self._handle

    def _handle(self, *_: object) -> None:
        if not self._is_installed() or self._pipe is None:
            return  # the application's own handler has called the previous one
        with suppress(OSError):
            os.write(self._pipe[1], bytes([signal.SIGTERM]))  # asyncio may have the descriptor
        if self._is_exiting and not self._is_finished:
            # A pool also tells its idle workers to exit. The exit functions then do the same work
            # as the function, which would wait for the locks that they hold.
            return
        while not self._is_finished:
            with suppress(Empty):
                self._returned.get(timeout=_MAIN_THREAD_WAIT_S)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)

    def _wait(self, reader: int) -> None:
        while signal.SIGTERM not in os.read(reader, 512) or not self._is_installed():
            pass
        try:
            self._function()
        finally:
            self._is_finished = True
            self._returned.put(None)
            # The first signal is lost if it arrives just before the main thread blocks.
            os.kill(os.getpid(), signal.SIGTERM)
            threading.Event().wait(_MAIN_THREAD_WAIT_S)
            os.kill(os.getpid(), signal.SIGKILL)


def _replace_wakeup_descriptor(old: int, new: int) -> None:
    """Leave a descriptor in place that the application has set."""
    found = signal.set_wakeup_fd(new)
    if found != old:
        with suppress(OSError, ValueError):  # it was inherited, and has been closed
            signal.set_wakeup_fd(found)
