"""Delivers the last log lines when a process exits in a way that skips ``logging.shutdown``.

- ``dictConfig`` and ``fileConfig`` make ``logging.shutdown`` forget all existing handlers.
- A forked ``multiprocessing`` worker exits with ``os._exit``, which runs no ``atexit`` function.
- ``multiprocessing`` stops daemon workers with SIGTERM, as at the end of ``with Pool()``.
- A process of Celery's prefork pool also exits with ``os._exit``.
- uvicorn kills its own process with SIGTERM after a graceful shutdown.
"""

import atexit
import os
import signal
import sys
import threading
from contextlib import suppress
from queue import Empty
from typing import Protocol

from millstream._client.fork import watch_forks
from millstream._threads import BackgroundThread, SimpleQueue, threads_are_greenlets
from millstream.logging.uvicorn_shutdown import call_after_shutdown

# Run after the finalizers of multiprocessing and of the application, which may log.
_FINALIZER_PRIORITY = -1_000_000
# How long the main thread gets to react to SIGTERM after the lines were delivered.
_MAIN_THREAD_WAIT_S = 1.0


class ExitAware(Protocol):
    """A handler that has lines to deliver."""

    def on_exit(self, *, shutdown_follows: bool) -> None:
        """Handle the exit. If ``shutdown_follows``, ``logging.shutdown`` runs afterwards."""


class ProcessExit:
    """Calls the watched handlers when this process exits."""

    def __init__(self) -> None:
        self.has_begun = False
        #: True once nothing will close the handlers again, not even ``logging.shutdown``.
        self.has_closed_for_good = False
        # Strong references: a handler that was removed without a close may still have lines.
        self._handlers: dict[ExitAware, None] = {}
        self._watched_worker_pid = 0
        self._watches_uvicorn = False
        self._watches_celery = False
        self._sigterm: _Sigterm | None = None
        atexit.register(self._at_exit)
        watch_forks(self)

    def watch(self, handler: ExitAware) -> None:
        """Call the handler at exit."""
        self._handlers[handler] = None
        # A forkserver's child imports the main module, which may log, before it becomes a worker.
        if (util := sys.modules.get("multiprocessing.util")) is not None:
            util.register_after_fork(self, ProcessExit._became_worker)

    def forget(self, handler: ExitAware) -> None:
        """Stop watching a handler that has no more lines."""
        self._handlers.pop(handler, None)

    def watch_frameworks(self) -> None:
        """If uvicorn or Celery is loaded, deliver the lines before it stops a process."""
        if not self._watches_uvicorn and call_after_shutdown(self._deliver):
            self._watches_uvicorn = True
        if not self._watches_celery:
            shutdown = getattr(sys.modules.get("celery.signals"), "worker_process_shutdown", None)
            if shutdown is not None:
                self._watches_celery = True
                shutdown.connect(self._celery_process_exits, weak=False)

    def watch_worker(self) -> None:
        """If this process is a ``multiprocessing`` worker, prepare for its exit."""
        process = sys.modules.get("multiprocessing.process")
        if process is None or getattr(process, "parent_process", lambda: None)() is None:
            return
        if self._watched_worker_pid != os.getpid():
            self._watched_worker_pid = os.getpid()
            util = sys.modules["multiprocessing.util"]
            if util.is_exiting():
                self._worker_returned()
            else:
                util.Finalize(None, self._worker_returned, exitpriority=_FINALIZER_PRIORITY)
        is_main_thread = threading.current_thread() is threading.main_thread()
        if self._sigterm is None and is_main_thread and process.current_process().daemon:
            self._sigterm = _Sigterm(self)
            self._sigterm.install()

    def close_handlers(self, *, shutdown_follows: bool = False) -> None:
        """Deliver the lines of all handlers."""
        self.has_begun = True
        self.has_closed_for_good |= not shutdown_follows
        self._deliver(shutdown_follows=shutdown_follows)

    def on_fork(self) -> None:
        """Reset the state in a forked child, which has no lines yet and is not exiting."""
        self.has_begun = self.has_closed_for_good = False
        self._handlers = {}
        sigterm, self._sigterm = self._sigterm, None
        if sigterm is not None:
            sigterm.uninstall()

    def _deliver(self, *, shutdown_follows: bool = False) -> None:
        """Until ``has_begun`` is set, handlers keep retrying, because the process may continue."""
        for handler in tuple(self._handlers):
            handler.on_exit(shutdown_follows=shutdown_follows)

    def _at_exit(self) -> None:
        self.close_handlers(shutdown_follows=True)

    def _celery_process_exits(self, **_: object) -> None:
        self.close_handlers()

    def _became_worker(self) -> None:
        if self._handlers:
            self.watch_worker()

    def _worker_returned(self) -> None:
        """The worker's function has returned, but Python still waits for its non-daemon threads."""
        if not _threads_that_delay_exit() and threading.current_thread() is threading.main_thread():
            self.close_handlers()
            return
        with suppress(RuntimeError):  # Python starts no more threads, and runs atexit functions
            name = "millstream-logging-exit"
            threading.Thread(target=self._close_last, name=name, daemon=False).start()

    def _close_last(self) -> None:
        while threads := _threads_that_delay_exit():
            threads[0].join()
        self.close_handlers()


def _threads_that_delay_exit() -> list[threading.Thread]:
    current = threading.current_thread()
    return [
        thread
        for thread in threading.enumerate()
        if thread is not current and not thread.daemon and thread.is_alive()
    ]


class _Sigterm:
    """Delays the default action of SIGTERM until the lines are delivered.

    Python runs a signal handler only when the main thread returns to the interpreter, which a long
    call into C can prevent. So a separate thread waits for the signal on the wakeup descriptor,
    delivers the lines, and kills the process if the main thread does not.
    """

    def __init__(self, process_exit: ProcessExit) -> None:
        self._process_exit = process_exit
        self._delivered: SimpleQueue[None] = SimpleQueue()
        self._pipe: tuple[int, int] | None = None
        self._is_finished = False

    def install(self) -> None:
        """Do nothing if the application handles or ignores SIGTERM. Call on the main thread."""
        if sys.platform == "win32" or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
            return
        if threads_are_greenlets():
            return  # reading the pipe would block the whole worker
        with suppress(OSError, RuntimeError, ValueError):  # out of descriptors or threads
            reader, writer = os.pipe()
            os.set_blocking(writer, False)
            BackgroundThread(lambda: self._wait(reader), "millstream-logging-sigterm").start()
            self._pipe = reader, writer
            _replace_wakeup_descriptor(-1, writer)
            signal.signal(signal.SIGTERM, self._handle)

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
        while not self._is_finished:
            with suppress(Empty):
                self._delivered.get(timeout=_MAIN_THREAD_WAIT_S)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)

    def _wait(self, reader: int) -> None:
        while signal.SIGTERM not in os.read(reader, 512) or not self._is_installed():
            pass
        try:
            self._process_exit.close_handlers()
        finally:
            self._is_finished = True
            self._delivered.put(None)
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


process_exit = ProcessExit()
