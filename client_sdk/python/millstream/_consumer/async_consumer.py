"""``AsyncConsumer``: reads records on an event loop."""

import asyncio
import re
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from inspect import isawaitable
from types import TracebackType
from typing import Any, Generic, Self, Unpack

from millstream._client import methods
from millstream._client.async_client import AsyncClient, OpenChannel
from millstream._client.clock import Clock, Real
from millstream._client.cluster import ClusterChange
from millstream._client.config import ConsumerConfig
from millstream._client.durations import Duration
from millstream._client.exit_timeout import exit_timeout
from millstream._client.malloc import tune_malloc
from millstream._client.moments import Time, epoch_ms
from millstream._client.offsets import OffsetAndMetadata, OffsetAndTimestamp, TopicPartition
from millstream._client.options import ConsumerOptions
from millstream._client.process_exit import forget_exit, watch_exit
from millstream._client.retry import Random
from millstream._client.transaction_input import Deserialize, GroupOffsets, OffsetsInput
from millstream._client.unsupported_names import UnsupportedConsumerNames
from millstream._client.value_types import V
from millstream._consumer.arguments import check_topic_names, milliseconds, topics_and_config
from millstream._consumer.async_runner import AsyncRunner
from millstream._consumer.commits import warn_of_failures
from millstream._consumer.core import ConsumerCore
from millstream._consumer.delivery import Records
from millstream._consumer.driver import ConsumerDriver
from millstream._consumer.offset_lookups import EARLIEST, LATEST
from millstream._consumer.offset_queries import OffsetQueries, committed_request, read_committed
from millstream._consumer.process_arguments import check_arguments
from millstream._consumer.process_session import ProcessSession
from millstream._consumer.subscription import RebalanceEvent, parse_subscription
from millstream._consumer.transactions import check_config
from millstream._consumer.waiters import Waiters
from millstream._errors import (
    ClientClosedError,
    InvalidRequestError,
    MillstreamError,
    TimedOutError,
    UnavailableError,
)
from millstream._errors.status import from_reason
from millstream._fetch.arrow import import_arrow
from millstream._fetch.decode import Deserializers
from millstream._fetch.partition import OffsetAndEpoch
from millstream._fetch.records import ConsumerBatch, ConsumerRecord
from millstream._group.commits import CommitTicket
from millstream._handlers.checks import RECORD_HANDLERS
from millstream._tables.lookups import ConsumedTables
from millstream._typed.topic import Topic, codecs_of, topic_name
from millstream.v1 import broker_service_pb2

_LEAVE_MS_MAX = 5_000
# How often a consumer that always has records yields to other tasks and checks its session.
YIELD_INTERVAL_S = 0.01
_YIELD_INTERVAL_MS = 1000 * YIELD_INTERVAL_S
_LISTENER_METHODS = {"assigned": "on_assign", "revoked": "on_revoke", "lost": "on_lost"}


