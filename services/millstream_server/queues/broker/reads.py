"""Serves the scans and look-ups of queues, for the partitions that this broker leads.

A coordinator forgets the records that a response declares truncated or missing. Only a leader that
is certain may therefore say so: it has a session with the controller, and its high watermark is
current. ``Reader.latest_offset`` raises a retriable error otherwise.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Callable
from functools import partial

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as pb
from millstream_server.broker.admin.offsets import resolve
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.isolation import READ_UNCOMMITTED, Isolation, grpc_isolation
from millstream_server.queues.broker.batch_cache import BatchCache
from millstream_server.queues.broker.batch_source import QUICK_BYTES, BatchSource
from millstream_server.queues.broker.selection import Scan, look_up
from millstream_server.storage.model.erased_offsets import ErasedOffsets

_WAIT_MS_MAX = 30_000
_SCAN_RUN_BYTES = 256 * 1024
# The offsets of a look-up may be far apart, so it reads little more than the batch of each one.
_LOOK_UP_RUN_BYTES = 4 * 1024


class _Waiter:
    """A scan that waits for new records. Implements ``ClientListener``."""

    def __init__(self) -> None:
        self.woken: asyncio.Future[ServiceError | None] = asyncio.get_running_loop().create_future()

    def moved(self) -> None:
        if not self.woken.done():
            self.woken.set_result(None)

    def lost(self, error: ServiceError) -> None:
        if not self.woken.done():
            self.woken.set_result(error)


class QueueReads:
    """All methods raise ServiceError."""

    def __init__(self, replicas: Replicas, cache: BatchCache) -> None:
        self._replicas = replicas
        self._reader = replicas.reader
        self._context = replicas.context
        self._cache = cache
        # The image's erasures, and the numbers of the pending ones by topic id.
        self._known_erasures: object = None
        self._pending_erasures: dict[bytes, list[int]] = {}

    # Scans

    async def scan(self, request: pb.ScanQueueRequest) -> pb.ScanQueueResponse:
        """Examine the offsets from the requested one on, or wait until there are some."""
        isolation = grpc_isolation(request.isolation_level)
        deadline_s = self._context.loop_time() + min(request.wait_ms, _WAIT_MS_MAX) / 1000
        offset = request.offset
        while True:
            replica = self._replicas.find(request.topic_id, request.partition)
            response = pb.ScanQueueResponse(next_offset=offset)
            if offset < replica.log.start_offset:
                break
            if (truncated_offset := self._truncated_offset(replica, request)) is not None:
                response.truncated_offset = truncated_offset
                break
            if offset < self._reader.end_offset(replica, isolation):
                response = await self._examine(replica, isolation, request)
                break
            if not await self._wait(replica, deadline_s):
                break
        response.start_offset = replica.log.start_offset
        response.end_offset = self._reader.end_offset(replica, isolation)
        return response

    def note_finished(self, request: pb.ReportFinishedRequest) -> pb.ReportFinishedResponse:
        """Let retention delete the finished records, but none that has replaced a truncated one."""
        replica = self._replicas.find(request.topic_id, request.partition)
        offset = request.finished_offset
        if (truncated_offset := self._truncated_offset(replica, request)) is not None:
            offset = min(offset, truncated_offset)
        replica.finished.note(replica.state.leader_epoch, request.group_id, offset)
        return pb.ReportFinishedResponse()

    def _truncated_offset(
        self, replica: Replica, request: pb.ScanQueueRequest | pb.ReportFinishedRequest
    ) -> int | None:
        """Return the offset from which the log differs from the one that the queue has read."""
        state = replica.state
        truncated = None
        if request.HasField("last_epoch"):
            if request.last_epoch > state.leader_epoch:
                raise ServiceError(
                    Reason.NOT_LEADER,
                    f"leader epoch {request.last_epoch} is newer than this broker's",
                )
            truncated = replica.truncated_offset(request.last_epoch, request.offset)
        elif request.offset > state.end_offset:
            # The records of this leader epoch were appended after the truncation, so they are new.
            truncated = max(state.epoch_start_offset, replica.log.start_offset)
        if truncated is None:
            return None
        self._reader.latest_offset(replica, READ_UNCOMMITTED)
        return min(truncated, request.offset)

    async def _wait(self, replica: Replica, deadline_s: float) -> bool:
        """Wait until the offsets of a partition change. Return False if the deadline has passed."""
        wait_s = deadline_s - self._context.loop_time()
        if wait_s <= 0:
            return False
        waiter = _Waiter()
        replica.readers[waiter] = None
        try:
            async with asyncio.timeout(wait_s):
                error = await waiter.woken
        except TimeoutError:
            return False
        finally:
            replica.readers.pop(waiter, None)
        if error is not None:
            raise ServiceError(error.reason, error.message)  # All readers share the original.
        return True

    async def _examine(
        self, replica: Replica, isolation: Isolation, request: pb.ScanQueueRequest
    ) -> pb.ScanQueueResponse:
        reader = self._reader
        offset = request.offset
        end_offset = reader.end_offset(replica, isolation)
        erased = await self.erased(request.topic_id, request.partition)
        now = self._context.clock.timeline()

        def examine(source: BatchSource) -> pb.ScanQueueResponse:
            return Scan(request, erased, now).run(source, end_offset)

        response = None
        if reader.readable_bytes(replica, isolation, offset) <= QUICK_BYTES:
            cache = self._cache.content()
            source = BatchSource(
                reader, replica, isolation, cache, run_bytes=QUICK_BYTES, is_quick=True
            )
            response = reader.read_now(replica, offset, examine, source)
        if response is None or response.next_offset == offset:
            run_bytes = min(request.max_bytes, _SCAN_RUN_BYTES)
            response = await self._read_on_pool(replica, isolation, offset, run_bytes, examine)
        if response.next_offset == offset:
            raise _not_readable(offset)
        replica.counters.records_out += len(response.offsets)
        replica.counters.bytes_out += sum(response.sizes)
        return response

    # Look-ups

    async def look_up(self, request: pb.LookUpRecordsRequest) -> pb.LookUpRecordsResponse:
        """Read the records at some offsets, or report that there are none."""
        offsets = sorted(set(request.offsets))
        if not offsets:
            raise ServiceError(Reason.INVALID_REQUEST, "offsets: at least one is required")
        erased = await self.erased(request.topic_id, request.partition)
        replica = self._replicas.find(request.topic_id, request.partition)
        first = bisect_left(offsets, replica.log.start_offset)
        end = bisect_left(offsets, self._reader.end_offset(replica, READ_UNCOMMITTED), first)
        response = pb.LookUpRecordsResponse()
        if readable := offsets[first:end]:
            read = partial(
                look_up, request, readable, erased=erased, now=self._context.clock.timeline()
            )
            response = await self._read_on_pool(
                replica, READ_UNCOMMITTED, readable[0], _LOOK_UP_RUN_BYTES, read
            )
        response.missing_offsets.extend(offsets[:first])
        if not (response.records or response.missing_offsets):
            self._reader.latest_offset(replica, READ_UNCOMMITTED)
            truncated = offsets[bisect_left(offsets, replica.state.end_offset) :]
            if not truncated:
                raise _not_readable(offsets[0])
            response.missing_offsets.extend(truncated)
        response.start_offset = replica.log.start_offset
        replica.counters.records_out += len(response.records)
        replica.counters.bytes_out += response.ByteSize()
        return response

    async def locate(self, request: pb.LocatePositionRequest) -> pb.LocatePositionResponse:
        """Find the offset of a position. A position outside of the log becomes its nearest end."""
        reader = self._reader
        isolation = grpc_isolation(request.isolation_level)
        replica = self._replicas.find(request.topic_id, request.partition)
        end_offset = reader.latest_offset(replica, isolation)
        found: int | None = request.position.offset
        if request.position.WhichOneof("kind") != "offset":
            found, _ = await resolve(reader, replica, isolation, request.position, end_offset)
        start_offset = replica.log.start_offset
        end_offset = max(start_offset, end_offset)
        offset = end_offset if found is None else max(start_offset, min(found, end_offset))
        response = pb.LocatePositionResponse(
            offset=offset, start_offset=start_offset, end_offset=end_offset
        )
        if request.with_append_time and offset < end_offset:
            appended_ms = await reader.find_append_time(replica, offset)
            if appended_ms is not None:
                response.append_timestamp_ms = appended_ms
        return response

    # Reading

    async def _read_on_pool[Response](
        self,
        replica: Replica,
        isolation: Isolation,
        offset: int,
        run_bytes: int,
        read: Callable[[BatchSource], Response],
    ) -> Response:
        cache = self._cache.content()
        source = BatchSource(self._reader, replica, isolation, cache, run_bytes=max(1, run_bytes))
        leader_epoch = replica.state.leader_epoch
        check = partial(replica.state.check_epoch, leader_epoch)
        response = await self._reader.read_on_pool(
            replica, offset, partial(read, source), lambda _: source.read_bytes, check
        )
        check()  # A follower may have truncated its log during the read.
        return response

    async def erased(self, topic_id: bytes, partition: int) -> list[ErasedOffsets]:
        """Return the records of a partition that are erased, but may still be in its log. The
        result agrees with the image at the time of the return."""
        while numbers := self._pending(topic_id):
            erasures = await self._context.erasures.read(after=min(numbers) - 1)
            if numbers == self._pending(topic_id):
                named = (erasure.partitions.get((topic_id, partition)) for erasure in erasures)
                return [offsets for offsets in named if offsets]
        return []

    def _pending(self, topic_id: bytes) -> list[int]:
        backups = self._context.cluster.image.backups
        if backups.erasures is not self._known_erasures:
            self._known_erasures = backups.erasures
            self._pending_erasures = {}
            for erasure in backups.pending_erasures():
                for named_id in erasure.topic_ids:
                    self._pending_erasures.setdefault(named_id, []).append(erasure.number)
        return self._pending_erasures.get(topic_id, [])


def _not_readable(offset: int) -> ServiceError:
    return ServiceError(Reason.OFFSET_NOT_AVAILABLE, f"offset {offset} cannot be read yet")
