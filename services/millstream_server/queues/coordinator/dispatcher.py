"""Divides the records of one queue among the members that wait for them."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence

from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.image import TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.queues.coordinator.context import QueueContext
from millstream_server.queues.coordinator.feed import PartitionFeed
from millstream_server.queues.coordinator.urgent_feeds import UrgentFeeds
from millstream_server.queues.state.group import PartitionKey, ShareGroup
from millstream_server.queues.state.partition import Lock, SharePartition
from millstream_server.queues.state.stock import Order

_WAIT_MS_DEFAULT = 5_000
_WAIT_MS_MAX = 30_000
_BYTES_DEFAULT = 1024 * 1024
_BYTES_MAX = 8 * 1024 * 1024
# A larger batch is split even for ``completes_batch``, so that later members get a part of it.
_BATCH_EXTRA_MAX = 32
_WAITING_MAX = 10_000
_PROBLEMS_MAX = 5


def wait_ms_of(request: pb.ReceiveRequest) -> int:
    """Return how long a call waits for records."""
    return min(request.wait_ms or _WAIT_MS_DEFAULT, _WAIT_MS_MAX)


def bytes_max_of(request: pb.ReceiveRequest) -> int:
    """Return the size after which a call takes no further record."""
    return min(request.max_bytes or _BYTES_DEFAULT, _BYTES_MAX)


def _by_priority(
    request: pb.ReceiveRequest, feeds: Iterable[PartitionFeed]
) -> list[set[PartitionFeed]]:
    """Group feeds by the priorities of their topics, the most urgent first."""
    priorities = dict(request.topic_priorities)
    levels: dict[int, set[PartitionFeed]] = {}
    for feed in feeds:
        levels.setdefault(priorities.get(feed.topic, 0), set()).add(feed)
    return [levels[priority] for priority in sorted(levels)]


class _Receiver:
    """A call that waits for records."""

    def __init__(
        self, request: pb.ReceiveRequest, feeds: Iterable[PartitionFeed], now_ms: int
    ) -> None:
        self.request = request
        self.levels = _by_priority(request, feeds)
        self.arrived_ms = now_ms
        self.response = pb.ReceiveResponse()
        self.locks: list[tuple[SharePartition, Lock]] = []
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()


class Dispatcher:
    """Runs one queue. It serves the waiting members in the order of their arrival."""

    def __init__(
        self, group: ShareGroup, context: QueueContext, on_change: Callable[[], None]
    ) -> None:
        """``on_change`` is called when the state may have changed without a request."""
        self.group = group
        self._context = context
        self._on_change = on_change
        self._loop = asyncio.get_running_loop()
        # The feed that was used last is at the end, so that the partitions take turns.
        self.feeds: dict[PartitionKey, PartitionFeed] = {}
        self._urgent = UrgentFeeds(group, context)
        self._waiting: dict[_Receiver, None] = {}
        self._is_planned = False
        self._has_ticked = False
        self._is_closed = False
        self.restart_feeds()

    # Requests

    async def receive(
        self, request: pb.ReceiveRequest, partitions: Sequence[tuple[TopicState, int]]
    ) -> pb.ReceiveResponse:
        """Wait for records, and return them once their locks are stored. Raises ServiceError."""
        if len(self._waiting) >= _WAITING_MAX:
            raise ServiceError(Reason.THROTTLED, "too many calls are waiting for this queue")
        now_ms = self._context.clock.monotonic_ms()
        wait_ms = wait_ms_of(request)
        feeds = [self.feed(topic, number) for topic, number in partitions]
        for feed in feeds:
            feed.want(now_ms + wait_ms)
        receiver = _Receiver(request, feeds, now_ms)
        for level in receiver.levels[:-1]:
            self._urgent.note_request(level, wait_ms)
        self._waiting[receiver] = None
        timer = self._loop.call_later(wait_ms / 1000, self._finish, receiver)
        self.plan()
        try:
            await receiver.done
            if receiver.locks:
                await self._store_locks()
                self._hand_over(receiver)
        except BaseException:
            self._waiting.pop(receiver, None)
            self._give_back(receiver)
            raise
        finally:
            timer.cancel()
        problems = [f"{feed.topic}-{feed.key[1]}: {feed.problem}" for feed in feeds if feed.problem]
        receiver.response.problems.extend(problems[:_PROBLEMS_MAX])
        return receiver.response

    def dismiss(self, member_id: str, lock_ids: Iterable[int] | None = None) -> None:
        """Complete a member's waiting calls without records: those with these ids, or all."""
        chosen = None if lock_ids is None else set(lock_ids)
        for receiver in list(self._waiting):
            request = receiver.request
            if request.member_id == member_id and (chosen is None or request.lock_id in chosen):
                self._finish(receiver)

    def feed(self, topic: TopicState, number: int) -> PartitionFeed:
        """Return the feed of a partition, and subscribe to its topic if necessary."""
        key = topic.topic_id, number
        if key not in self.feeds:
            self.group.subscribe(topic.topic_id, len(topic.partitions))
            self._context.note_use(self.group.group_id, topic)
            self.feeds[key] = PartitionFeed(self.group, key, topic.name, self._context, self.plan)
        return self.feeds[key]

    def _finish(self, receiver: _Receiver) -> None:
        self._waiting.pop(receiver, None)
        if not receiver.done.done():
            response, settings = receiver.response, self.group.settings
            response.lock_duration_ms = settings.lock_duration_ms
            response.delivery_count_limit = settings.delivery_count_limit
            receiver.done.set_result(None)

    async def _store_locks(self) -> None:
        try:
            await self._context.stored()
        except ServiceError as error:
            # An earlier write may have stored the locks, so the member must abandon them. After
            # NOT_COORDINATOR, a forwarding node would instead repeat the call without telling it.
            raise ServiceError(Reason.UNAVAILABLE, error.message) from None

    def _hand_over(self, receiver: _Receiver) -> None:
        """Note that the member gets its records now. Raises ServiceError if that is too late."""
        now_ms = self._context.clock.monotonic_ms()
        if any(lock.deadline_ms <= now_ms or not lock.counts for _, lock in receiver.locks):
            raise ServiceError(Reason.TIMED_OUT, "the locks ended before they were stored")
        for _, lock in receiver.locks:
            lock.is_sent = True

    def _give_back(self, receiver: _Receiver) -> None:
        """Undo the locks of a call whose response is never sent."""
        if receiver.locks and not self._is_closed:
            for state, lock in receiver.locks:
                state.give_back(list(lock.counts))
            self.plan()

    # Changes

    def tick(self) -> None:
        """Notice expired locks and due records, and keep the waiting members in the group."""
        now_ms = self._context.clock.monotonic_ms()
        for receiver in self._waiting:
            self.group.note_request(receiver.request.member_id, now_ms)
        for feed in self.feeds.values():
            feed.drop_old_records()
        if self._waiting or any(state.dead_count for state in self.group.partitions.values()):
            self._has_ticked = True
            self.plan()

    def restart_feeds(self) -> None:
        """Forget deleted topics, and drop all records that were read and may be outdated."""
        self._stop_feeds()
        image = self._context.image()
        topics = image.topics
        if not image.backups.is_importing:
            for topic_id in sorted(self.group.topics.keys() - topics.keys()):
                self.group.forget_topic(topic_id)
        for topic_id, number in self.group.partitions:
            if topic_id in topics:
                self.feed(topics[topic_id], number)
        for receiver in list(self._waiting):
            self._finish(receiver)
        self.plan()

    def close(self, error: ServiceError) -> None:
        """Stop all work, and fail the waiting calls."""
        self._is_closed = True
        self._stop_feeds()
        waiting, self._waiting = self._waiting, {}
        for receiver in waiting:
            if not receiver.done.done():
                receiver.done.set_exception(error)

    def _stop_feeds(self) -> None:
        feeds, self.feeds = self.feeds, {}
        self._urgent.clear()
        for feed in feeds.values():
            feed.stop()

    # Dispatching

    def plan(self) -> None:
        """Dispatch in the next event loop iteration, so that simultaneous changes share it."""
        if not self._is_planned:
            self._is_planned = True
            self._context.soon(self._dispatch)

    def _dispatch(self) -> None:
        self._is_planned = False
        if self._is_closed:
            return
        has_ticked, self._has_ticked = self._has_ticked, False
        for feed in self.feeds.values():
            self._refill(feed)
        for receiver in list(self._waiting):
            stocked = [feed for feed in self.feeds.values() if self._can_deliver(feed)]
            if not stocked:
                break
            if not receiver.done.done():
                self._serve_most_urgent(receiver, stocked, has_ticked)
        if has_ticked:
            self._note_limits()
        self._on_change()

    def _note_limits(self) -> None:
        """Find the partitions whose records a limit keeps from a waiting member."""
        for feed in self.feeds.values():
            if (stock := feed.stock) is None or stock.is_empty:
                continue
            limits = (
                stock.limit_for(receiver.request.member_id, self.group.settings)
                for receiver in self._waiting
                if any(feed in level for level in receiver.levels)
            )
            if limit := next(filter(None, limits), ""):
                feed.limit.note_held_back(limit, self._context.clock.monotonic_ms())

    def _refill(self, feed: PartitionFeed) -> None:
        feed.refill()
        self._urgent.note_stock(feed)

    def _serve_most_urgent(
        self, receiver: _Receiver, stocked: Sequence[PartitionFeed], has_ticked: bool
    ) -> None:
        """Serve a member from the first of its priorities that has records for it."""
        for level in receiver.levels:
            if feeds := [feed for feed in stocked if feed in level]:
                share = self._share_of(level)
                if not has_ticked and self._has_few_locks(receiver, feeds, share):
                    return  # Small deliveries cause small acknowledgements, and so remain small.
                self._serve(receiver, feeds, share)
            if receiver.locks or level is receiver.levels[-1] or self._urgent.awaits_any(level):
                return

    def _can_deliver(self, feed: PartitionFeed) -> bool:
        stock = feed.stock
        return bool(
            stock and not stock.is_empty and stock.state.lock_usage().free(self.group.settings)
        )

    def _share_of(self, feeds: Collection[PartitionFeed]) -> int:
        """Return a member's share of the backlog and of the locks, so that neither a large batch
        nor a large request leaves the other members idle."""
        backlogs = [count for feed in feeds if feed.stock and (count := feed.stock.backlog)]
        available = min(sum(backlogs), len(backlogs) * self.group.settings.locks_capacity)
        return max(1, -(-available // max(1, len(self.group.members))))

    def _has_few_locks(
        self, receiver: _Receiver, feeds: Sequence[PartitionFeed], share: int
    ) -> bool:
        """Return True if a member should wait for more free locks, or for a tick."""
        request, settings = receiver.request, self.group.settings
        usages = (feed.stock.state.lock_usage(request.member_id) for feed in feeds if feed.stock)
        free = sum(usage.free(settings) for usage in usages)
        return 0 < free < min(request.max_records or 1, share, settings.locks_max // 2)

    def _serve(self, receiver: _Receiver, feeds: Sequence[PartitionFeed], share: int) -> None:
        """Lock up to ``share`` records for a member."""
        request, group = receiver.request, self.group
        now_ms = self._context.clock.monotonic_ms()
        records_left = min(request.max_records or 1, share)
        extra_max = min(_BATCH_EXTRA_MAX, share - records_left) if request.completes_batch else 0
        bytes_left = bytes_max_of(request)
        suspects = group.suspect_windows.quota(
            request.member_id, group.partitions.values(), group.settings.delivery_count_limit
        )
        for feed in feeds:
            if feed.stock is None or records_left <= 0 or bytes_left <= 0:
                break
            order = Order(
                request.member_id,
                request.lock_id,
                records_left,
                bytes_left,
                suspects,
                extra_max,
                is_first=not receiver.locks,
            )
            if (taken := feed.stock.take(order, group.settings, now_ms)) is None:
                continue
            for delivery_count, records in taken.runs:
                receiver.response.deliveries.add(
                    topic=feed.topic,
                    partition=feed.key[1],
                    delivery_count=delivery_count,
                    records=records,
                )
            taken.lock.is_sent = False
            receiver.locks.append((feed.stock.state, taken.lock))
            records_left -= len(taken.lock.counts)
            bytes_left -= taken.size
            self.feeds[feed.key] = self.feeds.pop(feed.key)
            self._refill(feed)
        if receiver.locks:
            receiver.response.waited_ms = now_ms - receiver.arrived_ms
            self._finish(receiver)
