"""Collects the records of a shard into batches, and sends replies once they are stored.

Records from the same event loop iteration share a batch. While the maximum number of batches is in
flight, the next batch keeps growing. Replies are sent in the order of the requests. A reply without
records of its own also waits for the earlier records, because it may depend on them and they could
still be lost. The exception is a result with a scope, which waits only for records of that scope.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from millstream.record.batch import SEQUENCE_MODULUS
from millstream_metadata.image import ShardLease
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.shards.batches import records_batch
from millstream_server.coordinator.shards.config import ShardConfig
from millstream_server.coordinator.shards.state_machine import (
    EncodedRecord,
    RecordCodec,
    ShardResult,
)
from millstream_server.coordinator.shards.writer import ShardWriter
from millstream_server.runtime.system.interfaces import Clock

# Called once, with None when the result and everything before it is stored, else with the error.
Finish = Callable[[ServiceError | None], None]


class _PendingBatch:
    """The records of one batch, and the callbacks that wait for it."""

    __slots__ = ("finish", "records", "scopes", "size")

    def __init__(self) -> None:
        self.records: list[EncodedRecord] = []
        self.size = 0
        self.finish: list[Finish] = []
        self.scopes: set[str] = set()


class ShardOutbox:
    """Writes the results of one shard. ``sequence`` is the sequence number of the next record."""

    def __init__(
        self,
        codec: RecordCodec[Any],
        lease: ShardLease,
        writer: ShardWriter,
        sequence: int,
        config: ShardConfig,
        clock: Clock,
    ) -> None:
        self._codec = codec
        self._lease = lease
        self._writer = writer
        self._sequence = sequence
        self._config = config
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._open = _PendingBatch()
        self._sent: deque[_PendingBatch] = deque()
        self._flush_planned = False
        self._closed = False

    @property
    def waiting_bytes(self) -> int:
        """Size of the records that are not known to be stored."""
        return self._open.size + self._writer.waiting_bytes

    def put(self, result: ShardResult[Any, Any], finish: Finish) -> None:
        """Store the records of a result. Calls ``finish`` when these and all earlier ones are
        stored."""
        change_bytes = 0
        for record in result.records:
            key, value = self._codec.encode(record)
            self._open.records.append((key, value))
            size = len(key) + len(value or b"")
            self._open.size += size
            change_bytes += size
            if scope := self._codec.scope_of(record):
                self._open.scopes.add(scope)
            # Records are emitted in an order in which a new owner can continue after any of them.
            divisible = result.divisible or change_bytes > self._config.change_bytes_max
            if divisible and self._open.size >= self._config.batch_bytes_max:
                self._send()
        if result.scope and not result.records:
            self._finish_with_scope(result.scope, finish)
        elif self._open.records:
            self._open.finish.append(finish)
            if self._open.size >= self._config.batch_bytes_max:
                self._send()
            elif not self._flush_planned:
                self._flush_planned = True
                self._loop.call_soon(self._flush)
        elif self._sent:
            self._sent[-1].finish.append(finish)
        else:
            finish(None)

    def _finish_with_scope(self, scope: str, finish: Finish) -> None:
        for batch in (self._open, *reversed(self._sent)):
            if scope in batch.scopes:
                batch.finish.append(finish)
                return
        finish(None)

    async def flushed(self) -> None:
        """Wait until everything so far is either stored or failed."""
        if not self._closed and self._open.records:
            self._send()
        await self._writer.flushed()

    def close(self) -> None:
        """Fail everything that is waiting, and send nothing more."""
        self._closed = True
        sent, self._sent = self._sent, deque()
        unsent, self._open = self._open, _PendingBatch()
        for waiting in sent:
            for finish in waiting.finish:
                finish(
                    ServiceError(
                        Reason.UNAVAILABLE,
                        "the coordinator released the shard; the change may have been stored",
                        {"indeterminate": "true"},
                    )
                )
        for finish in unsent.finish:
            finish(ServiceError(Reason.NOT_COORDINATOR, "the coordinator released the shard"))

    def _flush(self) -> None:
        self._flush_planned = False
        may_send = self._writer.waiting < self._config.writes_in_flight_max
        if self._open.records and may_send and not self._closed:
            self._send()

    def _send(self) -> None:
        waiting, self._open = self._open, _PendingBatch()
        batch = records_batch(
            waiting.records,
            producer_id=self._lease.producer_id,
            shard_epoch=self._lease.shard_epoch,
            sequence=self._sequence,
            wall_ms=self._clock.wall_ms(),
        )
        self._sequence = (self._sequence + len(waiting.records)) % SEQUENCE_MODULUS
        self._sent.append(waiting)
        self._writer.append(batch, partial(self._stored, waiting))

    def _stored(self, waiting: _PendingBatch) -> None:
        if not self._sent or self._sent[0] is not waiting:
            return  # failed already
        self._sent.popleft()
        for finish in waiting.finish:
            finish(None)
        self._flush()
