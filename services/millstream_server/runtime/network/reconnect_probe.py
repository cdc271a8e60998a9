"""Checks whether a process still listens on a node's address."""

import asyncio
from typing import Protocol


class ReconnectProbe(Protocol):
    """Tries a direct connection to a node whose session stream broke."""

    async def is_refused(self, host: str, port: int, timeout_ms: int) -> bool:
        """True only if the host refused the connection, which proves that the process is gone. A
        timeout or any other error proves nothing (invariant 38, early fencing)."""


class TcpReconnectProbe:
    """Opens a TCP connection and closes it again."""

    async def is_refused(self, host: str, port: int, timeout_ms: int) -> bool:
        """Open a TCP connection and close it. Returns True only if the host refused it."""
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                _, writer = await asyncio.open_connection(host, port)
        except ConnectionRefusedError:
            return True
        except OSError:
            return False
        writer.close()
        return False
