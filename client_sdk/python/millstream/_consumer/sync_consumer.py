"""``Consumer``: reads records, blocking the calling thread."""

import sys
import weakref
from collections.abc import Callable, Coroutine, Iterator, Mapping
from functools import partial
from operator import length_hint
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Self, Unpack

from millstream._client.clock import Clock, Real
from millstream._client.durations import Duration
from millstream._client.exit_timeout import exit_timeout
from millstream._client.fork import watch_forks
from millstream._client.loop_thread import (
    LoopThread,
    blocking,
    call_in_waiting_thread,
    call_while_loop_waits,
    on_loop,
)
from millstream._client.offsets import TopicPartition
from millstream._client.options import ConsumerOptions
from millstream._client.retry import Random
from millstream._client.unsupported_names import UnsupportedConsumerNames
from millstream._client.value_types import V
from millstream._consumer.arguments import milliseconds
from millstream._consumer.async_consumer import YIELD_INTERVAL_S, AsyncConsumer
from millstream._consumer.blocking_runner import BlockingRunner
from millstream._consumer.process_arguments import check_arguments
from millstream._consumer.process_session import ProcessSession
from millstream._errors import ClientClosedError
from millstream._fetch.decode import Deserializers
from millstream._fetch.partition import OffsetAndEpoch, RecordChunk
from millstream._fetch.records import ConsumerBatch, ConsumerRecord
from millstream._handlers.checks import RECORD_HANDLERS
from millstream._typed.topic import Topic
from millstream.shared.untraced import untraced

_AS_BYTES = Deserializers()


class _LoopThreadConsumer(AsyncConsumer):
    """The consumer on the loop thread. Listeners and deserializers run in the polling thread."""

    @property
    def chunk(self) -> RecordChunk | None:
        """The records that the application is reading. Its thread takes them directly."""
        return self._core.delivery.chunk

    async def next_chunk(self, timeout_ms: int | None) -> RecordChunk | None:
        """Wait for the next records. Returns None on a timeout."""
        await self._poll(self._core.delivery.iterate, timeout_ms)
        return self.chunk

    async def check_session(self) -> None:
        """Stop the iteration if the session has ended."""
        await self._check_session()

    def undo(self) -> None:
        """Redeliver the records of the last poll, which the application did not receive."""
        self._core.undo_poll()
        self._pump()

    def _poll[T](
        self,
        take: Callable[[], T | None],
        timeout_ms: int | None,
        take_rest: Callable[[], T | None] | None = None,
    ) -> Coroutine[Any, Any, T | None]:
        if self._core.deserializers != _AS_BYTES and self._processing is None:
            take = partial(self._take_in_polling_thread, take)
        return super()._poll(take, timeout_ms, take_rest)

    def _take_in_polling_thread[T](self, take: Callable[[], T | None]) -> T | None:
        delivery = self._core.delivery
        if not delivery.has_ready:
            return take()
        try:
            return call_while_loop_waits(take)
        except BaseException:  # Ctrl-C can interrupt that thread between any two steps.
            delivery.abandon()
            self._pump()
            raise

    async def _handle_events(self) -> None:
        # Unlike the base class, use no separate task. The listener runs in the polling thread, so
        # interrupting the poll also interrupts the listener.
        while (event := self._core.next_event()) is not None:
            await self._handle(event)

    async def _report(self, method: Callable[..., object], names: list[TopicPartition]) -> None:
        await call_in_waiting_thread(partial(method, names))


