"""Starts the threads in which the SDK does its own work."""

import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from queue import Empty

from millstream._threads.patching import (
    eventlet_has_patched,
    gevent_has_patched,
    gevent_is_loaded,
    original,
    this_os_thread,
    threads_are_greenlets,
)
from millstream._threads.waiting import SimpleQueue


class UnsupportedPatchError(RuntimeError):
    """No thread can start, because eventlet has patched the process."""


class BackgroundThread:
    """A daemon thread, which keeps working if gevent patches the process while it runs.

    It is a greenlet if a greenlet of the main thread starts it, and otherwise an OS thread. In
    another OS thread, a greenlet would stall whenever that thread does not wait through gevent.
    """

    def __init__(self, target: Callable[[], object], name: str) -> None:
        self._target: Callable[[], object] | None = target
        self._name = name
        # None for an OS thread that ``threading`` does not know.
        self._thread: threading.Thread | None = None
        self._finished: SimpleQueue[None] = SimpleQueue()
        #: A greenlet survives a fork.
        self.is_greenlet = False
        self.has_finished = False

    @staticmethod
    def would_be_greenlet() -> bool:
        """True if a thread that the caller starts now is a greenlet."""
        return threads_are_greenlets() and bool(sys.modules["gevent"].get_hub().main_hub)

    def start(self) -> None:
        """Start the thread. Raises RuntimeError if that is impossible."""
        _check_eventlet()
        self.is_greenlet = self.would_be_greenlet()
        if gevent_is_loaded() and not self.is_greenlet:
            # gevent replaces the locks inside ``threading`` and ``concurrent.futures`` only if it
            # finds no other thread. The application's thread pools would otherwise deadlock.
            self.start_unlisted()
            return
        target = self._run if self.is_greenlet else self._run_in_os_thread
        self._thread = threading.Thread(target=target, name=self._name, daemon=True)
        self._thread.start()

    def start_unlisted(self) -> None:
        """Start an OS thread that ``threading`` does not know. This takes no lock, so a signal
        handler may call it. Raises RuntimeError."""
        _check_eventlet()
        original("_thread", "start_new_thread")(self._run_in_os_thread, ())

    @property
    def is_current(self) -> bool:
        """True if the caller runs in this thread."""
        if self.is_greenlet:
            return threading.current_thread() is self._thread
        return getattr(this_os_thread, "owner", None) is self

    def join(self, timeout_s: float) -> None:
        """Wait until the thread has finished, for at most ``timeout_s``."""
        if self._thread is not None and not _is_patched():
            self._thread.join(timeout_s)
            return
        with suppress(Empty):
            self._finished.get(timeout=timeout_s)
            self._finished.put(None)  # for the next caller

    def _run(self) -> None:
        try:
            assert self._target is not None
            self._target()
        finally:
            self._target = None
            if not self.is_greenlet and gevent_has_patched():
                _destroy_hub_of_this_thread()
            self.has_finished = True
            self._finished.put(None)

    def _run_in_os_thread(self) -> None:
        this_os_thread.owner = self
        self._run()
        if self._thread is not None and _is_patched():
            # The patch has changed this thread's id, so ``threading`` would print a KeyError if the
            # thread returned.
            SimpleQueue[None]().get()


def _check_eventlet() -> None:
    if eventlet_has_patched():
        raise UnsupportedPatchError(
            "Millstream does not work in a process that eventlet has patched; use gevent or "
            "threads instead of eventlet"
        )


def _destroy_hub_of_this_thread() -> None:
    """Close the hub's file descriptors, if a callback has used gevent in this OS thread.

    gevent's public ``get_hub`` would create a missing hub. That imports modules, and recurses
    without end if another thread is importing one of them.
    """
    hub = sys.modules["gevent._hub_local"].get_hub_if_exists()
    if hub is not None:
        hub.destroy(destroy_loop=True)


def _is_patched() -> bool:
    return gevent_has_patched() or eventlet_has_patched()
