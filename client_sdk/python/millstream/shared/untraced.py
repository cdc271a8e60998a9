"""Marks the clients that Millstream uses for its own work, which get no spans and add no headers.

Only the OpenTelemetry instrumentor reads the mark.
"""

from weakref import WeakSet

_clients: WeakSet[object] = WeakSet()


def untraced[T](client: T) -> T:
    """Mark a client, and return it."""
    _clients.add(client)
    return client


def is_untraced(client: object) -> bool:
    """True if the client is marked."""
    return client in _clients
