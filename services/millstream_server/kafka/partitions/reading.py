"""Reads the partitions of one Fetch request as Kafka's batches, within its limits of bytes."""

import asyncio
from collections import deque
from collections.abc import Iterable
from functools import partial
from typing import NamedTuple

from millstream_protocol.errors import ServiceError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.jobs import run_job
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.runs import Run, has_records
from millstream_server.kafka.protocol.encoding.wire import Pieces
from millstream_server.kafka.protocol.messages import fetch
from millstream_server.storage.batches.kafka_batches import unwrap
from millstream_server.storage.model.errors import StorageError

# What one request may read on the event loop: some milliseconds if the batches are tiny.
_AT_ONCE_BYTES = 128 * 1024


class Wanted(NamedTuple):
    """A partition that can be served here, and its part of the response."""

    replica: Replica
    offset: int
    bytes_max: int
    result: fetch.PartitionData


class Reading:
    """Fills in the records of the results, in the order of the request."""

    def __init__(self, context: BrokerContext, wanted: Iterable[Wanted], bytes_max: int) -> None:
        self._context = context
        self._left = deque(one for one in wanted if one.offset < one.replica.state.high_watermark)
        self._bytes_max = max(1, bytes_max)
        self._bytes = 0
        self.failed: list[tuple[Wanted, ServiceError]] = []

    def at_once(self) -> bool:
        """Read what is fit for the event loop; true if that was all."""
        while self._left and self._bytes < self._bytes_max:
            one = self._left[0]
            replica, room = one.replica, _AT_ONCE_BYTES - self._bytes
            if replica.bytes_from(one.offset) > room or not replica.is_warm(one.offset):
                return False
            try:
                run = self._stored(one, one.offset, room)
            except StorageError as error:
                self.failed.append((one, replica.read_refusal(error)))
            else:
                pieces = unwrap(run.data, run.has_append_time(replica.settings))
                if pieces is None:
                    return False
                self._keep(one, pieces, run.next_offset)
            self._left.popleft()
        return True

    async def on_threads(self) -> None:
        """Read the rest. Old records get the same pauses as for other consumers."""
        context = self._context
        while self._left and self._bytes < self._bytes_max:
            one = self._left.popleft()
            cold = not one.replica.is_warm(one.offset)
            if cold and (wait_s := context.cold_reads.wait_s(context.loop_time())):
                await asyncio.sleep(wait_s)
            began_s = context.loop_time()
            try:
                pieces, next_offset = await run_job(context.reads, partial(self._converted, one))
            except (ServiceError, StorageError) as error:
                self.failed.append((one, one.replica.read_refusal(error)))
                continue
            size = self._keep(one, pieces, next_offset)
            if cold:
                context.cold_reads.took(size, began_s, context.loop_time())

    def _stored(self, one: Wanted, offset: int, room: int) -> Run:
        # Always verified: librdkafka does not check checksums unless it is told to.
        size = max(1, min(one.bytes_max, self._bytes_max - self._bytes, room))
        return one.replica.read(offset, size, one.replica.state.high_watermark, verified=True)

    def _converted(self, one: Wanted) -> tuple[Pieces, int]:
        run = self._stored(one, one.offset, self._bytes_max)
        pieces = unwrap(run.data, run.has_append_time(one.replica.settings))
        if pieces is not None:
            return pieces, run.next_offset
        # librdkafka takes ten responses without a record for a record that is too large. So batches
        # without records are skipped, except for the last ones, which move the client to the end.
        while not has_records(run):
            following = self._stored(one, run.next_offset, self._bytes_max)
            if not following.data:
                break
            run = following
        return self._context.conversions.for_kafka(one.replica, run)

    def _keep(self, one: Wanted, pieces: Pieces, next_offset: int) -> int:
        """Only the first records of a response may exceed its limit, so that every batch can be
        read (KIP-74). Returns the size of the pieces."""
        size = sum(map(len, pieces))
        if not self._bytes or self._bytes + size <= self._bytes_max:
            one.result.records = pieces
            one.replica.counters.bytes_out += size
            one.replica.counters.records_out += next_offset - one.offset
        self._bytes += size
        return size