class Consumer(UnsupportedConsumerNames, Generic[V]):
    """Reads records from topics, alone or as a member of a consumer group.

    ::

        with Consumer("logs", group_id="readers") as consumer:
            for record in consumer:
                print(record.offset, record.value)

    Pass the settings of ``ConsumerConfig`` as keyword arguments, or as a mapping with Kafka's
    dotted names. The mapping may replace the topics: ``Consumer({"group.id": "readers"})``. Read
    records from one thread at a time. Other threads may commit, seek, pause and close. Ctrl-C
    interrupts every blocking call immediately.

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
        **options: Unpack[ConsumerOptions],
    ) -> None:
        self._client = untraced(
            _LoopThreadConsumer(*topics, config=config, clock=clock, chance=chance, **options)
        )
        self._group_id = self._client._group_id
        self._max_poll_records = self._client._max_poll_records
        self._thread = LoopThread()
        self._thread.end_with(self)
        weakref.finalize(self, self._client.on_exit).atexit = False
        # Until this time, buffered records are returned without a call to the loop thread.
        self._check_at = 0.0
        watch_forks(self)

    @classmethod
    def from_config(
        cls, config: Mapping[str, Any], *topics: str | Topic[V], **options: Unpack[ConsumerOptions]
    ) -> Self:
        """Create a consumer from Kafka-style settings, such as ``{"bootstrap.servers": "…"}``."""
        return cls(*topics, config=config, **options)

    # --- lifecycle ------------------------------------------------------------------------------

    start = blocking(AsyncConsumer.start)

    def stop(self) -> None:
        """Let ``process`` finish its running handler and return, without waiting for that.

        Any thread, handler or signal handler may call this. Outside ``process``, it is the same as
        ``close``.
        """
        if not self._client._stop_processing():
            self.close()

    def close(self, timeout: float | None = None) -> None:
        """Commit the processed records if auto-commit is enabled, leave the group, and disconnect.

        The records of the last poll are not processed unless you have called ``commit``, not even
        in the listener's ``on_revoke``. ``timeout`` limits the wait for all pending commits, in
        seconds, and defaults to request.timeout.ms. It is safe to call this more than once.
        """
        self._thread.end(self._client._close(milliseconds(timeout), sys.exception()))

    def on_fork(self) -> None:
        """Drop the buffered records in a forked child, because the parent processes them."""
        if self._client.chunk is not None:
            self._client.chunk.withdraw()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._thread.end(self._client._close(milliseconds(exit_timeout(error)), error))

    # --- subscription ---------------------------------------------------------------------------

    subscribe = on_loop(AsyncConsumer.subscribe)
    subscription = on_loop(AsyncConsumer.subscription)
    unsubscribe = blocking(AsyncConsumer.unsubscribe)
    assign = on_loop(AsyncConsumer.assign)
    assignment = on_loop(AsyncConsumer.assignment)
    unassign = blocking(AsyncConsumer.unassign)
    pause = on_loop(AsyncConsumer.pause)
    resume = on_loop(AsyncConsumer.resume)
    paused = on_loop(AsyncConsumer.paused)

    # --- positions, queries and commits -----------------------------------------------------------

    position = blocking(AsyncConsumer.position)
    highwater = on_loop(AsyncConsumer.highwater)
    lag = on_loop(AsyncConsumer.lag)

    seek = on_loop(AsyncConsumer.seek)
    seek_to_beginning = on_loop(AsyncConsumer.seek_to_beginning)
    seek_to_end = on_loop(AsyncConsumer.seek_to_end)
    seek_to_committed = on_loop(AsyncConsumer.seek_to_committed)
    seek_to_time = on_loop(AsyncConsumer.seek_to_time)

    beginning_offsets = blocking(AsyncConsumer.beginning_offsets)
    end_offsets = blocking(AsyncConsumer.end_offsets)
    offsets_for_times = blocking(AsyncConsumer.offsets_for_times)

    commit = blocking(AsyncConsumer.commit)
    committed = blocking(AsyncConsumer.committed)
    committed_offsets = blocking(AsyncConsumer.committed_offsets)

    _attach_to_producer = on_loop(AsyncConsumer._attach_to_producer)
    _take_offsets = on_loop(AsyncConsumer._take_offsets)
    _group_offsets = on_loop(AsyncConsumer._group_offsets)
    _begin_block = blocking(AsyncConsumer._begin_block, undo=_LoopThreadConsumer.undo)
    _give_back = on_loop(AsyncConsumer._give_back)
    _use_deserializers = on_loop(AsyncConsumer._use_deserializers)
    _deserializer = on_loop(AsyncConsumer._deserializer)
    _is_typed = on_loop(AsyncConsumer._is_typed)
    _rewind = on_loop(AsyncConsumer._rewind)

    # --- for confluent-kafka's API ----------------------------------------------------------------

    def _keep_latest_uncommitted(self) -> None:
        self._client._core.starting_offsets.commits_latest = False

    def _commit_stored_offsets_automatically(self) -> None:
        self._client._core.auto_commit.enable_for_stored_offsets()

    def _store_offset(self, name: TopicPartition, offset: int) -> None:
        """Keep an offset until a seek, or until the partition is given up. Programs call this for
        each record, so it does not wait for the loop thread."""
        if (partition := self._client._core.fetcher.partitions.get(name)) is not None:
            partition.stored = OffsetAndEpoch(offset)

    def _stored_offsets(self) -> dict[TopicPartition, int]:
        partitions = self._client._core.fetcher.partitions.copy()
        stored = {name: partition.stored for name, partition in partitions.items()}
        return {name: position.offset for name, position in stored.items() if position}

    # --- reading --------------------------------------------------------------------------------

    def process(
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
        """Call ``handler`` for each record in order, until ``stop`` is called or a signal arrives.

        The handler runs in the calling thread. A record is committed only after the handler has
        returned, whatever enable.auto.commit says. If the handler or a deserializer raises an
        exception, the record is retried after ``retry_delay``, and only its partition waits. Each
        further delay is four times as long, up to ``retry_delay_max``. ``RetryJob`` chooses the
        delay, and ``RejectJob`` skips the remaining attempts.

        After ``max_attempts``, this commits the earlier records and raises the exception. With
        ``dead_letters``, it moves the record to that topic instead, or with True to
        ``TOPIC.failed``, and continues. The topic is created if necessary. Outages are retried
        without a limit. Errors that no retry fixes, such as PermissionDeniedError, are raised.

        In the main thread, SIGTERM and Ctrl-C act like ``stop``, unless the program has its own
        handlers for them. The handler is then interrupted after ``shutdown_timeout``, or by a
        second signal. Durations are seconds, timedeltas, or text such as ``"90s"``.
        """
        RECORD_HANDLERS.check(handler, may_be_async=False)
        arguments = check_arguments(
            dead_letters, max_attempts, retry_delay, retry_delay_max, shutdown_timeout
        )
        runner = BlockingRunner(ProcessSession(self._client, arguments), handler)
        self._check_at = 0.0  # The loop thread then rejects the handler's own polls.
        try:
            runner.run(self._thread, handle_signals=handle_signals)
        except ClientClosedError:
            if not self._client._was_stopped:
                raise

    def __iter__(self) -> Iterator[ConsumerRecord[V]]:
        """Iterate over records indefinitely. Raises partition and group errors."""
        while True:
            chunk = self._next_chunk(None)
            iterator = iter(()) if chunk is None else chunk.iterator
            check_at, now = self._check_at, Real.monotonic
            for record in iterator:
                yield record
                if now() >= check_at:
                    self._thread.run(self._client.check_session())
                    check_at = Real.monotonic() + YIELD_INTERVAL_S

    def __next__(self) -> ConsumerRecord[V]:
        """Same as ``getone``, for ``next(consumer)``."""
        return self.getone()

    def getone(self) -> ConsumerRecord[V]:
        """Return the next record, waiting without a time limit."""
        record = self.poll(None)
        assert record is not None
        return record

    def poll(self, timeout: float | None = None) -> ConsumerRecord[V] | None:
        """Return the next record, or None after ``timeout`` seconds.

        The default is no time limit.
        """
        deadline = None if timeout is None else Real.monotonic() + timeout
        chunk = self._buffered()
        while True:
            if chunk is not None:
                chunk.one_by_one = True
                left = length_hint(chunk.iterator)
                try:
                    record = next(chunk.iterator, None)
                except BaseException:  # An interrupt may arrive after the record was taken.
                    chunk.go_back(left)
                    raise
                if record is not None:
                    return record
            chunk = self._next_chunk(None if deadline is None else deadline - Real.monotonic())
            if chunk is None:
                return None

    def getmany(
        self, *, timeout_ms: int | None = 0, max_records: int | None = None
    ) -> dict[TopicPartition, list[ConsumerRecord[V]]]:
        """Return the available records, grouped by partition.

        This waits up to ``timeout_ms`` for the first record, or indefinitely if that is None. It
        returns at most ``max_records`` records, which defaults to max.poll.records.
        """
        chunk = self._buffered()
        limit = self._max_poll_records if max_records is None else max_records
        if chunk is not None and limit > 0 and (records := self._take(chunk, limit)):
            return {chunk.partition.name: records}
        found = self._client.getmany(timeout_ms=timeout_ms, max_records=max_records)
        return self._run(found, self._client.undo)

    def consume(
        self, num_messages: int = 1, timeout: float | None = None
    ) -> list[ConsumerRecord[V]]:
        """Return ``num_messages`` records, or fewer after ``timeout`` seconds.

        The default is no time limit.
        """
        chunk = self._buffered()
        if chunk is not None and 0 < num_messages <= length_hint(chunk.iterator):
            records = self._take(chunk, num_messages)
            if records:
                return records
        return self._run(self._client.consume(num_messages, timeout), self._client.undo)

    if TYPE_CHECKING:  # `blocking` loses the type of the values.

        def consume_batch(self, timeout: float | None = None) -> ConsumerBatch[V] | None:
            """Return the records of one batch as columns."""

        def consume_batches(
            self, timeout: float | None = None, *, keys: bool = True, headers: bool = True
        ) -> list[ConsumerBatch[V]]:
            """Return several batches as columns."""

    else:
        consume_batch = blocking(AsyncConsumer.consume_batch, undo=_LoopThreadConsumer.undo)
        consume_batches = blocking(AsyncConsumer.consume_batches, undo=_LoopThreadConsumer.undo)
    consume_arrow = blocking(AsyncConsumer.consume_arrow, undo=_LoopThreadConsumer.undo)

    def _buffered(self) -> RecordChunk | None:
        """Return the buffered records, or None if a call to the loop thread is due."""
        return self._client.chunk if Real.monotonic() < self._check_at else None

    def _take(self, chunk: RecordChunk, count: int) -> list[ConsumerRecord]:
        """Take buffered records. If this is interrupted, they remain buffered."""
        left = length_hint(chunk.iterator)
        try:
            return chunk.take_more(count)
        except BaseException:
            chunk.go_back(left)
            raise

    def _next_chunk(self, timeout: float | None) -> RecordChunk | None:
        """Wait for records. Returns None on a timeout."""
        return self._run(self._client.next_chunk(milliseconds(timeout)))

    def _run[T](
        self, coroutine: Coroutine[Any, Any, T], undo: Callable[[], object] = lambda: None
    ) -> T:
        """Run a coroutine on the loop thread, which also checks the group session.

        ``undo`` has the same meaning as in ``LoopThread.run``.
        """
        check_at = Real.monotonic() + YIELD_INTERVAL_S
        # If this call is interrupted, the next one must also go through the loop thread, which may
        # first rewind the position.
        self._check_at = 0.0
        result = self._thread.run(coroutine, undo)
        # Make no more calls from here on, because an interrupt would lose the result.
        self._check_at = check_at
        return result
