"""Lets clients and log handlers finish when a process exits, also a worker process.

- A forked ``multiprocessing`` worker clears the ``atexit`` functions that it has inherited.
- SIGTERM runs no ``atexit`` function. Docker, systemd and the end of ``with Pool()`` send it.
- A process of Celery's prefork pool exits with ``os._exit``, which runs no ``atexit`` function.

Exit functions run in reverse order of registration. This module imports the loop thread's module
first, so the clients' event loops are still running when their ``on_exit`` is called.
"""

import atexit
import sys
import weakref
from collections.abc import Callable
from typing import Protocol

import millstream._client.loop_thread  # noqa: F401
from millstream._client.clock import Real
from millstream._client.exit_status import fail_at_exit
from millstream._client.fork import watch_forks
from millstream._client.sigterm import DelayedSigterm, ignores_sigterm
from millstream._threads import BackgroundThread


def is_worker() -> bool:
    """Return True if this process was started by ``multiprocessing``."""
    process = sys.modules.get("multiprocessing.process")
    return getattr(process, "parent_process", lambda: None)() is not None


class ExitHooks:
    """The functions that run when this process exits."""

    def __init__(self) -> None:
        self._at_exit: list[Callable[[], None]] = [_finish_clients]
        self._at_kill: list[Callable[[], None]] = []
        self._owners: weakref.WeakSet[object] = weakref.WeakSet()
        self._watches_celery = False
        self._sigterm = DelayedSigterm(self._killed)
        watch_forks(self)
        atexit.register(_finish_clients)

    def register(self, at_exit: Callable[[], None], at_kill: Callable[[], None]) -> None:
        """Call ``at_exit`` like an ``atexit`` function, also in a ``multiprocessing`` worker.

        ``at_kill`` is called instead, in any thread, if SIGTERM or Celery stops the process.
        """
        self._at_exit.append(at_exit)
        self._at_kill.append(at_kill)
        atexit.register(at_exit)

    def watch_kill(self, owner: object) -> None:
        """Prepare for ``at_kill``. Call this whenever the owner has something to deliver, because
        a fork or the application may have restored the default action of SIGTERM."""
        if owner not in self._owners:
            self._owners.add(owner)
        if not self._watches_celery:
            shutdown = getattr(sys.modules.get("celery.signals"), "worker_process_shutdown", None)
            if shutdown is not None:
                self._watches_celery = True
                shutdown.connect(self._killed, weak=False)
        self._sigterm.install()

    def watch_kill_again(self) -> None:
        """Call this after restoring the previous SIGTERM handler, which hid as ``SIG_DFL``."""
        if self._owners:
            self._sigterm.install()

    def forget_kill(self, owner: object) -> None:
        """Undo ``watch_kill``. After the last owner, SIGTERM has its default action again."""
        self._owners.discard(owner)
        if not self._owners:
            self._sigterm.uninstall()

    def on_fork(self) -> None:
        """Register the exit functions again if the forked child becomes a worker."""
        if (util := sys.modules.get("multiprocessing.util")) is not None:
            util.register_after_fork(self, ExitHooks._became_worker)

    def _became_worker(self) -> None:
        for function in self._at_exit:
            atexit.unregister(function)
            atexit.register(function)

    def _killed(self, **_: object) -> None:
        """Let all finish at the same time. Otherwise their waits for an unreachable cluster would
        add up, and SIGKILL would arrive before the log lines are in the spool."""
        deadline_s = Real.monotonic() + _KILL_WAIT_S
        threads = _start_finishing_clients()
        for function in self._at_kill:
            function()
        for thread in threads:
            thread.join(max(0.0, deadline_s - Real.monotonic()))


class ExitAware(Protocol):
    """A client that has work to finish."""

    def on_exit(self) -> bool | None:
        """Finish that work, because the process exits. Returns True if records were lost."""


# For each client, whether it is also called when the process is killed.
_clients: weakref.WeakKeyDictionary[ExitAware, bool] = weakref.WeakKeyDictionary()
# A client may wait forever, for example in a callback of the application.
_KILL_WAIT_S = 15.0


def watch_exit(client: ExitAware, *, even_if_killed: bool = False) -> None:
    """Call ``client.on_exit()`` when the process exits, if the client still exists.

    With ``even_if_killed``, the client must also call ``exit_hooks.watch_kill``, and ``on_exit``
    may then run in another thread while the application is in the middle of a call.
    """
    _clients[client] = even_if_killed


def forget_exit(client: ExitAware) -> None:
    """Undo ``watch_exit`` for a client whose owner handles the exit itself."""
    _clients.pop(client, None)


def _finish_clients() -> None:
    # A list, so that every client is called.
    losses = [client.on_exit() for client in list(_clients)]
    if any(losses):
        fail_at_exit()


def _start_finishing_clients() -> list[BackgroundThread]:
    if ignores_sigterm():  # A process that continues needs its transactions.
        return []
    threads = []
    for client, even_if_killed in list(_clients.items()):
        if even_if_killed:
            thread = BackgroundThread(client.on_exit, "millstream-exit")
            try:
                thread.start_unlisted()
            except RuntimeError:  # Python is already exiting, and starts no more threads.
                client.on_exit()
            else:
                threads.append(thread)
    return threads


exit_hooks = ExitHooks()
