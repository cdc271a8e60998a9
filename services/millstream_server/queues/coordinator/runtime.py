"""Runs one shard of queues, and stores its changes in as few writes as possible."""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from millstream_metadata.image import SHARE_GROUPS_TOPIC, Image, ShardLease
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.shards.config import ShardEvents, ShardKind
from millstream_server.coordinator.shards.log_interfaces import ShardLog
from millstream_server.coordinator.shards.runtime import ShardPhase, ShardRuntime
from millstream_server.coordinator.shards.state_machine import Moment, ShardResult
from millstream_server.queues.coordinator.context import QueueContext
from millstream_server.queues.coordinator.dispatcher import Dispatcher
from millstream_server.queues.coordinator.logs import QueueLogs
from millstream_server.queues.state.group import ShareGroup
from millstream_server.queues.state.records import QUEUE_CODEC, QueueRecord
from millstream_server.queues.state.shard import QueueShard

QUEUES = ShardKind(
    topic=SHARE_GROUPS_TOPIC,
    leases=lambda image: image.queue_shards,
    codec=QUEUE_CODEC,
    events=ShardEvents(
        loaded="queues loaded",
        handed_over="queues unloaded",
        unavailable="queues unavailable, loading them again",
        failed="serving queues failed, loading them again",
        replay_retried="loading queues was interrupted, retrying",
        write_retried="partition of __share_group_state not reachable, retrying",
        stopped_early="stopping before all changes of queues were stored",
    ),
)
# Further changes accumulate, and then share one write.
_WRITES_IN_FLIGHT_MAX = 2
# Writes that make no progress for this long are stalled, and not merely slow.
_STALL_MS = 3_000


