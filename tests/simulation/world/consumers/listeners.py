"""Rebalance listeners that use the consumer, take their time, and fail."""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random

from millstream import RebalanceListener, TopicPartition
from tests.simulation.world.consumers.account import Account

SLOW_S = 0.8
_FAILURES = 0.05


class ListenerError(Exception):
    """A failure in the program's own listener."""


class PlainListener(RebalanceListener):
    """Records each event in the account, and calls ``move`` to seek or pause. ``revoking`` receives
    the revoked partitions before the account does."""

    def __init__(
        self,
        account: Account,
        random: Random,
        revoking: Callable[[list[TopicPartition]], None],
        move: Callable[[], None],
    ) -> None:
        self._revoking = revoking
        self._account = account
        self._random = random
        self._move = move
        # False makes it only record the events.
        self.is_active = True

    def on_assign(self, partitions: list[TopicPartition]) -> Awaitable[None] | None:
        """See ``RebalanceListener``."""
        self._account.assigned(partitions)
        return self._react() if self.is_active else None

    def on_revoke(self, partitions: list[TopicPartition]) -> Awaitable[None] | None:
        """See ``RebalanceListener``."""
        self._revoking(partitions)
        self._account.revoked(partitions)
        return self._react() if self.is_active else None

    def on_lost(self, partitions: list[TopicPartition]) -> Awaitable[None] | None:
        """See ``RebalanceListener``."""
        self._account.lost(partitions)
        return self._react() if self.is_active else None

    def _react(self) -> Awaitable[None] | None:
        if self._random.random() < 0.3:
            self._move()
        if self._random.random() < _FAILURES:
            raise ListenerError
        return None


class WaitingListener(PlainListener):
    """Its methods return coroutines, which also sleep and call ``commit``."""

    def __init__(
        self,
        account: Account,
        random: Random,
        revoking: Callable[[list[TopicPartition]], None],
        move: Callable[[], None],
        commit: Callable[[], Awaitable[None]],
    ) -> None:
        super().__init__(account, random, revoking, move)
        self._commit = commit

    async def _react(self) -> None:
        if self._random.random() < 0.3:
            await asyncio.sleep(self._random.uniform(0, SLOW_S))
        if self._random.random() < 0.7:
            await self._commit()
        super()._react()
