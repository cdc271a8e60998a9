"""Keeps the stock of one partition filled, and writes its dead letters."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import islice

import structlog

from millstream.shared.backoff import Backoff
from millstream.v1 import broker_service_pb2 as broker_pb
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as pb
from millstream_server.cluster.dead_letter_topics import missing_dead_letter_topic
from millstream_server.queues.coordinator.context import QueueContext
from millstream_server.queues.state.group import PartitionKey, ShareGroup
from millstream_server.queues.state.lasting_limit import LastingLimit
from millstream_server.queues.state.look_ahead import LookAhead
from millstream_server.queues.state.stock import READ_AHEAD_MS, Stock

_log = structlog.get_logger()
_SCAN_WAIT_MS = 5_000
_READ_RECORDS_MAX = 2_000
_DEAD_LETTERS_MAX = 500
# One read is a partition's part of the group's limit, within the bounds for a partition.
_GROUP_READ_BYTES = 16 * 1024 * 1024
_READ_BYTES_MIN = 16 * 1024
_READ_BYTES_MAX = 1024 * 1024
_RETRY_MS = 20
_RETRY_MS_MAX = 1_000
# A shorter failure is usually an election, and is not reported.
_PROBLEM_MS = 10_000


def initial_position(group: ShareGroup, key: PartitionKey, now_ms: int) -> broker_pb.Position:
    """Return where a queue begins in a partition for which it has no state yet."""
    if group.was_added(key):
        return broker_pb.Position(earliest=True)
    return group.settings.start(now_ms)


class _Job:
    """Repeats a step in the background while it is needed, and retries it after a failure."""

    def __init__(
        self,
        name: str,
        feed: "PartitionFeed",
        is_needed: Callable[[], bool],
        step: Callable[[], Awaitable[None]],
    ) -> None:
        self._name = name
        self._feed = feed
        self._is_needed = is_needed
        self._step = step
        self._cancel: Callable[[], object] | None = None
        self._backoff = Backoff(_RETRY_MS, _RETRY_MS_MAX)
        self._failing_since_ms: int | None = None
        self.problem = ""

    @property
    def is_failing(self) -> bool:
        return self._failing_since_ms is not None

    def start_if_needed(self) -> None:
        if self._cancel is None and self._is_needed():
            self._cancel = self._feed.context.start(self._run())

    def stop(self) -> None:
        if self._cancel is not None:
            self._cancel()
            self._cancel = None

    async def _run(self) -> None:
        while self._is_needed():
            try:
                await self._step()
            except ServiceError as error:
                self._note_failure(error)
                self._feed.on_change()
                await asyncio.sleep(self._backoff.next_s())
            else:
                self._note_success()
                self._feed.on_change()
        self._note_success()
        self._cancel = None

    def _note_success(self) -> None:
        self._backoff.reset()
        self._failing_since_ms, self.problem = None, ""

    def _note_failure(self, error: ServiceError) -> None:
        now_ms = self._feed.context.clock.monotonic_ms()
        if self._failing_since_ms is None:
            self._failing_since_ms = now_ms
        elif now_ms - self._failing_since_ms >= _PROBLEM_MS:
            if not self.problem:
                self._feed.log.warning(
                    "a step of a queue keeps failing, retrying", step=self._name, reason=str(error)
                )
            self.problem = f"cannot {self._name}: {error.message}"


class PartitionFeed:
    """Connects a queue's state in one partition with the partition's leader."""

    def __init__(
        self,
        group: ShareGroup,
        key: PartitionKey,
        topic: str,
        context: QueueContext,
        on_change: Callable[[], None],
    ) -> None:
        """``on_change`` is called when records may have become available."""
        self._group = group
        self.key = key
        self.topic = topic
        self.context = context
        self.on_change = on_change
        self.log = _log.bind(group=group.group_id, topic=topic, partition=key[1])
        state = group.partitions.get(key)
        #: None until the group has a position in the partition.
        self.stock = None if state is None else Stock(state)
        self.limit = LastingLimit()
        self.ahead = LookAhead(0)
        self._is_stopped = False
        self._wanted_until_ms = self._filled_ms = 0
        # The offset of the last job that `skip_to_job` has found.
        self._job_offset: int | None = None
        self._scans = _Job("read new records", self, self._needs_scan, self._scan)
        self._look_ups = _Job("read records again", self, self._needs_look_up, self._look_up)
        self._dead_letters = _Job("write dead letters", self, self._has_dead, self._bury)
        self._jobs = (self._scans, self._look_ups, self._dead_letters)

    @property
    def problem(self) -> str:
        """A lasting failure or limit that holds back records, or an empty string."""
        failure = next((job.problem for job in self._jobs if job.problem), "")
        return failure or self.limit.problem(self._now_ms())

    def want(self, until_ms: int) -> None:
        """Note that a member waits for records until this time."""
        self._wanted_until_ms = max(self._wanted_until_ms, until_ms + READ_AHEAD_MS)

    def refill(self) -> None:
        """Start the work that the state now calls for."""
        if (stock := self.stock) is not None and stock.state.delayed.count and self._is_wanted():
            timeline = self.context.clock.timeline()
            stock.state.take_due(self._group.settings, timeline, self._now_ms())
        for job in self._jobs:
            job.start_if_needed()
        if stock is not None:
            stock.awaits_ready = not self._look_ups.is_failing and self._needs_look_up()

    def drop_old_records(self) -> None:
        """Drop records that have waited long, because they may have been deleted meanwhile."""
        if self.stock is not None and self._now_ms() - self._filled_ms > READ_AHEAD_MS:
            self.stock.clear()

    def stop(self) -> None:
        """Cancel all work, and drop all records."""
        for job in self._jobs:
            job.stop()
        self.stock = None
        self._is_stopped = True

    def _now_ms(self) -> int:
        return self.context.clock.monotonic_ms()

    def _is_wanted(self) -> bool:
        return self._now_ms() < self._wanted_until_ms

    def _read_bytes(self) -> int:
        share = _GROUP_READ_BYTES // len(self._group.partitions)
        return max(_READ_BYTES_MIN, min(share, _READ_BYTES_MAX))

    def _note_fill(self, stock: Stock) -> None:
        if stock.is_empty:
            self._filled_ms = self._now_ms()

    # New records

    def _needs_scan(self) -> bool:
        return (self.stock is None or not self.stock.has_new) and self._is_wanted()

    async def _scan(self) -> None:
        await self.ensure_position()
        assert self.stock is not None
        await self._read_next(self.stock, self._read_bytes(), _SCAN_WAIT_MS)

    async def _read_next(self, stock: Stock, bytes_max: int, wait_ms: int) -> None:
        state = stock.state
        offset = state.position.next_offset
        scan = await self._scan_from(offset, state.last_epoch, bytes_max, wait_ms)
        if self.stock is not stock:
            return
        stock.end_offset = scan.end_offset
        self.note_log_start(scan.start_offset)
        # The log may now start at a higher offset, or another scan may have finished first.
        if state.position.next_offset != offset or stock.has_new:
            return
        if scan.HasField("truncated_offset"):
            self.log.warning(
                "the log was truncated, so a queue continues at a lower offset",
                offset=offset,
                truncated_offset=scan.truncated_offset,
            )
            self._look_ups.stop()
            self._dead_letters.stop()
            self._job_offset = None
            self.ahead = LookAhead(0)
            stock.clear()
            state.rewind(scan.truncated_offset)
            return
        self._note_fill(stock)
        stock.add_new(scan)
        if scan.delayed_offsets and not stock.has_new:
            await self.context.stored()  # Otherwise a single write could grow without limit.

    async def _scan_from(
        self, offset: int, last_epoch: int | None, bytes_max: int, wait_ms: int
    ) -> pb.ScanQueueResponse:
        request = pb.ScanQueueRequest(
            topic_id=self.key[0],
            partition=self.key[1],
            group_id=self._group.group_id,
            offset=offset,
            last_epoch=last_epoch,
            isolation_level=self._group.settings.isolation_level,
            max_records=_READ_RECORDS_MAX,
            max_bytes=bytes_max,
            wait_ms=wait_ms,
        )
        return await self.context.logs.scan(request)

    async def skip_to_job(self, end_offset: int) -> None:
        """While no member reads, move past the offsets before the next job that is due, which would
        otherwise count as waiting: delayed jobs, transaction markers, aborted records and records
        for other groups. A job that waits is read only once. Raises ServiceError."""
        while (stock := self.stock) is not None and not stock.has_new and not self._is_wanted():
            position = stock.state.position
            offset = position.next_offset
            if offset in (end_offset, self._job_offset):
                return
            await self._read_next(stock, _READ_BYTES_MIN, wait_ms=0)
            if stock.has_new and not self._is_wanted():
                self._job_offset = position.next_offset
                stock.clear()
            if position.next_offset == offset:
                return

    async def look_ahead(self, end_offset: int) -> None:
        """While no member reads, find the delayed jobs behind the job at which ``skip_to_job`` has
        stopped. Raises ServiceError."""
        while self.stock is not None and not self._is_wanted():
            offset = self.stock.state.position.next_offset
            if self.ahead.start_offset != offset:
                self.ahead = LookAhead(offset)
            ahead, first = self.ahead, self.ahead.next_offset
            if offset != self._job_offset or first == end_offset or ahead.is_far_enough:
                return
            scan = await self._scan_from(first, ahead.last_epoch, _READ_BYTES_MAX, wait_ms=0)
            if scan.HasField("truncated_offset"):
                self.ahead = LookAhead(offset)
            # Another description may have read the same records meanwhile.
            if scan.next_offset == first or ahead.next_offset != first:
                return
            ahead.add(scan)

    async def ensure_position(self) -> None:
        """Give the group its first position in the partition. Raises ServiceError."""
        if self.stock is not None:
            return
        group = self._group
        request = pb.LocatePositionRequest(
            topic_id=self.key[0],
            partition=self.key[1],
            position=initial_position(group, self.key, self.context.clock.wall_ms()),
            isolation_level=group.settings.isolation_level,
        )
        located = await self.context.logs.locate(request)
        if self.stock is None and not self._is_stopped:
            self.stock = Stock(group.start_at(self.key, located.offset))
            self.on_change()

    def note_log_start(self, start_offset: int) -> None:
        """Finish the records that were deleted from the log, and report them."""
        if (stock := self.stock) is None:
            return
        if stock.state.position.next_offset < start_offset:
            stock.clear()
        if count := stock.state.note_log_start(start_offset):
            stock.state.position.expired_timestamp_ms = self.context.clock.wall_ms()
            self.log.warning(
                "unfinished records of a queue were deleted from its topic",
                record_count=count,
                log_start_offset=start_offset,
            )

    # Records that are delivered again

    def _needs_look_up(self) -> bool:
        stock = self.stock
        return bool(stock and stock.state.ready and self._is_wanted() and stock.ready_to_read(1))

    async def _look_up(self) -> None:
        assert self.stock is not None
        stock = self.stock
        request = pb.LookUpRecordsRequest(
            topic_id=self.key[0],
            partition=self.key[1],
            offsets=stock.ready_to_read(_READ_RECORDS_MAX),
            max_bytes=self._read_bytes(),
        )
        found = await self.context.logs.look_up(request)
        self.note_log_start(found.start_offset)
        stock.state.forget_missing(found.missing_offsets)
        self._note_fill(stock)
        stock.state.delay_again(found.due_ms, self.context.clock.timeline().continuous_ms)
        stock.add_ready(found)

    # Dead letters

    def _has_dead(self) -> bool:
        return bool(self.stock and self.stock.state.dead_count)

    async def _bury(self) -> None:
        assert self.stock is not None
        state = self.stock.state
        topic = self._group.dead_letter_topics.get(self.topic)
        if topic is None:
            raise missing_dead_letter_topic(self.context.image(), self._group.group_id, self.topic)
        if not topic:
            self.log.warning(
                "a queue discarded failed records, because its dead-letter topic is set to none",
                record_count=state.discard_dead(),
            )
            return
        self.context.note_use(self._group.group_id, self.context.image().topic(topic))
        dead = sorted(islice(state.dead_records(), _DEAD_LETTERS_MAX))
        # Until their death is stored, another coordinator could still deliver the records.
        await self.context.stored()
        request = pb.WriteDeadLettersRequest(
            topic_id=self.key[0],
            partition=self.key[1],
            group_id=self._group.group_id,
            dead_letter_topic=topic,
            letters=[
                pb.DeadLetter(offset=offset, delivery_count=count, error=error)
                for offset, count, error in dead
            ],
        )
        written = await self.context.logs.write_dead_letters(request)
        state.keep_originals(written.withheld_offsets)
        state.note_dead_letters(written.written_offsets)
        self._group.backlogs.note_written(topic, len(written.written_offsets))
        self.note_log_start(written.start_offset)
        state.forget_missing(written.missing_offsets)
