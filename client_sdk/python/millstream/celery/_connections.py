"""Adapts Kombu's pools and connections to a transport whose connections have no sockets.

A pool has ten connections by default, and a sender keeps one until its task is stored. In an
outage, the eleventh sender would wait for the timeouts of the others before its own begins. The
pools of this transport therefore grow instead of blocking. Their connections reach the cluster only
when they need it, so that the timeout of a publish covers all of its waiting.
"""

import weakref
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple

from kombu import Connection, Producer, pools
from kombu.connection import ConnectionPool
from kombu.exceptions import LimitExceeded

_SCHEMES = ("millstream", "millstreams")
_pooled: "weakref.WeakSet[Connection]" = weakref.WeakSet()
#: True within an application's call of ``connect`` or ``ensure_connection``.
is_checking = ContextVar("is_checking", default=False)


class WithoutRetries(NamedTuple):
    """Replaces the ``timeout`` of a publish with ``retry=False``, which Kombu does not pass on."""

    timeout: float | None


def is_pooled(connection: Connection) -> bool:
    """Return True if the connection belongs to a pool of this module."""
    return connection in _pooled


def notice_checks(connection: Connection) -> None:
    """Set ``is_checking`` in a connection's methods. Kombu itself also asks whether it is
    connected before each message, when a request to the cluster would cost too much."""
    for name in ("connect", "ensure_connection"):
        setattr(connection, name, partial(_check, connection, name))


def _check(connection: Connection, name: str, *args: Any, **options: Any) -> Any:
    token = is_checking.set(True)
    try:
        return getattr(type(connection), name)(connection, *args, **options)
    finally:
        is_checking.reset(token)


class _Producer(Producer):
    def publish(self, *args: Any, **options: Any) -> Any:
        """False is also Kombu's default for ``retry``, so it counts only if it is passed."""
        if options.get("retry") is False:
            options["timeout"] = WithoutRetries(options.get("timeout"))
        return super().publish(*args, **options)


class _ConnectionPool(ConnectionPool):
    def new(self) -> Connection:
        connection = super().new()
        _pooled.add(connection)
        notice_checks(connection)
        return connection

    def acquire(self, block: bool = False, timeout: float | None = None) -> Any:
        if not block:
            return super().acquire()
        return _acquire_or_add(super().acquire, lambda: self.release(self.new()))


class _ProducerPool(pools.ProducerPool):
    Producer = _Producer

    def acquire(self, block: bool = False, timeout: float | None = None) -> Any:
        if not block:
            return super().acquire()
        return _acquire_or_add(super().acquire, lambda: self.release(self.Producer(None)))


def _acquire_or_add(acquire: Callable[[], Any], add: Callable[[], None]) -> Any:
    while True:
        try:
            return acquire()
        except LimitExceeded:
            add()


def use_growing_pools() -> None:
    """Let Kombu's global pools of this transport grow. Those of other transports are unchanged."""

    def replace(group: Any, create_own: Callable[[Connection, int | None], Any]) -> None:
        create_other = group.create

        def create(connection: Connection, limit: int | None) -> Any:
            is_own = connection.transport_cls in _SCHEMES
            return (create_own if is_own else create_other)(connection, limit)

        group.create = create

    replace(pools.connections, _ConnectionPool)
    replace(pools.producers, lambda one, limit: _ProducerPool(pools.connections[one], limit=limit))
