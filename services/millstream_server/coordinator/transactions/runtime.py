"""Runs the shards of transactional ids, and completes the transactions that they have decided."""

import asyncio
from collections import Counter
from collections.abc import Mapping
from typing import Any

import structlog

from millstream_metadata.image import TRANSACTIONS_TOPIC, ShardLease
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.shortening import shortened
from millstream_server.coordinator.shards.config import ShardEvents, ShardKind
from millstream_server.coordinator.shards.log_interfaces import ShardLog
from millstream_server.coordinator.shards.runtime import ShardPhase, ShardRuntime
from millstream_server.coordinator.shards.state_machine import ShardResult
from millstream_server.coordinator.transactions.outcomes import OutcomeSender
from millstream_server.coordinator.transactions.records import TRANSACTION_CODEC, Transaction
from millstream_server.coordinator.transactions.shard import (
    EndReason,
    TransactionResult,
    TransactionShard,
)

_log = structlog.get_logger()

TRANSACTIONS = ShardKind(
    topic=TRANSACTIONS_TOPIC,
    leases=lambda image: image.transaction_shards,
    codec=TRANSACTION_CODEC,
    events=ShardEvents(
        loaded="transactions loaded",
        handed_over="transactions unloaded",
        unavailable="transactions unavailable, loading them again",
        failed="serving transactions failed, loading them again",
        replay_retried="loading transactions was interrupted, retrying",
        write_retried="partition of __transaction_state not reachable, retrying",
        stopped_early="stopping before all changes of transactions were stored",
    ),
)


class CommitHolds:
    """Delays the commit decisions of a shard while a backup captures the end offsets of the logs.
    Each hold expires by itself, because its backup may have crashed."""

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


class TransactionRuntime(ShardRuntime[TransactionShard]):
    """A shard of transactional ids. It writes markers only for a decision that is stored
    (invariant 41), and the next owner writes them again if this one stops first."""

    def __init__(
        self,
        lease: ShardLease,
        node_id: int,
        log: ShardLog,
        sender: OutcomeSender,
        outcomes: Counter[EndReason],
        **options: Any,
    ) -> None:
        """``outcomes`` counts the decisions, and ``options`` are those of ``ShardRuntime``."""
        super().__init__(TRANSACTIONS, lease, node_id, log, **options)
        self._sender = sender
        self._outcomes = outcomes
        self._completing: dict[str, asyncio.Task[None]] = {}
        self.commit_holds = CommitHolds()

    async def finish_commits(self, timeout_s: float) -> None:
        """Wait until the commits decided so far have all their markers. Raises ServiceError."""
        # A decision is delivered only once it is stored, and this reply waits for earlier records.
        await self.call(lambda _, __: TransactionResult(None), essential=True)
        names = {
            task: name
            for name, task in self._completing.items()
            if self.core.transactions[name].is_committed
        }
        if names:
            await asyncio.wait(names, timeout=timeout_s)
        for task, name in names.items():
            if not task.done():
                raise ServiceError(
                    Reason.UNAVAILABLE,
                    f"the commit of {shortened(name)!r} has not reached all its partitions",
                )
        self._check_serving(essential=True)

    async def wait_for_markers(self, name: str, timeout_s: float) -> None:
        """Wait until the id's transaction is complete, the shard stops serving or the time ends."""
        if (task := self._completing.get(name)) is not None:
            await asyncio.wait((task,), timeout=timeout_s)

    def _on_stored(self, result: ShardResult[Any, Any]) -> None:
        assert isinstance(result, TransactionResult)
        if result.outcome is not None:
            self._outcomes[result.outcome] += 1
        for name, transaction in result.ending:
            if result.outcome is EndReason.TIMED_OUT:
                _log.warning(
                    "aborted a transaction after its timeout",
                    transactional_id=shortened(name),
                    timeout_ms=transaction.timeout_ms,
                )
            if self.phase is ShardPhase.SERVING:
                self._completing[name] = self._loop.create_task(self._complete(name, transaction))

    async def _complete(self, name: str, transaction: Transaction) -> None:
        try:
            await self._sender.deliver(name, transaction)
        except Exception as bug:  # noqa: BLE001 - loading the shard again repeats the markers
            self._fail(bug)
            return
        del self._completing[name]
        self.change(lambda core, now: core.complete(name, now))

    def _on_stopped_serving(self) -> None:
        for task in self._completing.values():
            task.cancel()
        self._completing.clear()
        self.commit_holds.clear()

    def _log_fields(self) -> Mapping[str, object]:
        return {"id_count": len(self.core.transactions), "open_count": len(self.core.active)}
