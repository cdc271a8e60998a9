"""Delivers the last log lines when a process exits in a way that skips ``logging.shutdown``.

- ``dictConfig`` and ``fileConfig`` make ``logging.shutdown`` forget all existing handlers.
- A worker or a terminated process runs no ``atexit`` function (see ``_client/process_exit.py``).
- uvicorn kills its own process with SIGTERM after a graceful shutdown.
"""

from typing import Protocol

from millstream._client.fork import watch_forks
from millstream._client.process_exit import exit_hooks, is_worker
from millstream.logging.uvicorn_shutdown import call_after_shutdown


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
        self._watches_uvicorn = False
        exit_hooks.register(self._at_exit, self.close_handlers)
        watch_forks(self)

    def watch(self, handler: ExitAware) -> None:
        """Call the handler at exit."""
        self._handlers[handler] = None

    def forget(self, handler: ExitAware) -> None:
        """Stop watching a handler that has no more lines."""
        self._handlers.pop(handler, None)

    def watch_frameworks(self) -> None:
        """Deliver the lines before uvicorn, Celery or SIGTERM stops the process."""
        if not self._watches_uvicorn and call_after_shutdown(self._deliver):
            self._watches_uvicorn = True
        exit_hooks.watch_kill(self)

    def close_handlers(self, *, shutdown_follows: bool = False) -> None:
        """Deliver the lines of all handlers."""
        self.has_begun = True
        self.has_closed_for_good |= not shutdown_follows
        self._deliver(shutdown_follows=shutdown_follows)

    def on_fork(self) -> None:
        """Reset the state in a forked child, which has no lines yet and is not exiting."""
        self.has_begun = self.has_closed_for_good = False
        self._handlers = {}

    def _deliver(self, *, shutdown_follows: bool = False) -> None:
        """Until ``has_begun`` is set, handlers keep retrying, because the process may continue."""
        for handler in tuple(self._handlers):
            handler.on_exit(shutdown_follows=shutdown_follows)

    def _at_exit(self) -> None:
        self.close_handlers(shutdown_follows=not is_worker())


process_exit = ProcessExit()
