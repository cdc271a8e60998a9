"""Follows the feeds that some member prefers to others, as ``state.priorities`` decides."""

from collections.abc import Callable, Iterable
from contextlib import suppress

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as pb
from millstream_server.queues.coordinator.context import QueueContext
from millstream_server.queues.coordinator.feed import PartitionFeed
from millstream_server.queues.state.group import ShareGroup
from millstream_server.queues.state.priorities import UrgentRead


class UrgentFeeds:
    """Tells a dispatcher whether more urgent records are about to arrive."""

    def __init__(self, group: ShareGroup, context: QueueContext) -> None:
        self._group = group
        self._context = context
        self._reads: dict[PartitionFeed, UrgentRead] = {}
        # Cancels the last look-up of each feed's end offset.
        self._cancels: dict[PartitionFeed, Callable[[], object]] = {}

    def note_request(self, feeds: Iterable[PartitionFeed], wait_ms: int) -> None:
        """Note that a member begins to wait, and prefers these feeds to others."""
        now_ms = self._context.clock.monotonic_ms()
        for feed in feeds:
            self._reads.setdefault(feed, UrgentRead(now_ms)).note_request(wait_ms, now_ms)

    def note_stock(self, feed: PartitionFeed) -> None:
        """Note that the stock of any feed may have changed."""
        if (read := self._reads.get(feed)) is None:
            return
        read.note_stock(feed.stock, self._context.clock.monotonic_ms())
        if read.begin_locating():
            if feed in self._cancels:
                self._cancels[feed]()
            self._cancels[feed] = self._context.start(self._locate_end(feed, read))

    def awaits_any(self, feeds: Iterable[PartitionFeed]) -> bool:
        """Return True if less urgent records must wait for one of these feeds."""
        now_ms = self._context.clock.monotonic_ms()
        return any(self._reads[feed].is_awaited(now_ms) for feed in feeds)

    def clear(self) -> None:
        """Forget all feeds, and cancel their look-ups."""
        for cancel in self._cancels.values():
            cancel()
        self._cancels.clear()
        self._reads.clear()

    async def _locate_end(self, feed: PartitionFeed, read: UrgentRead) -> None:
        request = pb.LocatePositionRequest(
            topic_id=feed.key[0],
            partition=feed.key[1],
            position=broker_pb.Position(latest=True),
            isolation_level=self._group.settings.isolation_level,
        )
        with suppress(ServiceError):  # The feed reports a leader that is unavailable.
            located = await self._context.logs.locate(request)
            if feed.stock is not None:
                feed.stock.end_offset = max(feed.stock.end_offset, located.end_offset)
        read.note_located()
        feed.on_change()
