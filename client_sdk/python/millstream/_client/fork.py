"""Disables clients in forked child processes.

A client's threads do not survive a fork, and its connections belong to the parent, so a child that
used them would hang. In the child, every client created before the fork therefore raises
ForkedError.
"""

import os
import weakref
from typing import Protocol

from millstream._errors import ForkedError


def fork_error(what: str = "client") -> ForkedError:
    """Return the error that a client raises in a forked child."""
    return ForkedError(
        f"the process forked after this {what} was created; create a new one in the child process"
    )


class ForkAware(Protocol):
    """An object that holds connections or threads."""

    def on_fork(self) -> None:
        """Fail all further calls. This runs in the child, and must not acquire a lock."""


_clients: "weakref.WeakSet[ForkAware]" = weakref.WeakSet()


def watch_forks(client: ForkAware) -> None:
    """Call ``client.on_fork()`` in every child forked while the client exists."""
    _clients.add(client)


def _in_child() -> None:
    for client in list(_clients):
        client.on_fork()


if hasattr(os, "register_at_fork"):  # Windows has no fork.
    os.register_at_fork(after_in_child=_in_child)