class QueueRuntime(ShardRuntime[QueueShard]):
    """A shard of queues. A request calls ``begin``, changes the state, and awaits ``stored`` before
    it responds, with no other suspension in between."""

    def __init__(
        self,
        lease: ShardLease,
        node_id: int,
        log: ShardLog,
        logs: QueueLogs,
        image: Callable[[], Image],
        register: Callable[[], None],
        **options: Any,
    ) -> None:
        """``register`` is that of ``QueueContext``, and ``options`` are those of
        ``ShardRuntime``."""
        super().__init__(QUEUES, lease, node_id, log, **options)
        self._context = QueueContext(
            logs, self._clock, image, self.stored, self._soon, self._start, register
        )
        self._dispatchers: dict[str, Dispatcher] = {}
        self._background: set[asyncio.Task[None]] = set()
        # The callers of ``stored`` whose changes have not been passed to the log yet.
        self._unwritten: list[asyncio.Future[None]] = []
        self._writes_in_flight = 0
        self._write_planned = False
        # When the last write completed, or when one began while none was in flight.
        self._progress_ms = 0

    def begin(self) -> Moment:
        """Return the time of a request. Raises ServiceError unless the shard is being served."""
        self._check_serving(essential=False)
        now = self._now()
        self.core.note_request(now.monotonic_ms)
        self._arm()
        return now

    def groups(self) -> dict[str, ShareGroup]:
        """Return the groups for a description, which does not wake an idle shard. Raises
        ServiceError unless the shard is being served."""
        self._check_serving(essential=True)
        return self.core.groups

    def dispatcher(self, group: ShareGroup) -> Dispatcher:
        """Return the dispatcher of a group."""
        if group.group_id not in self._dispatchers:
            self._dispatchers[group.group_id] = Dispatcher(group, self._context, self._plan_write)
        return self._dispatchers[group.group_id]

    def delete(self, group: ShareGroup) -> None:
        """Delete a group that has no members."""
        self.dispatcher(group).close(ServiceError(Reason.UNKNOWN_GROUP, "the queue was deleted"))
        del self._dispatchers[group.group_id]
        self.core.delete_group(group.group_id)
        self._plan_write()

    def follow(self, image: Image, previous: Image) -> None:
        """Forget deleted topics, and drop the records in memory whenever an erasure progresses."""
        if self.is_draining:
            return
        is_erasing = image.backups.erasures != previous.backups.erasures
        deleted = previous.topics.keys() - image.topics.keys()
        for group in self.core.groups.values():
            if is_erasing or not deleted.isdisjoint(group.topics):
                self.dispatcher(group).restart_feeds()

    # Writing

    async def stored(self) -> None:
        """Return when all changes so far are stored. Raises ServiceError."""
        self._check_serving(essential=True)
        future: asyncio.Future[None] = self._loop.create_future()
        self._unwritten.append(future)
        self._plan_write()
        await future

    def _plan_write(self) -> None:
        if not self._write_planned and (self._unwritten or self.core.has_changes):
            self._write_planned = True
            self._soon(self._write)

    def _write(self) -> None:
        self._write_planned = False
        if self.phase is not ShardPhase.SERVING or self.is_draining:
            self._fail_unwritten()
        elif self._writes_in_flight < _WRITES_IN_FLIGHT_MAX:
            for records in self.core.take_changes():
                self.change(partial(_result_with, records))
            waiting, self._unwritten = self._unwritten, []
            if not self._writes_in_flight:
                self._progress_ms = self._clock.monotonic_ms()
            self._writes_in_flight += 1
            self._handle(partial(_result_with, []), partial(self._written, waiting))

    def _written(
        self, waiting: list[asyncio.Future[None]], _reply: None, error: ServiceError | None
    ) -> None:
        self._writes_in_flight -= 1
        self._progress_ms = self._clock.monotonic_ms()
        _settle(waiting, error)
        self._plan_write()

    def _fail_unwritten(self) -> None:
        waiting, self._unwritten = self._unwritten, []
        _settle(waiting, _released())

    # Background work

    def _soon(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except Exception as bug:  # noqa: BLE001 - the state cannot be trusted any more
                self._fail(bug)

        self._loop.call_soon(run)

    def _start(self, work: Coroutine[Any, Any, None]) -> Callable[[], object]:
        task = self._loop.create_task(work)
        self._background.add(task)
        task.add_done_callback(self._background_ended)
        return task.cancel

    def _background_ended(self, task: asyncio.Task[None]) -> None:
        self._background.discard(task)
        if not task.cancelled() and isinstance(bug := task.exception(), Exception):
            self._fail(bug)

    def _cannot_store(self, now_ms: int) -> bool:
        """Return True during an outage of the shard's partition, in which no renewal succeeds."""
        if self._writes_in_flight and now_ms - self._progress_ms >= _STALL_MS:
            return True
        # If all brokers are down, no request arrives, and so no write is in flight.
        topic = self._context.image().topic(SHARE_GROUPS_TOPIC)
        return topic is not None and topic.partitions[self.lease.shard].leader_id is None

    def _on_timers_fired(self) -> None:
        now_ms = self._clock.monotonic_ms()
        cannot_store = self._cannot_store(now_ms)
        for group in self.core.groups.values():
            if cannot_store:
                group.restart_timers(now_ms)
            self.dispatcher(group).tick()
        self._plan_write()

    def _on_stopped_serving(self) -> None:
        dispatchers, self._dispatchers = self._dispatchers, {}
        for dispatcher in dispatchers.values():
            dispatcher.close(_released())
        self._fail_unwritten()


def _result_with(
    records: list[QueueRecord], _core: QueueShard, _now: Moment
) -> ShardResult[None, QueueRecord]:
    return ShardResult(None, records)


def _released() -> ServiceError:
    return ServiceError(Reason.NOT_COORDINATOR, "the coordinator released the shard")


def _settle(waiting: list[asyncio.Future[None]], error: ServiceError | None) -> None:
    for future in waiting:
        if future.done():
            continue
        if error is None:
            future.set_result(None)
        else:
            future.set_exception(error)