class AsyncConsumer(UnsupportedConsumerNames, Generic[V]):
    """Reads records from topics, alone or as a member of a consumer group.

    ::

        async with AsyncConsumer("logs", group_id="readers") as consumer:
            async for record in consumer:
                print(record.offset, record.value)

    Pass the settings of ``ConsumerConfig`` as keyword arguments, or as a mapping with Kafka's
    dotted names. The mapping may replace the topics: ``AsyncConsumer({"group.id": "readers"})``.
    Use the consumer from one event loop, and from one task at a time.

    The values of a ``Topic`` arrive as instances of its class. One that cannot be decoded raises
    UndecodableRecordError, like the exception of a deserializer.

    A record counts as processed once you ask for more records or call ``commit``. Auto-commit and
    ``close`` commit only processed records, so call ``commit`` after the last one.
    """

    def __init__(
        self,
        *topics: str | Topic[V] | Mapping[str, Any],
        config: Mapping[str, Any] | None = None,
        clock: Clock | None = None,
        chance: Random | None = None,
        open_channel: OpenChannel | None = None,
        **options: Unpack[ConsumerOptions],
    ) -> None:
        topics, config = topics_and_config(topics, config)
        settings = ConsumerConfig.resolve(config, **options)
        client = AsyncClient(
            settings, clock=clock, random=chance, open_channel=open_channel, standby_watch=True
        )
        self._config = settings
        self._group_id = settings.group_id
        self._max_poll_records = settings.max_poll_records
        self._core = ConsumerCore(settings, client.cluster, from_reason)
        self._client = client
        self._open_channel = open_channel
        self._now_ms = client.now_ms
        self._waiters = Waiters()
        self._tables = ConsumedTables(client)
        self._driver = ConsumerDriver(self._core, client, self._waiters.wake)
        self._pump = self._driver.pump
        self._started = False
        self._closed = False
        self._was_stopped = False
        self._processing: ProcessSession | None = None
        self._listening = False
        self._stop_listening: Callable[[], None] = lambda: None
        self._yield_at_ms = 0.0
        # The task in which the application's listener is handling a rebalance event.
        self._handling: asyncio.Task[None] | None = None
        if settings.tune_malloc:
            tune_malloc()
        if topics:
            self.subscribe(topics)

    @classmethod
    def from_config(
        cls, config: Mapping[str, Any], *topics: str | Topic[V], **options: Unpack[ConsumerOptions]
    ) -> Self:
        """Create a consumer from Kafka-style settings, such as ``{"bootstrap.servers": "…"}``."""
        return cls(*topics, config=config, **options)

    # --- lifecycle ------------------------------------------------------------------------------

    async def start(self) -> None:
        """Connect to the cluster.

        ``async with`` does this too, as does the first call that needs a connection. Raises
        UnavailableError or TimedOutError if no broker responds.
        """
        await self._connect(None)

    async def _connect(self, timeout_ms: int | None) -> None:
        if self._started:
            self._client.check_usable()
            return
        if not self._listening:
            self._listening = True
            self._stop_listening = self._client.cluster.subscribe(self._on_cluster)
        if timeout_ms is None or timeout_ms >= self._config.default_api_timeout_ms:
            await self._client.start()
        else:
            await self._client.connect(timeout_ms)
        if not self._started:
            self._started = True
            watch_exit(self)
            self._driver.start()

    def _on_cluster(self, change: ClusterChange) -> None:
        self._core.cluster_changed(change, self._now_ms())
        self._driver.cluster_changed(change)
        self._pump()

    async def stop(self) -> None:
        """Let ``process`` finish its running handler and return, without waiting for that.

        Outside ``process``, this is the same as ``close``.
        """
        if not self._stop_processing():
            await self.close()

    def _stop_processing(self) -> bool:
        """Returns False if ``process`` is not running. A call that begins later returns at once."""
        processing = self._processing
        if processing is None:
            self._was_stopped = True
            return False
        processing.stop()
        return True

    async def close(self, timeout: float | None = None) -> None:
        """Commit the processed records if auto-commit is enabled, leave the group, and disconnect.

        The records of the last poll are not processed unless you have called ``commit``, not even
        in the listener's ``on_revoke``. ``timeout`` limits the wait for all pending commits, in
        seconds, and defaults to request.timeout.ms. It is safe to call this more than once.
        """
        await self._close(milliseconds(timeout), sys.exception())

    async def _close(self, timeout_ms: int | None, leaving: BaseException | None) -> None:
        """``leaving`` is the exception because of which the application closes the consumer."""
        if self._closed:
            return
        self._closed = True
        if self._client.left_behind:
            return
        if (processing := self._processing) is not None:
            processing.stop()
        try:
            if self._started:
                self._client.check_usable()
                await self._end_subscription(timeout_ms, leaving)
        except MillstreamError:
            pass  # The next owner of the partitions reads the uncommitted records again.
        finally:
            if processing is not None:
                await processing.close()
            self._stop_listening()
            self._tables.close()
            self._core.fetcher.recycler.clear()
            await self._driver.stop()
            await self._client.close()
            self._waiters.close()  # Pending calls fail.

    def on_exit(self) -> None:
        """Warn of uncommitted records if the program ends without an error or a ``close``."""
        forget_exit(self)
        with suppress(MillstreamError):  # The consumer is closed, or belongs to the parent process.
            self._client.check_open()
            if not isinstance(getattr(sys, "last_exc", None), Exception):
                self._core.warn_of_uncommitted()

    async def unsubscribe(self) -> None:
        """Stop reading, commit like ``close``, and leave the group."""
        if self._started:
            await self._end_subscription(None, None)
        else:
            self._core.forget_subscription(self._now_ms())

    async def unassign(self) -> None:
        """Same as ``unsubscribe``, for manually assigned partitions."""
        await self.unsubscribe()

    async def _end_subscription(
        self, timeout_ms: int | None, leaving: BaseException | None
    ) -> None:
        core = self._core
        limit_ms = self._config.request_timeout_ms if timeout_ms is None else timeout_ms
        # The listener's exception is raised last. Otherwise the member would keep partitions that
        # it no longer reads.
        failures: list[BaseException] = []
        if self._handling is not None:
            handled, _ = await asyncio.wait((self._handling,), timeout=limit_ms / 1000)
            failures += filter(None, (task.exception() for task in handled))
        if core.auto_commit.is_enabled:
            await self._wait(lambda: not core.commits.awaits_seek, min(limit_ms, _LEAVE_MS_MAX))
        names = list(core.fetcher.partitions)
        event = core.revoke_all()
        if event is not None:
            try:
                await self._call_listener(event)
            except Exception as error:  # noqa: BLE001 - raised below
                failures.append(error)
        core.commit_processed(names, self._now_ms())
        self._pump()
        await self._wait(lambda: not core.commits.pending(), limit_ms)
        if not isinstance(leaving, Exception):
            core.warn_of_uncommitted()
        core.forget_subscription(self._now_ms())
        self._pump()
        await self._wait(lambda: core.left, min(limit_ms, _LEAVE_MS_MAX))
        if failures:
            raise failures[0]

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._close(milliseconds(exit_timeout(error)), error)

    # --- subscription -------------------------------------------------------------------------

    def subscribe(
        self,
        topics: Iterable[str | Topic[V]] | str | Topic[V] = (),
        *,
        pattern: "str | re.Pattern[str] | None" = None,
        listener: object = None,
    ) -> None:
        """Subscribe to topics, and share their partitions with the other members of the group.

        This replaces an earlier subscription. ``pattern`` is a regular expression that must match
        the whole topic name. It also matches topics that are created later. ``listener`` may
        implement any of the methods of ``RebalanceListener``. Without ``group.id``, the consumer
        reads all partitions.

        Raises InvalidRequestError if the arguments are invalid or partitions are assigned manually.
        """
        given = [topics] if isinstance(topics, str | Topic) else list(topics)
        names, text = parse_subscription(map(topic_name, given), pattern)
        self._core.subscribe(names, text, listener, self._now_ms(), codecs_of(given))
        self._pump()

    def subscription(self) -> frozenset[str]:
        """Return the topics to which the consumer is subscribed by name."""
        return self._core.subscription.topics

    def assign(
        self, partitions: Iterable[TopicPartition], *, topics: Iterable[Topic[V]] = ()
    ) -> None:
        """Read exactly these partitions, without sharing them with a group.

        Reading starts at the committed offset if ``group.id`` is set and the group has one.
        Otherwise auto.offset.reset applies. Call ``seek`` to start elsewhere. ``topics`` are the
        typed ones among the partitions' topics. Raises InvalidRequestError if the consumer has a
        subscription.
        """
        self._core.assign(partitions, self._now_ms(), codecs_of(topics))
        self._pump()

    def assignment(self) -> set[TopicPartition]:
        """Return the partitions that are currently assigned to the consumer."""
        return self._core.assignment()

    # --- reading --------------------------------------------------------------------------------

    async def process(
        self,
        handler: Callable[[ConsumerRecord[V]], object],
        *,
        dead_letters: str | bool | None = None,
        max_attempts: int = 5,
        retry_delay: Duration = "1s",
        retry_delay_max: Duration = "10m",
        shutdown_timeout: Duration = "25s",
        handle_signals: bool = True,
    ) -> None:
        """Await ``handler`` for each record, until ``stop`` is called or a signal arrives.

        This works like ``Consumer.process``. A plain function runs in a thread instead. The handler
        is cancelled after ``shutdown_timeout``, and when this call is cancelled. Its record is then
        not committed.
        """
        RECORD_HANDLERS.check(handler, may_be_async=True)
        arguments = check_arguments(
            dead_letters, max_attempts, retry_delay, retry_delay_max, shutdown_timeout
        )
        runner = AsyncRunner(ProcessSession(self, arguments), handler)
        try:
            await runner.run(handle_signals=handle_signals)
        except ClientClosedError:
            if not self._was_stopped:
                raise

    async def __aiter__(self) -> AsyncIterator[ConsumerRecord[V]]:
        """Iterate over records indefinitely. Raises partition and group errors."""
        while True:
            iterator = await self._poll(self._core.delivery.iterate, None)
            assert iterator is not None
            now = Real.monotonic
            yield_at = now() + YIELD_INTERVAL_S
            for record in iterator:
                yield record
                if now() >= yield_at:
                    await self._check_session()
                    yield_at = Real.monotonic() + YIELD_INTERVAL_S

    async def __anext__(self) -> ConsumerRecord[V]:
        """Same as ``getone``, for ``anext(consumer)``."""
        return await self.getone()

    async def getone(self) -> ConsumerRecord[V]:
        """Return the next record, waiting without a time limit."""
        record = await self.poll(None)
        assert record is not None
        return record

    async def poll(self, timeout: float | None = None) -> ConsumerRecord[V] | None:
        """Return the next record, or None after ``timeout`` seconds.

        The default is no time limit.
        """
        iterate = self._core.delivery.iterate

        def take() -> ConsumerRecord | None:
            iterator = iterate()
            return None if iterator is None else next(iterator, None)

        return await self._poll(take, milliseconds(timeout))

    async def getmany(
        self, *, timeout_ms: int | None = 0, max_records: int | None = None
    ) -> dict[TopicPartition, list[ConsumerRecord[V]]]:
        """Return the available records, grouped by partition.

        This waits up to ``timeout_ms`` for the first record, or indefinitely if that is None. It
        returns at most ``max_records`` records, which defaults to max.poll.records.
        """
        limit = self._max_poll_records if max_records is None else max_records
        take = partial(self._core.delivery.take, limit)
        # A call for no records only handles the pending events.
        return await self._poll(take, timeout_ms if limit > 0 else 0) or {}

    async def consume(
        self, num_messages: int = 1, timeout: float | None = None
    ) -> list[ConsumerRecord[V]]:
        """Return ``num_messages`` records, or fewer after ``timeout`` seconds.

        The default is no time limit. The records count as delivered only when the call returns.
        """
        delivery = self._core.delivery
        take = partial(delivery.take_exactly, num_messages)
        take_rest = partial(delivery.take, num_messages)
        # A call for no records only handles the pending events.
        timeout_ms = milliseconds(timeout) if num_messages > 0 else 0
        return _as_list(await self._poll(take, timeout_ms, take_rest))

    async def consume_batch(self, timeout: float | None = None) -> ConsumerBatch[V] | None:
        """Return the records of one batch as columns, without creating an object per record.

        Returns None after ``timeout`` seconds. The default is no time limit. Deserializers are not
        called, except for a ``Topic``.
        """
        take = self._core.delivery.take_columns
        return await self._poll(take, milliseconds(timeout))

    async def consume_batches(
        self, timeout: float | None = None, *, keys: bool = True, headers: bool = True
    ) -> list[ConsumerBatch[V]]:
        """Return several batches as columns. Small batches of a partition are merged into one.

        The call stops adding batches once it has max.poll.records records, or once their
        uncompressed size exceeds a sixteenth of fetch.max.bytes. It never splits a batch, so it
        may return more than either limit. Deserializers are not called, except for a ``Topic``.

        Pass ``keys=False`` or ``headers=False`` to skip decoding that column, which may then be
        None. Returns an empty list after ``timeout`` seconds. The default is no time limit.
        """
        take, limit = self._core.delivery.take_batches, self._max_poll_records
        batches = await self._poll(
            lambda: take(limit, keys=keys, headers=headers) or None, milliseconds(timeout)
        )
        return batches or []

    async def consume_arrow(self, timeout: float | None = None, *, decode: bool = False) -> Any:
        """Like ``consume_batch``, but decode the batch directly into a ``pyarrow.RecordBatch``.

        Convert the result with ``to_pandas`` for pandas, or with ``polars.from_arrow`` for Polars.
        The values are the stored bytes, also for a ``Topic``.

        With ``decode``, the batch has the columns of ``millstream.read_table`` for the records of
        its topic so far, and ``batch.schema.metadata`` names the topic. If a schema cannot be
        looked up, this raises the error, and the next call returns the same records.
        """
        import_arrow()
        take, timeout_ms = self._core.delivery.take_arrow, milliseconds(timeout)
        if not decode:
            return await self._poll(take, timeout_ms)
        deadline_ms = None if timeout_ms is None else self._now_ms() + timeout_ms

        def left_ms() -> int | None:
            return None if deadline_ms is None else max(0, deadline_ms - self._now_ms())

        while await self._tables.wait(left_ms()):
            if (batch := await self._poll(take, left_ms())) is None:
                break
            decoded = None
            try:
                decoded = self._take_in_session(partial(self._tables.decode, batch))
            finally:
                if decoded is None:
                    self._core.undo_poll()
                    self._pump()
            if decoded is not None:
                return decoded
        return None

    async def _poll[T](
        self,
        take: Callable[[], T | None],
        timeout_ms: int | None,
        take_rest: Callable[[], T | None] | None = None,
    ) -> T | None:
        """Wait until ``take`` returns records. If it may leave ready records behind, ``take_rest``
        takes those at the timeout, or before an error.

        No ``await`` may come between taking records and returning them. Otherwise a commit, a
        rebalance or a cancellation would find positions that the application has not reached.
        """
        core = self._core
        if self._processing is not None and take != self._processing.take:
            raise InvalidRequestError("process() is running, so no other call may read records")
        now_ms = self._now_ms()
        deadline_ms = None if timeout_ms is None else now_ms + timeout_ms
        if self._started:
            self._client.check_usable()
        elif not await self._connect_within(timeout_ms):
            return None
        if now_ms >= self._yield_at_ms:
            await asyncio.sleep(0)
            now_ms = self._now_ms()
            self._yield_at_ms = now_ms + _YIELD_INTERVAL_MS
        core.begin_poll(now_ms)
        waited = False
        try:
            while True:
                if self._handling is not None or core.rebalance_events:
                    await self._handle_events()
                # Denials recur, so a call that has collected records returns them first.
                if core.denials.pending and not (waited and take_rest):
                    raise core.denials.take()
                taken = self._take_in_session(take)
                if taken is not None:
                    return taken
                failure = core.failure()
                left_ms = None if deadline_ms is None else deadline_ms - self._now_ms()
                is_overdue = left_ms is not None and left_ms <= 0
                is_denied = take_rest is not None and bool(core.denials.pending)
                if failure is not None or is_overdue or is_denied:
                    taken = None if take_rest is None else self._take_in_session(take_rest)
                    if taken is None and is_denied:
                        raise core.denials.take()
                    if taken is None and failure is not None:
                        raise failure
                    return taken
                may_take_more = take_rest is None and core.delivery.has_ready
                if not (core.rebalance_events or may_take_more):
                    await self._waiters.add(left_ms)
                    waited = True
                self._client.check_open()
        finally:
            now_ms = self._now_ms()
            core.end_poll(now_ms)
            if waited:  # Other tasks ran during the wait, so the next poll need not yield.
                self._yield_at_ms = now_ms + _YIELD_INTERVAL_MS

    def _take_in_session[T](self, take: Callable[[], T | None]) -> T | None:
        """Return the result of ``take``, or None if the session has expired in the meantime.

        A deserializer or an import may block the loop, and with it the heartbeats, for any time.
        """
        core = self._core
        taken = take()
        if taken is not None and core.withhold_if_expired(self._now_ms()):
            taken = None
        if core.has_effects:
            self._pump()
        return taken

    async def _connect_within(self, timeout_ms: int | None) -> bool:
        """Connect for a poll. Returns False if the poll's timeout expires first."""
        try:
            await self._connect(timeout_ms)
        except TimedOutError, UnavailableError:
            if timeout_ms is None or timeout_ms >= self._config.default_api_timeout_ms:
                raise
            return False  # The connection failure has been logged.
        return True

    async def _check_session(self) -> None:
        """Let other tasks run, and stop the iteration if the session has ended."""
        await asyncio.sleep(0)
        self._client.check_open()
        self._core.check_session(self._now_ms())
        self._pump()

    async def _handle_events(self) -> None:
        """Let the application handle all rebalance events."""
        while True:
            if self._handling is None:
                event = self._core.next_event()
                if event is None:
                    return
                self._handling = asyncio.create_task(self._handle(event))
            # A poll that times out or is cancelled leaves the listener running.
            await asyncio.wait((self._handling,))
            handled, self._handling = self._handling, None
            handled.result()

    async def _handle(self, event: RebalanceEvent) -> None:
        """Pass an event to the listener. An interrupted listener receives the event again."""
        try:
            await self._call_listener(event)
        except Exception:
            self._core.event_handled(event, self._now_ms())
            raise
        self._core.event_handled(event, self._now_ms())
        self._pump()

    async def _call_listener(self, event: RebalanceEvent) -> None:
        listener = self._core.subscription.listener
        method = getattr(listener, _LISTENER_METHODS[event.change.value], None)
        if method is not None:
            await self._report(method, list(event.partitions))

    async def _report(self, method: Callable[..., object], names: list[TopicPartition]) -> None:
        """Call a method of the application's listener."""
        result = method(names)
        if isawaitable(result):
            await result

    # --- positions ----------------------------------------------------------------------------

    def seek(self, partition: TopicPartition, offset: int) -> None:
        """Set a partition's position. The next commit stores it, even if it is lower.

        Raises InvalidRequestError if the partition is not assigned.
        """
        if offset < 0:
            raise InvalidRequestError("offsets start at 0")
        self._core.seek(partition, OffsetAndEpoch(offset))
        self._pump()

    def seek_to_beginning(self, *partitions: TopicPartition) -> None:
        """Seek to the log start offset of the given partitions, or of all assigned ones."""
        self._seek_to(partitions, EARLIEST)

    def seek_to_end(self, *partitions: TopicPartition) -> None:
        """Seek to the latest offset of the given partitions, or of all assigned ones."""
        self._seek_to(partitions, LATEST)

    def seek_to_committed(self, *partitions: TopicPartition) -> None:
        """Seek to the committed offset of the given partitions, or of all assigned ones."""
        self._seek_to(partitions, None)

    def seek_to_time(self, timestamp_ms: Time, *partitions: TopicPartition) -> None:
        """Seek to the first record at or after a time, in any form that ``search`` accepts.

        This applies to the given partitions, or to all assigned ones. A partition without such a
        record is read from its latest offset.
        """
        time_ms = epoch_ms("timestamp_ms", timestamp_ms)
        self._seek_to(partitions, broker_service_pb2.Position(timestamp_ms=time_ms))

    def _seek_to(
        self, partitions: Iterable[TopicPartition], position: broker_service_pb2.Position | None
    ) -> None:
        for name in tuple(partitions) or sorted(self._core.assignment()):
            self._core.seek_to(name, position, self._now_ms())
        self._pump()

    def pause(self, *partitions: TopicPartition) -> None:
        """Stop returning records from these partitions until ``resume``.

        Keep polling to stay in the group.
        """
        self._core.set_paused(partitions, True)
        self._pump()

    def resume(self, *partitions: TopicPartition) -> None:
        """Resume returning records from paused partitions."""
        self._core.set_paused(partitions, False)
        self._pump()

    def paused(self) -> set[TopicPartition]:
        """Return the partitions that are paused."""
        partitions = self._core.fetcher.partitions
        return {name for name in self._core.assignment() if partitions[name].paused}

    def highwater(self, partition: TopicPartition) -> int | None:
        """Return the partition's last known high watermark, or None if it is unknown."""
        return self._core.partition(partition).high_watermark

    def lag(self, partition: TopicPartition) -> int | None:
        """Return the distance from the position to the end offset, or None if it is unknown.

        With read_committed, the end offset is the last stable offset.
        """
        self._core.delivery.update_position()
        found = self._core.partition(partition)
        if found.readable_end is None or found.position is None:
            return None
        return max(0, found.readable_end - found.position.offset)

    # --- queries and commits --------------------------------------------------------------------

    async def position(self, partition: TopicPartition) -> int:
        """Return the offset of the next record to be read, waiting until it is known.

        Raises TimedOutError, or InvalidRequestError if the partition is not assigned.
        """
        await self._connect(None)
        denials = self._core.denials
        await self._wait(lambda: self._position_of(partition) is not None or bool(denials.pending))
        found = self._position_of(partition)
        if found is None and denials.pending:
            raise denials.take()
        if found is None:
            text = self._client.reachability.explain("the position is not known yet")
            raise TimedOutError(text, indeterminate=False)
        return found

    async def committed(
        self, partition: TopicPartition, *, timeout_ms: int | None = None
    ) -> int | None:
        """Return the group's committed offset for a partition, or None if it has none."""
        found = (await self.committed_offsets([partition], timeout_ms=timeout_ms))[partition]
        return None if found is None else found.offset

    async def committed_offsets(
        self, partitions: Iterable[TopicPartition], *, timeout_ms: int | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """Return the group's committed offsets, with their metadata and leader epochs."""
        await self._connect(timeout_ms)
        check_topic_names(names := list(partitions))
        group_id, request = committed_request(self._config, names)
        answer = await self._client.call_group(
            group_id, methods.FETCH_OFFSETS, request, timeout_ms=timeout_ms
        )
        return read_committed(names, answer)

    async def commit(
        self,
        offsets: "OffsetsInput | ConsumerRecord | None" = None,
        *,
        timeout_ms: int | None = None,
        message: ConsumerRecord | None = None,
        asynchronous: bool = False,
    ) -> None:
        """Commit offsets. The default is the current position in every assigned partition.

        A committed offset is the offset of the next record to process. If you pass a record, as
        ``offsets`` or as ``message``, the offset after that record is committed. The records before
        the offsets count as processed. To commit a lower offset than before, ``seek`` to it first.

        Raises the error of the first offset that could not be committed. With
        ``asynchronous=True``, the call does not wait for the result, and failures are logged
        instead. Raises InvalidTransactionStateError once a transaction has used this consumer.
        """
        done = offsets if isinstance(offsets, ConsumerRecord) else message
        if done is not None:
            offsets = {TopicPartition(done.topic, done.partition): done.offset + 1}
        assert not isinstance(offsets, ConsumerRecord)
        if not asynchronous and self._core.commits.awaits_seek:
            await self._connect(timeout_ms)
            if not await self._wait(lambda: not self._core.commits.awaits_seek, timeout_ms):
                text = self._client.reachability.explain("the target of a seek is not known yet")
                raise TimedOutError(text, indeterminate=False)
        ticket = await self._begin_commit(offsets, timeout_ms)
        if asynchronous:
            ticket.listeners.append(warn_of_failures)
            return
        await self._wait(lambda: ticket.done, timeout_ms)
        error = ticket.first_error()
        if isinstance(error, TimedOutError):
            text = self._client.reachability.explain(error.message)
            raise TimedOutError(text, indeterminate=error.indeterminate)
        if error is not None:
            raise error

    async def _begin_commit(
        self,
        offsets: "OffsetsInput | None",
        timeout_ms: int | None,
    ) -> CommitTicket:
        await self._connect(timeout_ms)
        limit_ms = self._config.default_api_timeout_ms if timeout_ms is None else timeout_ms
        now_ms = self._now_ms()
        ticket = self._core.commit(_as_offsets(offsets), now_ms, now_ms + limit_ms)
        self._pump()
        return ticket

    async def beginning_offsets(
        self, partitions: Iterable[TopicPartition], *, timeout_ms: int | None = None
    ) -> dict[TopicPartition, int]:
        """Return the log start offset of each partition."""
        queries = OffsetQueries(dict.fromkeys(partitions, EARLIEST))
        return (await self._look_up(queries, timeout_ms)).offsets()

    async def end_offsets(
        self, partitions: Iterable[TopicPartition], *, timeout_ms: int | None = None
    ) -> dict[TopicPartition, int]:
        """Return the offset up to which each partition can be read.

        This is the high watermark, or with read_committed the last stable offset. The offsets
        before it may hold no records, so compare it with ``position`` to detect the end.
        """
        queries = OffsetQueries(dict.fromkeys(partitions, LATEST))
        return (await self._look_up(queries, timeout_ms)).offsets()

    async def offsets_for_times(
        self, timestamps_ms: Mapping[TopicPartition, Time], *, timeout_ms: int | None = None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """Find the first record at or after a time in each partition.

        The result is None for a partition without such a record.
        """
        queries = OffsetQueries(
            {
                name: broker_service_pb2.Position(timestamp_ms=epoch_ms("timestamps_ms", time))
                for name, time in timestamps_ms.items()
            }
        )
        return (await self._look_up(queries, timeout_ms)).times()

    async def _look_up(self, queries: OffsetQueries, timeout_ms: int | None) -> OffsetQueries:
        await self._connect(timeout_ms)
        limit_ms = self._config.default_api_timeout_ms if timeout_ms is None else timeout_ms
        deadline_ms = self._now_ms() + limit_ms
        for topic in queries.topics:
            # Fail immediately for an unknown topic, not after the timeout.
            await self._client.topic(topic, timeout_ms=max(1, deadline_ms - self._now_ms()))
        queries.begin(self._core.lookups, self._now_ms(), deadline_ms)
        self._core.mark_changed()
        self._pump()
        await self._wait(lambda: queries.done, limit_ms)
        queries.check()
        return queries

    def _position_of(self, name: TopicPartition) -> int | None:
        """Return the position, or None if it is unknown. Raises a failed partition's error."""
        self._core.delivery.update_position()
        partition = self._core.partition(name)
        # After a deserializer error, the position is the offset of the record that caused it.
        if isinstance(partition.failure, MillstreamError):
            raise partition.failure
        return None if partition.position is None else partition.position.offset

    # --- for transactional producers; see TransactionInput ----------------------------------------

    def _attach_to_producer(self, last_abort: int) -> None:
        if self._processing is not None:
            raise InvalidRequestError(
                "Consumer.process() commits the offsets; for transactions, use Producer.process()"
            )
        check_config(self._config)
        self._core.delivery.update_position()
        self._core.transaction_offsets.attached(last_abort)

    def _take_offsets(self, offsets: OffsetsInput | None) -> GroupOffsets:
        if self._started:
            self._client.check_usable()
        return self._core.transaction_input(_as_offsets(offsets))

    async def _begin_block(
        self, max_records: int | None, timeout: float | None
    ) -> list[ConsumerRecord]:
        core = self._core
        core.delivery.update_position()
        core.transaction_offsets.check_new_block()
        take = partial(core.delivery.take, max_records or self._max_poll_records)
        records = _as_list(await self._poll(take, milliseconds(timeout)))
        core.delivery.withdraw()  # A blocking consumer could otherwise read on without a poll.
        core.transaction_offsets.block = records
        return records

    def _give_back(self, records: list[ConsumerRecord]) -> None:
        self._core.give_back(records)
        self._pump()

    def _use_deserializers(self, enabled: bool) -> None:
        self._core.delivery.withdraw()
        self._core.defers_deserializers = not enabled
        self._core.fetcher.use_deserializers(
            self._core.deserializers if enabled else Deserializers()
        )
        self._pump()

    def _deserializer(self) -> Deserialize:
        return self._core.deserializers.apply

    def _is_typed(self, topic: str) -> bool:
        return topic in self._core.deserializers.typed

    def _group_offsets(self, offsets: OffsetsInput) -> GroupOffsets:
        """Like ``_take_offsets``, for an application that rewinds the consumer itself."""
        check_config(self._config)
        return self._core.group_offsets(_as_offsets(offsets) or {})

    def _rewind(self) -> None:
        if self._started:
            self._client.check_usable()
        # A block is also open after a poll that has timed out before the consumer was connected.
        self._core.rewind(self._now_ms())
        self._pump()

    # --- waiting ----------------------------------------------------------------------------------

    async def _wait(self, condition: Callable[[], bool], timeout_ms: int | None = None) -> bool:
        """Wait until the condition is true. Returns False if the timeout, by default
        default.api.timeout.ms, passes first."""
        limit_ms = self._config.default_api_timeout_ms if timeout_ms is None else timeout_ms
        deadline_ms = self._now_ms() + limit_ms
        while not condition():
            left_ms = deadline_ms - self._now_ms()
            if left_ms <= 0:
                return False
            await self._waiters.add(left_ms)
            self._client.check_open()
        return True


def _as_list(found: Records | None) -> list[ConsumerRecord]:
    records: list[ConsumerRecord] = []
    for part in (found or {}).values():
        records += part
    return records


def _as_offsets(
    offsets: "OffsetsInput | None",
) -> dict[TopicPartition, OffsetAndMetadata] | None:
    """Convert and check the application's offsets. Raises InvalidRequestError."""
    if offsets is None:
        return None
    check_topic_names(offsets)
    out = {}
    for name, offset in offsets.items():
        given = OffsetAndMetadata(*(offset if isinstance(offset, tuple) else (offset,)))
        if given.offset < 0:
            raise InvalidRequestError("offsets start at 0")
        if len(given.metadata.encode()) > 4096:
            raise InvalidRequestError("commit metadata is longer than 4096 bytes")
        out[TopicPartition(*name)] = given
    return out
