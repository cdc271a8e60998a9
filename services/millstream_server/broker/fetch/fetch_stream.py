"""One `Fetch` stream. The client sends positions and credit, and receives framed batches."""

import asyncio

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.fetch.cursor import Cursor
from millstream_server.broker.fetch.fetch_wire import encode_entry, error_header
from millstream_server.broker.fetch.nearest import nearest_replica
from millstream_server.broker.fetch.position import TruncatedLog, check_position
from millstream_server.broker.pushing.pending_progress import PendingProgress
from millstream_server.broker.pushing.push_queue import PushQueue, join_entries
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.isolation import READ_COMMITTED, grpc_isolation
from millstream_server.runtime.rpc.access import TOPIC, UNRESTRICTED, Access
from millstream_server.runtime.rpc.account import UNLIMITED, Account
from millstream_server.runtime.rpc.outlet import Outlet
from millstream_server.runtime.rpc.rows import RequestStream
from millstream_server.runtime.transport.client_tasks import current_share


class FetchStream:
    """The state of one stream. Everything runs on the event loop."""

    def __init__(
        self,
        replicas: Replicas,
        stream: RequestStream,
        access: Access = UNRESTRICTED,
        account: Account = UNLIMITED,
        listener: str = "",
    ) -> None:
        self._listener = listener
        self._access = access
        self._replicas = replicas
        self._context = replicas.context
        self._config = replicas.context.config
        self._stream = stream
        self._outlet = Outlet(
            stream, self._context.soon, self._next_message, current_share(), account
        )
        # Cold reads are throttled, so that they do not delay the delivery of new records.
        self._pushes: PushQueue[Cursor] = PushQueue(
            self._context, replicas.reader, self._config.fetch_message_bytes, throttled=True
        )
        self._pushes.wake = self._outlet.wake
        self._cursors: dict[tuple[bytes, int], Cursor] = {}
        # Error entries, which need no credit.
        self._notices: list[tuple[bytes, ...]] = []
        # The cursors whose partitions have changed since the last message.
        self._moved: dict[Cursor, None] = {}
        self._settings: pb.FetchSettings | None = None
        self._isolation = READ_COMMITTED
        self._held_since_ms: int | None = None
        self._hold_timer: asyncio.TimerHandle | None = None
        self._progress: PendingProgress[Cursor] = PendingProgress(
            self._context.call_later, self._config.watermark_push_ms, self._outlet.wake
        )

    # The client's side

    async def run(self) -> None:
        """Serve the stream until the client closes it. Raises ServiceError."""
        outlet = self._outlet
        try:
            async with outlet.open():
                while await self._stream.read_each(self._handle):
                    await outlet.until(lambda: not self._notices)
                await outlet.until(self._finished)
        finally:
            self._close()

    def _finished(self) -> bool:
        """Return True if nothing more can be pushed, given that no more requests will arrive."""
        if self._notices or self._moved:
            return False
        waiting = any(not cursor.at_stop for cursor in self._cursors.values())
        return not waiting or self._pushes.credit.bytes_left <= 0

    def _handle(self, request: pb.FetchRequest) -> bool:
        """Apply a request of the client. Returns True if the next one must wait, because too many
        errors have not been sent yet."""
        if self._settings is None:
            self._take_settings(request.settings)
        self._pushes.message_bytes = self._message_bytes()
        for removal in request.removals:
            self._remove((removal.topic_id, removal.partition))
        for position in request.positions:
            self._place(position)
        if request.credit_bytes:
            self._pushes.grant(request.credit_bytes)
        return len(self._notices) >= self._config.fetch_positions_max

    def _take_settings(self, settings: pb.FetchSettings) -> None:
        self._isolation = grpc_isolation(settings.isolation_level)
        self._settings = settings
        if settings.max_partition_bytes:
            self._pushes.turn_bytes_max = settings.max_partition_bytes

    def _message_bytes(self) -> int:
        """Return the size of the next messages. A client's limit per partition shows that it
        accepts messages of that size."""
        config = self._config
        if self._context.counters.streams["fetch"] > config.large_fetch_streams_max:
            return config.fetch_message_bytes
        accepted_bytes = min(self._pushes.turn_bytes_max, config.large_fetch_message_bytes)
        return max(config.fetch_message_bytes, accepted_bytes)

    def _place(self, position: pb.FetchPosition) -> None:
        key = (position.topic_id, position.partition)
        self._remove(key)
        if denial := self._access.denial(TOPIC, position.topic_id):
            self._send_error(key, position.token, denial, with_offsets=False)
            return
        if len(self._cursors) >= self._config.fetch_positions_max:
            self._send_error(
                key, position.token, ServiceError(Reason.THROTTLED, "too many positions")
            )
            return
        try:
            replica = self._replicas.find_any(*key)
            check_position(replica, position)
            reader = self._replicas.reader
            nearest = self._nearest(replica)
            cursor = Cursor(replica, position, self, reader, self._isolation, nearest)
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
        node = image.node(nearest_replica(image, partition, self._context.node_id, rack))
        return node.node_id if node and node.listener(self._listener).host else None

    def _remove(self, key: tuple[bytes, int]) -> None:
        cursor = self._cursors.pop(key, None)
        if cursor is not None:
            cursor.replica.readers.pop(cursor, None)
            self._pushes.remove(cursor)
            self._moved.pop(cursor, None)

    def _send_error(
        self, key: tuple[bytes, int], token: int, error: ServiceError, *, with_offsets: bool = True
    ) -> None:
        self._context.counters.errors["fetch", error.reason] += 1
        replica = self._replicas.by_key.get(key) if with_offsets else None
        header = error_header(
            *key,
            token,
            error=error.reason.number,
            retry=error.reason.retry,
            message=error.message,
            high_watermark=replica.state.high_watermark if replica is not None else 0,
            log_start_offset=replica.log.start_offset if replica is not None else 0,
            leader_epoch=self._replicas.newest_epoch(*key) if with_offsets else 0,
            truncated_offset=error.offset if isinstance(error, TruncatedLog) else None,
        )
        self._notices.append(encode_entry(header))
        self._outlet.wake()

    # The partitions' side

    def notify(self, cursor: Cursor) -> None:
        """The partition's high watermark or log start moved."""
        self._moved[cursor] = None
        self._outlet.wake()

    def fail(self, cursor: Cursor, error: ServiceError) -> None:
        """Remove a cursor whose partition can no longer be read, and send the error."""
        if not cursor.closed:
            self._remove(cursor.key)
            self._send_error(cursor.key, cursor.token, error)

    # Writing

    def _next_message(self) -> bytes | None:
        entries = self._notices
        self._notices = []
        moved = self._moved
        self._moved = {}
        pushes = self._pushes
        settings = self._settings
        for cursor in moved:
            if not (cursor.queued or cursor.closed) and cursor.has_records:
                pushes.add(cursor)
        if settings is None or settings.min_bytes <= 1 or not self._hold_back(settings):
            for cursor, run in pushes.take():
                entries.append(cursor.advance(run))
            if pushes.ready:
                pushes.wake()
        for cursor in moved:
            if cursor.progress_unknown and not cursor.closed:
                if cursor.pushed:
                    self._progress.note(cursor)
                else:  # The first update confirms to the client that the position is served.
                    entries.append(cursor.progress())
        if self._progress.due:
            entries += [cursor.progress() for cursor in self._progress.take()]
        return join_entries(entries) if entries else None

    def _hold_back(self, settings: pb.FetchSettings) -> bool:
        """Return True while `min_bytes` is not reached and `max_wait_ms` has not passed."""
        if not self._pushes.ready:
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
        wait_ms = min(settings.max_wait_ms, self._config.fetch_wait_ms_max)
        left_ms = self._held_since_ms + wait_ms - now_ms
        if readable >= wanted or left_ms <= 0:
            self._held_since_ms = None
            return False
        if self._hold_timer is None:
            self._hold_timer = self._context.call_later(left_ms / 1000, self._hold_elapsed)
        return True

    def _hold_elapsed(self) -> None:
        self._hold_timer = None
        self._outlet.wake()

    def _close(self) -> None:
        for key in list(self._cursors):
            self._remove(key)
        self._progress.close()
        self._pushes.close()
        if self._hold_timer is not None:
            self._hold_timer.cancel()
