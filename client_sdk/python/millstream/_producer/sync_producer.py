"""``Producer``: sends records from any thread, without an event loop."""

import sys
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from threading import get_ident
from types import TracebackType
from typing import Any, Self, Unpack

from millstream._client.async_client import AsyncClient
from millstream._client.clock import Clock, Real
from millstream._client.config import ProducerConfig
from millstream._client.exit_timeout import exit_timeout
from millstream._client.fork import watch_forks
from millstream._client.loop_thread import LoopThread
from millstream._client.malloc import tune_malloc
from millstream._client.options import ProducerOptions
from millstream._client.retry import Random
from millstream._client.unsupported_names import UnsupportedProducerNames
from millstream._errors import MillstreamError, TimedOutError
from millstream._producer.at_exit import send_the_last, watch_exit
from millstream._producer.batch import Batch, DeliveryCallback, RecordMetadata
from millstream._producer.callbacks import DueCallbacks
from millstream._producer.core import ProducerCore
from millstream._producer.dispatcher import Dispatcher
from millstream._producer.frames import is_running
from millstream._producer.intake import HeadersInput, Place
from millstream._producer.receipt import Flushed, Receipt, Receipts
from millstream._producer.record_input import check_many


class Producer(UnsupportedProducerNames):
    """Sends records in batches; delivers every record once and in order.

    The constructor connects; use the producer in a ``with`` statement, or ``close`` it.
    Thread-safe. Pass the keys of ``ProducerConfig`` as keywords or, in Kafka's spelling, as a
    mapping.

    The constructor raises InvalidConfigError and UnsupportedCodecError, and UnavailableError or
    TimedOutError if no broker answers within default.api.timeout.ms.
    """

    def __init__(
        self,
        config: Mapping[str, Any] | None = None,
        /,
        *,
        clock: Clock | None = None,
        chance: Random | None = None,
        thread: LoopThread | None = None,
        **options: Unpack[ProducerOptions],
    ) -> None:
        self._config = ProducerConfig.resolve(config, **options)
        if self._config.tune_malloc:
            tune_malloc()
        client = AsyncClient(self._config, clock=clock, random=chance)
        self._core = ProducerCore(self._config, client.cluster, client.clock, client.random)
        self._accumulator = self._core.accumulator
        self._now_ms = client.now_ms
        # Callbacks of finished batches. These keep their part of buffer.memory, so that a program
        # that never polls is stopped by that limit.
        self._due: deque[DueCallbacks] = deque()
        # Gets an item for each of them, and one at the end. Not a condition: a signal handler may
        # wait while the thread that it interrupts holds its lock.
        self._news: SimpleQueue[None] = SimpleQueue()
        self._dispatcher = Dispatcher(self._core, client, self._done)
        self._accumulator.on_ready = self._accumulator.on_full = self._wake
        self._thread = thread or LoopThread()
        if thread is None:
            self._thread.begin(self._dispatcher.start())
        else:  # its owner may try again
            thread.run(self._dispatcher.start())
        watch_forks(self)
        watch_exit(self)

    @classmethod
    def from_config(cls, config: Mapping[str, Any], **options: Unpack[ProducerOptions]) -> Self:
        """Create a producer from a mapping with Kafka's keys (``{"bootstrap.servers": "…"}``)."""
        return cls(config, **options)

    # ---- closing

    def close(self, timeout: float | None = None) -> None:
        """Send all waiting records, for at most ``timeout`` seconds (None: no limit), then stop.

        Records that are still unacknowledged then fail with PurgedError. Calls all pending
        callbacks. May be called twice.
        """
        self._thread.end(self._dispatcher.close(timeout))
        self._news.put(None)
        self._run_callbacks()

    def on_fork(self) -> None:
        """The process forked: the parent calls the callbacks."""
        self._due.clear()

    def on_exit(self) -> None:
        """The program ends without having closed the producer."""
        with suppress(MillstreamError):  # it cannot be used any more
            self._dispatcher.check()
            left = _records(self._core.sender.pending())
            if left:
                self._thread.may_rest = not send_the_last(left, self.flush)

    def __enter__(self) -> Self:
        """The producer itself."""
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Send all waiting records, then stop; on Ctrl-C within a second."""
        self.close(exit_timeout(error))

    # ---- sending

    def send(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: HeadersInput = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> Receipt:
        """Queue a record; returns its receipt before the record is delivered.

        Waits only for the topic's metadata on first use, and while ``buffer.memory`` is used up.
        Values and keys are bytes, text (sent as UTF-8) or None; headers are a mapping or pairs.
        Raises RecordTooLargeError, UnknownTopicError, UnknownPartitionError, ClientClosedError,
        ForkedError, and after max.block.ms BufferFullError or TimedOutError; nothing was sent then.
        """
        place = self._core.append(topic, value, key, headers, partition, timestamp_ms)
        if place is None:
            place = self._append_later(topic, value, key, headers, partition, timestamp_ms)
        return Receipt(place)

    def send_and_wait(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: HeadersInput = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> RecordMetadata:
        """Send a record and wait until it is delivered. Raises like ``send``, or why it failed."""
        return self.send(topic, value, key, headers, partition, timestamp_ms).result()

    def produce(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        partition: int | None = None,
        on_delivery: DeliveryCallback | None = None,
        timestamp: int | None = None,
        headers: HeadersInput = None,
        callback: DeliveryCallback | None = None,
    ) -> None:
        """Queue a record, like confluent-kafka's ``produce``: ``poll``, ``flush`` and ``close``
        call ``on_delivery(error, metadata)`` once the record was delivered or has failed.
        ``callback`` is another name for ``on_delivery``.

        ``timestamp``: milliseconds since 1970 UTC. Does not wait when ``buffer.memory`` is used up,
        but raises BufferFullError (a BufferError): ``poll``, then try again. Otherwise raises like
        ``send``.
        """
        on_delivery = on_delivery or callback
        place = self._core.append(topic, value, key, headers, partition, timestamp, on_delivery)
        if place is None:
            self._dispatcher.check()
            if topic in self._accumulator.topics:
                self._thread.call_soon(self._dispatcher.schedule)
                raise self._core.buffer_full()
            self.partitions_for(topic)
            self.produce(topic, value, key, partition, on_delivery, timestamp, headers)

    def send_many(
        self,
        topic: str,
        values: Sequence[Any],
        keys: Sequence[Any] | None = None,
        partition: int | None = None,
    ) -> Receipts:
        """Queue many records in one call, several times faster than one by one. Values and keys may
        also be columns of Arrow, pandas, Polars or NumPy.

        Returns one receipt for all of them; raises like ``send``. If it raises, the first records
        may already be queued (``flush`` waits for them).
        """
        values, keys = check_many(*self._core.serialize_many(values, keys))
        receipts = Receipts()
        done = 0
        deadline_ms = self._now_ms() + self._config.max_block_ms
        while done < len(values):
            self._dispatcher.check()
            returned = self._accumulator.returned
            taken = self._accumulator.intake.append_many(
                topic, values, keys, partition, done, lambda *run: receipts.runs.append(run)
            )
            done += taken
            if taken:
                deadline_ms = self._now_ms() + self._config.max_block_ms
            if done < len(values):
                self._thread.run(self._dispatcher.make_ready(topic, deadline_ms, returned))
        receipts.count = done
        return receipts

    def partitions_for(self, topic: str) -> list[int]:
        """The partition numbers of a topic. Raises UnknownTopicError or TimedOutError."""
        self._dispatcher.check()
        if topic not in self._accumulator.topics:
            self._thread.run(self._dispatcher.add_topic(topic, self._config.max_block_ms))
        return [p.partition for p in self._accumulator.topics[topic].info.partitions]

    def poll(self, timeout: float = 0.0) -> int:
        """Call all pending callbacks; waits up to ``timeout`` seconds for the first one.

        Returns how many were called.
        """
        deadline = Real.monotonic() + timeout
        woken = False
        while not (self._due or self._dispatcher.closed):
            left = deadline - Real.monotonic()
            if left <= 0:
                break
            with suppress(Empty):
                self._news.get(timeout=left)
                woken = True
        if woken and self._dispatcher.closed:
            self._news.put(None)  # for other threads that poll
        return self._run_callbacks()

    def flush(self, timeout: float | None = None) -> Flushed:
        """Send everything queued so far without delay, wait until all of it is delivered, and call
        all pending callbacks.

        Returns how many records are still unacknowledged: more than zero only after ``timeout``
        seconds. Its attribute ``failed`` is the number of records that failed since the last flush;
        receipts and callbacks say why.
        """
        self._dispatcher.check()
        try:
            self._thread.run(self._dispatcher.flush(timeout))
        except TimedOutError:
            pass
        self._run_callbacks()
        return self._core.flushed()

    def purge(self, *, in_queue: bool = True, in_flight: bool = True) -> None:
        """Drop unacknowledged records; they fail with PurgedError.

        Records in flight may still have been appended (``error.indeterminate``).
        """
        self._dispatcher.check()
        self._thread.call(lambda: self._dispatcher.purge(in_queue=in_queue, in_flight=in_flight))

    def __len__(self) -> int:
        """Number of records that are unacknowledged, or whose callback was not called yet."""
        return _records(self._core.sender.pending()) + sum(due.left for due in tuple(self._due))

    def __bool__(self) -> bool:
        """Always True; without this an empty producer would be false, because it has a length."""
        return True

    # ---- waiting

    def _append_later(self, topic: str, *record: Any) -> Place:
        deadline_ms = self._now_ms() + self._config.max_block_ms
        while True:
            returned = self._accumulator.returned
            place = self._core.append(topic, *record)
            if place is not None:
                return place
            self._thread.run(self._dispatcher.make_ready(topic, deadline_ms, returned))

    def _run_callbacks(self) -> int:
        """Call all pending callbacks in this thread; returns how many."""
        count = 0
        while waiting := [due for due in tuple(self._due) if not _is_called(due)]:
            count += sum(map(self._call, waiting))
        return count

    def _call(self, due: DueCallbacks) -> int:
        if _is_called(due):
            return 0
        due.running = get_ident()
        try:
            count = due.run()
        finally:
            due.running = 0
        self._accumulator.release(due.batch)  # first: an interrupt may come
        with suppress(ValueError, Empty):
            self._due.remove(due)
            self._news.get_nowait()
        self._thread.call_soon(self._dispatcher.memory_freed)
        return count

    def _wake(self) -> None:
        """There is something to send. Called by the thread that appends."""
        self._thread.call_soon(self._dispatcher.schedule)

    def _done(self, batch: Batch) -> None:
        """A batch was delivered or has failed. Called on the loop."""
        if batch.callbacks:
            self._due.append(DueCallbacks(batch))
            self._news.put(None)
        else:
            self._accumulator.release(batch)
            self._dispatcher.memory_freed()


def _is_called(due: DueCallbacks) -> bool:
    """True if another thread calls these, or one of them polls. What an interrupted call has left
    does not count."""
    if due.running != get_ident():
        return due.running != 0
    return is_running(_CALL, sys._getframe(2))


_CALL = (Producer._call.__code__,)


def _records(batches: list[Batch]) -> int:
    return sum(batch.size for batch in batches)


def connection_error(producer: Producer) -> MillstreamError | None:
    """Why a producer cannot reach the cluster, or None. It sends nothing until it can."""
    return producer._dispatcher.connection_error
