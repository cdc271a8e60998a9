"""Lets clients and log handlers finish when a process exits, also a worker process.

- A forked ``multiprocessing`` worker clears the ``atexit`` functions that it has inherited.
- ``multiprocessing`` stops daemon workers with SIGTERM, as at the end of ``with Pool()``.
- A process of Celery's prefork pool exits with ``os._exit``, which runs no ``atexit`` function.

Exit functions run in reverse order of registration. This module imports the loop thread's module
first, so the clients' event loops are still running when their ``on_exit`` is called.
"""

import atexit
import sys
import threading
import weakref
from collections.abc import Callable
from typing import Protocol

import millstream._client.loop_thread  # noqa: F401
from millstream._client.fork import watch_forks
from millstream._client.sigterm import DelayedSigterm
from millstream._threads import BackgroundThread


def is_worker() -> bool:
    """Return True if this process was started by ``multiprocessing``."""
    process = sys.modules.get("multiprocessing.process")
    return getattr(process, "parent_process", lambda: None)() is not None


class ExitHooks:
    """The functions that run when this process exits."""

    def __init__(self) -> None:
        self._at_exit: list[Callable[[], None]] = []
        self._at_kill: list[Callable[[], None]] = []
        self._is_needed = False
        self._watches_celery = False
        self._sigterm: DelayedSigterm | None = None
        watch_forks(self)

    def register(self, at_exit: Callable[[], None], at_kill: Callable[[], None]) -> None:
        """Call ``at_exit`` like an ``atexit`` function, also in a ``multiprocessing`` worker.

        ``at_kill`` is called instead, in any thread, if a pool stops its worker in another way.
        """
        self._at_exit.append(at_exit)
        self._at_kill.append(at_kill)
        atexit.register(at_exit)

    def watch_pools(self) -> None:
        """Prepare for ``at_kill``. Call this whenever there is something to deliver."""
        if not self._watches_celery:
            shutdown = getattr(sys.modules.get("celery.signals"), "worker_process_shutdown", None)
            if shutdown is not None:
                self._watches_celery = True
                shutdown.connect(self._killed, weak=False)
        if self._sigterm is not None:
            return
        if not is_worker():
            # A forkserver's child imports the main module, which may log, before it is a worker.
            if not self._is_needed:
                self._is_needed = True
                self._await_worker()
        elif (
            threading.current_thread() is threading.main_thread()
            and sys.modules["multiprocessing.process"].current_process().daemon
        ):
            self._sigterm = DelayedSigterm(self._killed)
            self._sigterm.install()

    def on_fork(self) -> None:
        """Reset the state in a forked child, which has nothing to deliver yet."""
        self._is_needed = False
        sigterm, self._sigterm = self._sigterm, None
        if sigterm is not None:
            sigterm.uninstall()
        self._await_worker()

    def _await_worker(self) -> None:
        if (util := sys.modules.get("multiprocessing.util")) is not None:
            util.register_after_fork(self, ExitHooks._became_worker)

    def _became_worker(self) -> None:
        for function in self._at_exit:
            atexit.unregister(function)
            atexit.register(function)
        if self._is_needed:
            self.watch_pools()

    def _killed(self, **_: object) -> None:
        for function in self._at_kill:  # The clients are first, because they may log.
            function()


class ExitAware(Protocol):
    """A client that has work to finish."""

    def on_exit(self) -> None:
        """Finish that work, because the process exits."""


# For each client, whether it is also called when a pool kills the process.
_clients: weakref.WeakKeyDictionary[ExitAware, bool] = weakref.WeakKeyDictionary()
# The main thread may be stopped while it holds a lock that a client needs, such as a log handler's.
_KILL_WAIT_S = 15.0


def watch_exit(client: ExitAware, *, even_if_killed: bool = False) -> None:
    """Call ``client.on_exit()`` when the process exits, if the client still exists.

    With ``even_if_killed``, the client must also call ``exit_hooks.watch_pools``, and ``on_exit``
    may then run in another thread while the application is in the middle of a call.
    """
    _clients[client] = even_if_killed


def forget_exit(client: ExitAware) -> None:
    """Undo ``watch_exit`` for a client whose owner handles the exit itself."""
    _clients.pop(client, None)


def _finish_clients(*, is_killed: bool = False) -> None:
    for client, even_if_killed in list(_clients.items()):
        if even_if_killed or not is_killed:
            client.on_exit()


def _finish_clients_before_kill() -> None:
    if any(list(_clients.values())):
        thread = BackgroundThread(lambda: _finish_clients(is_killed=True), "millstream-exit")
        try:
            thread.start()
        except RuntimeError:  # Python is already exiting, and starts no more threads.
            _finish_clients(is_killed=True)
        else:
            thread.join(_KILL_WAIT_S)


exit_hooks = ExitHooks()
exit_hooks.register(_finish_clients, _finish_clients_before_kill)
