"""Limits the number of a port's connections that have not logged in."""

import asyncio
from collections.abc import Callable, Hashable
from typing import NamedTuple

# Either number of connections can hold about 1 GiB in the worst case.
_PLAINTEXT_MAX = 3072
_TLS_MAX = 768
# A connection is not displaced before it has had this time for its handshake, or for its login.
# Otherwise the clients of a large crowd would displace each other before any of them logs in.
_PROTECTED_S = 2.0
_POLL_S = 0.01


class _CountedConnection(NamedTuple):
    since_s: float
    peer: str
    drop: Callable[[], object]


class ConnectionLimiter:
    """The connections that are being set up or must still log in. While it is full, new
    connections wait in the backlog of the listening socket."""

    def __init__(self, on_refused: Callable[[str, str], None]) -> None:
        """``on_refused`` is called with the address of a displaced connection, and the reason."""
        self.count_max = _PLAINTEXT_MAX
        self._on_refused = on_refused
        # Oldest first.
        self._entries: dict[Hashable, _CountedConnection] = {}

    def allow_for_tls(self) -> None:
        """Lower the limit, because the buffers of TLS make each connection much larger."""
        self.count_max = min(self.count_max, _TLS_MAX)

    @property
    def space(self) -> int:
        """The number of further connections that fit."""
        return self.count_max - len(self._entries)

    def add(self, key: Hashable, peer: str, drop: Callable[[], object]) -> None:
        """Count a connection, which ``drop`` closes immediately."""
        self._entries[key] = _CountedConnection(asyncio.get_running_loop().time(), peer, drop)

    def remove(self, key: Hashable) -> None:
        """Stop counting a connection, if it is still counted."""
        self._entries.pop(key, None)

    def drop_all(self) -> None:
        """Close all counted connections."""
        while self._entries:
            self._entries.popitem()[1].drop()

    async def make_space(self) -> None:
        """Wait until another connection fits, and displace the oldest if it has had its time."""
        loop = asyncio.get_running_loop()
        while self.space <= 0:
            key, oldest = next(iter(self._entries.items()))
            if loop.time() - oldest.since_s >= _PROTECTED_S:
                self.remove(key)
                self._on_refused(oldest.peer, "too many connections have not logged in")
                oldest.drop()
            else:
                await asyncio.sleep(_POLL_S)
