"""Replays a shard's log from its start to its end, which includes this owner's fence."""

import asyncio
from collections.abc import Callable
from typing import Any

import structlog

from millstream.record.batch import SEQUENCE_MODULUS
from millstream.shared.backoff import Backoff
from millstream_metadata.image import ShardLease
from millstream_protocol.errors import Reason
from millstream_server.coordinator.shards.batches import open_batch, records_in
from millstream_server.coordinator.shards.config import ShardConfig, ShardKind
from millstream_server.coordinator.shards.log_interfaces import LogChunk, LogUnavailable, ShardLog
from millstream_server.coordinator.shards.state_machine import (
    UnknownRecordError,
)
from millstream_server.coordinator.shards.writer import WriteRejected

_log = structlog.get_logger()
# Records replayed before the event loop may run other tasks.
_RECORDS_PER_ITERATION = 2_000


class ShardReplay:
    """One replay, which waits until the log is reachable. The fence batch must already be stored.

    An interrupted replay never resumes. By then, or on another leader, compaction may have removed
    the tombstone of a record that was already applied (invariant 64, missed deletions).
    """

    def __init__(
        self,
        kind: ShardKind,
        lease: ShardLease,
        log: ShardLog,
        apply: Callable[[Any], None],
        config: ShardConfig,
    ) -> None:
        self._kind = kind
        self._lease = lease
        self._partition = log
        self._apply = apply
        self._config = config
        self._offset = 0
        self._applied = 0
        self._fence_seen = False
        # Next sequence number in this owner's epoch.
        self.sequence = 0

    async def run(self) -> None:
        """Replay the whole log.

        Raises WriteRejected if a newer owner has written, LogUnavailable if the replay was
        interrupted or the fence is missing, and CorruptBatchError or a similar error for unreadable
        data.
        """
        backoff = Backoff(self._config.log_retry_ms, self._config.log_retry_ms_max)
        while True:
            try:
                await self._read_to_end()
                break
            except LogUnavailable as error:
                if self._offset:
                    raise
                _log.info(
                    self._kind.events.replay_retried,
                    shard=self._lease.shard,
                    reason=str(error),
                )
                await asyncio.sleep(backoff.next_s())
        if not self._fence_seen:
            raise LogUnavailable("the log ends before the fence batch")

    async def _read_to_end(self) -> None:
        async for chunk in self._partition.read(self._offset):
            await self._take(chunk)
            if self._offset >= chunk.high_watermark:
                return
        raise LogUnavailable("the read ended early")

    async def _take(self, chunk: LogChunk) -> None:
        self._offset = max(self._offset, chunk.log_start_offset)
        for batch in chunk.batches:
            header = open_batch(batch)
            if header.next_offset <= self._offset:
                continue
            if header.producer_id == self._lease.producer_id:
                self._check_epoch(header.producer_epoch)
                if header.producer_epoch == self._lease.shard_epoch:
                    self._fence_seen = True
                    self.sequence = (header.last_sequence + 1) % SEQUENCE_MODULUS
            for record in records_in(batch, header, self._kind.codec):
                if isinstance(record, UnknownRecordError):
                    # A newer version wrote this record. It does not affect the records that this
                    # version knows.
                    _log.warning("record of a newer version skipped", shard=self._lease.shard)
                else:
                    self._apply(record)
            self._offset = header.next_offset
            self._applied += header.record_count
            if self._applied >= _RECORDS_PER_ITERATION:
                self._applied = 0
                await asyncio.sleep(0)

    def _check_epoch(self, epoch: int) -> None:
        if epoch > self._lease.shard_epoch:
            raise WriteRejected(Reason.INVALID_PRODUCER_EPOCH, "a newer owner took over the shard")
