"""One `Fetch` stream. The client sends positions and credit, and receives framed batches.

One task reads the client's requests, and the call's own task writes the responses. At most one
write to gRPC is in progress at a time.
"""

import asyncio
import contextlib

import grpc

from millstream.transport.client_tasks import start_subtask
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.fetch.cursor import Cursor
from millstream_server.broker.fetch.fetch_wire import encode_entry, error_header, join_entries
from millstream_server.broker.fetch.nearest import nearest_replica
from millstream_server.broker.fetch.position import TruncatedLog, check_position
from millstream_server.broker.replicas.pending_progress import PendingProgress
from millstream_server.broker.replicas.push_queue import PushQueue
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.runtime.rpc.rows import Stream


class FetchStream:
    """The state of one stream. Everything runs on the event loop."""

    def __init__(self, replicas: Replicas, peer: str) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._config = replicas.context.config
        self.peer = peer
        # Cold reads are throttled, so that they do not delay the delivery of new records.
        self._pushes: PushQueue[Cursor] = PushQueue(
            self._context, replicas.reader, self._config.fetch_message_bytes, throttled=True
        )
        self._wake = self._pushes.wake
        self._cursors: dict[tuple[bytes, int], Cursor] = {}
        # Error entries, which need no credit.
        self._notices: list[tuple[bytes, ...]] = []
        self._taken = asyncio.Event()
        self._settings: pb.FetchSettings | None = None
        self._held_since_ms: int | None = None
        self._half_closed = False
        self._progress: PendingProgress[Cursor] = PendingProgress(
            self._context.call_later, self._wake.set
        )

    # The client's side

    async def run(self, stream: Stream) -> None:
        """Serve the stream until the client closes it. Raises ServiceError."""
        reading = start_subtask(self._read_requests(stream))
        reading.add_done_callback(lambda _: self._wake.set())
        try:
            while True:
                if reading.done() and not self._half_closed:
                    reading.result()  # Raise the error that stopped the reading task.
                message = self._next_message()
                if message is not None:
                    await stream.write(message)
                    self._taken.set()
                    continue
                if self._half_closed and self._finished():
                    return
                await self._sleep()
        finally:
            reading.cancel()
            self._close()
            with contextlib.suppress(BaseException):
                await reading

    async def _read_requests(self, stream: Stream) -> None:
        while True:
            request = await stream.read()
            if request is grpc.aio.EOF:
                self._half_closed = True
                return
            self.handle(request)
            while len(self._notices) >= self._config.fetch_positions_max:
                self._taken.clear()
                await self._taken.wait()

    def _finished(self) -> bool:
        """Return True if nothing more can be pushed, given that no more requests will arrive."""
        waiting = [cursor for cursor in self._cursors.values() if not cursor.at_stop]
        return not waiting or self._pushes.credit.bytes_left <= 0

    async def _sleep(self) -> None:
        if self._held_since_ms is None:
            await self._wake.wait()
        else:
            left_ms = self._held_until_ms() - self._context.clock.monotonic_ms()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(0.001, left_ms / 1000)):
                    await self._wake.wait()
        self._wake.clear()

    def handle(self, request: pb.FetchRequest) -> None:
        """Apply a request of the client. Raises ServiceError INVALID_REQUEST."""
        if self._settings is None:
            self._take_settings(request.settings)
        for removal in request.removals:
            self._remove((removal.topic_id, removal.partition))
        for position in request.positions:
            self._place(position)
        if request.credit_bytes:
            self._pushes.grant(request.credit_bytes)

    def _take_settings(self, settings: pb.FetchSettings) -> None:
        self._settings = settings
        if settings.max_partition_bytes:
            self._pushes.turn_bytes_max = settings.max_partition_bytes

    def _place(self, position: pb.FetchPosition) -> None:
        key = (position.topic_id, position.partition)
        self._remove(key)
        if len(self._cursors) >= self._config.fetch_positions_max:
            self._send_error(
                key, position.token, ServiceError(Reason.THROTTLED, "too many positions")
            )
            return
        try:
            replica = self._replicas.find_any(*key)
            check_position(replica, position)
            cursor = Cursor(replica, position, self, self._replicas.reader, self._nearest(replica))
        except ServiceError as error:
            self._send_error(key, position.token, error)
            return
        self._cursors[key] = cursor
        replica.readers[cursor] = None
        self.notify(cursor)

    def _nearest(self, replica: Replica) -> int | None:
        rack = self._settings.rack if self._settings is not None else ""
        if not rack or not replica.state.leading:
            return None
        image = self._context.cluster.image
        partition = image.partition(replica.state.topic_id, replica.state.number)
        return nearest_replica(image, partition, self._context.node_id, rack)

    def _remove(self, key: tuple[bytes, int]) -> None:
        cursor = self._cursors.pop(key, None)
        if cursor is not None:
            cursor.replica.readers.pop(cursor, None)
            self._pushes.remove(cursor)
            self._progress.sent(cursor)

    def _send_error(self, key: tuple[bytes, int], token: int, error: ServiceError) -> None:
        self._context.counters.errors["fetch", error.reason] += 1
        replica = self._replicas.by_key.get(key)
        header = error_header(
            *key,
            token,
            error=error.reason.number,
            retry=error.reason.retry,
            message=error.message,
            high_watermark=replica.state.high_watermark if replica is not None else 0,
            log_start_offset=replica.start_offset if replica is not None else 0,
            leader_epoch=self._replicas.newest_epoch(*key),
            truncated_offset=error.offset if isinstance(error, TruncatedLog) else None,
        )
        self._notices.append(encode_entry(header))
        self._wake.set()

    # The partitions' side

    def notify(self, cursor: Cursor) -> None:
        """The partition's high watermark or log start moved."""
        if cursor.closed:
            return
        self._pushes.offer(cursor)
        if cursor.progress_unknown:
            # Send the first update at once. It confirms to the client that the position is served.
            delay_s = self._config.watermark_push_ms / 1000 if cursor.pushed else 0.0
            self._progress.note(cursor, delay_s)

    def fail(self, cursor: Cursor, error: ServiceError) -> None:
        """Remove a cursor whose partition can no longer be read, and send the error."""
        if not cursor.closed:
            self._remove(cursor.key)
            self._send_error(cursor.key, cursor.token, error)

    # Writing

    def _next_message(self) -> bytes | None:
        entries, self._notices = self._notices, []
        if not self._hold_back():
            for cursor, run in self._pushes.take():
                entries.append(cursor.advance(run))
                self._progress.sent(cursor)
        if self._progress.due:
            entries += [cursor.progress() for cursor in self._progress.take()]
        return join_entries(entries) if entries else None

    def _hold_back(self) -> bool:
        """Return True while `min_bytes` is not reached and `max_wait_ms` has not passed."""
        settings = self._settings
        if settings is None or settings.min_bytes <= 1 or not self._pushes.ready:
            self._held_since_ms = None
            return False
        wanted = min(settings.min_bytes, max(self._pushes.credit.bytes_left, 1))
        readable = 0
        for cursor in self._pushes.ready:
            readable += cursor.readable_bytes()
            if readable >= wanted:
                break
        now_ms = self._context.clock.monotonic_ms()
        if self._held_since_ms is None:
            self._held_since_ms = now_ms
        if readable < wanted and now_ms < self._held_until_ms():
            return True
        self._held_since_ms = None
        return False

    def _held_until_ms(self) -> int:
        assert self._settings is not None
        assert self._held_since_ms is not None
        return self._held_since_ms + min(self._settings.max_wait_ms, self._config.fetch_wait_ms_max)

    def _close(self) -> None:
        for key in list(self._cursors):
            self._remove(key)
        self._progress.close()
        self._pushes.close()
