"""Delays the commit decisions of a shard while a backup captures the end offsets of the logs."""

import asyncio


class CommitHolds:
    """The holds on one shard. Each expires by itself, because its backup may have crashed."""

    def __init__(self) -> None:
        self._expiries: dict[bytes, asyncio.TimerHandle] = {}
        self._released = asyncio.Event()
        self._queue = asyncio.Lock()
        self._waiting_names: list[str] = []

    def add(self, hold_id: bytes, timeout_s: float) -> None:
        """Delay commits until ``release`` or the timeout."""
        if hold_id not in self._expiries:
            loop = asyncio.get_running_loop()
            self._expiries[hold_id] = loop.call_later(timeout_s, self.release, hold_id)

    def release(self, hold_id: bytes) -> bool:
        """Remove a hold. Returns False if it has expired, or has never existed."""
        if (expiry := self._expiries.pop(hold_id, None)) is not None:
            expiry.cancel()
            self._released.set()
        return expiry is not None

    def clear(self) -> None:
        """Remove all holds."""
        for hold_id in list(self._expiries):
            self.release(hold_id)

    def delays(self, name: str, *, commits: bool) -> bool:
        """Return True if a request for a transactional id must wait. No request may overtake a
        delayed commit, which would then apply to a Kafka client's next transaction."""
        return (commits and bool(self._expiries)) or name in self._waiting_names

    async def wait(self, name: str) -> None:
        """Return when there is no hold, in the order of the calls."""
        self._waiting_names.append(name)
        try:
            async with self._queue:
                while self._expiries:
                    self._released.clear()
                    await self._released.wait()
        finally:
            self._waiting_names.remove(name)
