"""Serves `Subscribe` for the partitions that this broker leads: waits for new records, then reads
and decodes them on the thread pool."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from functools import partial
from operator import itemgetter

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.admin.offsets import resolve
from millstream_server.broker.fetch.decoding import Decoded, Window, decode_run
from millstream_server.broker.fetch.position import check_position
from millstream_server.broker.replicas.reader import NO_STOP, Reader
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.broker.resources.runs import has_append_time
from millstream_server.broker.state.isolation import grpc_isolation

# A reader yields records, or a gap if the request asks for gaps.
Read = list[pb.SubscribedRecord] | pb.SubscribedGap
_SIZE_OF_READ = itemgetter(0)


class _SubscribedPartition:
    """The subscription's position in one partition."""

    __slots__ = ("next_offset", "replica", "stop_offset", "stop_timestamp_ms")

    def __init__(self, replica: Replica, next_offset: int) -> None:
        self.replica = replica
        self.next_offset = next_offset
        self.stop_offset = NO_STOP
        self.stop_timestamp_ms: int | None = None

    @property
    def done(self) -> bool:
        return self.next_offset >= self.stop_offset

    def check(self) -> None:
        """Raise ServiceError if the partition can no longer be read at this position."""
        self.replica.check_readable()
        self.replica.check_offset(self.next_offset)


class LocalSubscription:
    """Reads partitions in turn, and listens to their replicas as a ``ClientListener``."""

    def __init__(
        self,
        config: BrokerConfig,
        reader: Reader,
        replicas: Sequence[Replica],
        request: pb.SubscribeRequest,
    ) -> None:
        self._config = config
        self._reader = reader
        self._replicas = replicas
        self._request = request
        self._isolation = grpc_isolation(request.isolation_level)
        self._text = request.text
        self._wake = asyncio.Event()
        self._error: ServiceError | None = None

    def moved(self) -> None:
        """Wake up to look for new records."""
        self._wake.set()

    def lost(self, error: ServiceError) -> None:
        """Fail the subscription, because a partition can no longer be read."""
        self._error = error
        self._wake.set()

    async def batches(self) -> AsyncIterator[Read]:
        """Yield an empty list once all start offsets are resolved, and then the records of each
        run. Return when every partition has reached its stop offset.

        Raises ServiceError.
        """
        for replica in self._replicas:
            replica.readers[self] = None
        try:
            positions = [await self._start(replica) for replica in self._replicas]
            yield []
            while positions := [position for position in positions if not position.done]:
                if self._error is not None:
                    raise self._error
                self._wake.clear()
                idle = True
                for position in positions:
                    # Positions that have reached their stop offset were removed above.
                    end_offset = self._reader.end_offset(position.replica, self._isolation)
                    if position.next_offset >= end_offset:
                        continue
                    if not self._reader.prepare(position.replica, position.next_offset):
                        continue
                    idle = False
                    decoded = await self._read(position)
                    position.next_offset = decoded.next_offset
                    if decoded.stopped:
                        position.stop_offset = decoded.next_offset
                    if decoded.records:
                        yield decoded.records
                    if decoded.gap is not None and self._request.report_gaps:
                        yield decoded.gap
                if idle:
                    await self._wake.wait()
        finally:
            for replica in self._replicas:
                replica.readers.pop(self, None)

    async def _start(self, replica: Replica) -> _SubscribedPartition:
        reader = self._reader
        isolation = self._isolation
        request = self._request
        end_offset = reader.latest_offset(replica, isolation)
        if request.HasField("last_epoch"):
            _check_history(replica, request.start.offset, request.last_epoch)
        start: int | None = end_offset
        if request.HasField("start"):
            start, _ = await resolve(reader, replica, isolation, request.start, end_offset)
        position = _SubscribedPartition(replica, end_offset if start is None else start)
        if request.HasField("stop"):
            stop = request.stop
            if stop.WhichOneof("kind") == "offset":
                position.stop_offset = stop.offset
            else:
                found, _ = await resolve(reader, replica, isolation, stop, end_offset)
                if found is not None:
                    position.stop_offset = found
                else:  # No record has reached that timestamp yet.
                    position.stop_timestamp_ms = stop.timestamp_ms
        return position

    async def _read(self, position: _SubscribedPartition) -> Decoded:
        replica = position.replica
        offset = position.next_offset
        number = replica.state.number
        window = Window(number, offset, position.stop_offset, position.stop_timestamp_ms)
        job = partial(self._read_and_decode, replica, window)
        try:
            size, decoded = await self._reader.read_on_pool(
                replica, offset, job, _SIZE_OF_READ, position.check
            )
        except ValueError as error:
            raise ServiceError(Reason.LOG_DAMAGED, f"partition {number}: {error}") from None
        replica.counters.bytes_out += size
        replica.counters.records_out += len(decoded.records)
        return decoded

    def _read_and_decode(self, replica: Replica, window: Window) -> tuple[int, Decoded]:
        """Return the size of the batches that were read, and their records. Runs on the pool."""
        bytes_max = self._config.subscribe_message_bytes
        run = self._reader.read(
            replica,
            self._isolation,
            window.start_offset,
            bytes_max,
            window.stop_offset,
            verified=True,
        )
        log_append_time = has_append_time(run, replica.settings)
        decoded = decode_run(run.data, window, text=self._text, log_append_time=log_append_time)
        return run.stored_bytes or len(run.data), decoded


def _check_history(replica: Replica, offset: int, last_epoch: int) -> None:
    """Raise ServiceError if the client's last record is not in this log."""
    if last_epoch > replica.state.leader_epoch:
        # A deposed leader that is not yet aware of it must not report a truncation.
        raise ServiceError(
            Reason.NOT_LEADER, f"leader epoch {last_epoch} is newer than this broker's"
        )
    check_position(replica, pb.FetchPosition(offset=offset, last_epoch=last_epoch))
