"""``AsyncProducer``: sends records from an asyncio program."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from threading import get_ident
from types import TracebackType
from typing import Any, Self, Unpack

from millstream._client.async_client import AsyncClient, OpenChannel
from millstream._client.clock import Clock
from millstream._client.config import ProducerConfig
from millstream._client.exit_timeout import exit_timeout
from millstream._client.malloc import tune_malloc
from millstream._client.options import ProducerOptions
from millstream._client.retry import Random
from millstream._client.unsupported_names import UnsupportedProducerNames
from millstream._producer.at_exit import give_up_the_last, watch_exit
from millstream._producer.batch import Batch, DeliveryCallback, RecordMetadata
from millstream._producer.callbacks import DueCallbacks
from millstream._producer.core import ProducerCore
from millstream._producer.dispatcher import Dispatcher
from millstream._producer.intake import HeadersInput, Place
from millstream._producer.receipt import AsyncReceipt, AsyncReceipts, Flushed
from millstream._producer.record_input import check_many


class AsyncProducer(UnsupportedProducerNames):
    """Sends records in batches; delivers every record once and in order.

    Use it as ``async with AsyncProducer(bootstrap_servers="…") as producer``, or call ``start``
    and ``stop``. Call its methods only from the event loop that started it; ``send`` works in those
    of other threads too while that one runs. Pass the keys of ``ProducerConfig`` as keywords or, in
    Kafka's spelling, as a mapping.

    The constructor raises InvalidConfigError and UnsupportedCodecError.
    """

    def __init__(
        self,
        config: Mapping[str, Any] | None = None,
        /,
        *,
        clock: Clock | None = None,
        chance: Random | None = None,
        open_channel: OpenChannel | None = None,
        **options: Unpack[ProducerOptions],
    ) -> None:
        self._config = ProducerConfig.resolve(config, **options)
        self._client = AsyncClient(
            self._config, clock=clock, random=chance, open_channel=open_channel
        )
        client = self._client
        self._core = ProducerCore(self._config, client.cluster, client.clock, client.random)
        self._accumulator = self._core.accumulator
        self._dispatcher = Dispatcher(self._core, client, self._done)
        self._accumulator.on_ready = self._schedule
        self._accumulator.on_full = self._on_full
        # Where it was started. ``send`` only looks whether that event loop runs: to compare it with
        # the caller's takes a system call, which costs more than all else in ``send``.
        self._thread = 0
        self._loop_runs: Callable[[], bool] = bool
        # A batch is full: let the event loop send it before taking more records.
        self._yield_to_loop = False

    @classmethod
    def from_config(cls, config: Mapping[str, Any], **options: Unpack[ProducerOptions]) -> Self:
        """Create a producer from a mapping with Kafka's keys (``{"bootstrap.servers": "…"}``)."""
        return cls(config, **options)

    # ---- starting and stopping

    async def start(self) -> None:
        """Connect. Raises UnavailableError or TimedOutError if no broker answers."""
        if self._config.tune_malloc:
            tune_malloc()
        watch_exit(self)
        await self._dispatcher.start()
        self._thread = get_ident()
        self._loop_runs = asyncio.get_running_loop().is_running

    async def stop(self) -> None:
        """Same as ``close``."""
        await self.close()

    async def close(self, timeout: float | None = None) -> None:
        """Send all waiting records, for at most ``timeout`` seconds (None: no limit), then stop.

        Records that are still unacknowledged then fail with PurgedError. May be called twice.
        """
        if self._client.left_behind:
            self._dispatcher.leave()
        else:
            await self._dispatcher.close(timeout)

    def on_exit(self) -> None:
        """The program ends without having closed the producer."""
        left = sum(batch.size for batch in self._core.sender.pending())
        if left and not self._dispatcher.closed:
            give_up_the_last(left)

    async def __aenter__(self) -> Self:
        """Start."""
        await self.start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Send all waiting records, then stop; on Ctrl-C and cancellation within a second."""
        await self.close(exit_timeout(error))

    # ---- sending

    async def send(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: HeadersInput = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> AsyncReceipt:
        """Queue a record; returns its receipt before the record is delivered.

        Waits only for the topic's metadata on first use, and while ``buffer.memory`` is used up.
        Await the receipt to wait for the delivery. Values and keys are bytes, text (sent as UTF-8)
        or None; headers are a mapping or pairs. Raises RecordTooLargeError, UnknownTopicError,
        UnknownPartitionError, ClientClosedError, and after max.block.ms BufferFullError or
        TimedOutError; nothing was sent then.
        """
        if not self._loop_runs():
            self._check()
        place = self._core.append(topic, value, key, headers, partition, timestamp_ms)
        if place is None:
            place = await self._append_later(topic, value, key, headers, partition, timestamp_ms)
        receipt = AsyncReceipt(place)
        if self._yield_to_loop:
            self._yield_to_loop = False
            await asyncio.sleep(0)
        return receipt

    def send_nowait(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: HeadersInput = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        on_delivery: DeliveryCallback | None = None,
    ) -> AsyncReceipt:
        """Like ``send``, but never waits: raises BufferFullError when ``buffer.memory`` is used up,
        and UnknownTopicError for a topic that was not used yet (call ``partitions_for`` first).

        ``on_delivery(error, metadata)`` is called on the event loop when the record was delivered
        or has failed. Let the event loop run from time to time, or nothing is sent.
        """
        if not self._loop_runs():
            self._check()
        place = self._core.append(topic, value, key, headers, partition, timestamp_ms, on_delivery)
        if place is None:
            self._check()
            if topic not in self._accumulator.topics:
                self._accumulator.add_topic(self._client.cluster.topic(topic))
            raise self._core.buffer_full()
        return AsyncReceipt(place)

    async def send_and_wait(
        self,
        topic: str,
        value: Any = None,
        key: Any = None,
        headers: HeadersInput = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
    ) -> RecordMetadata:
        """Send a record and wait until it is delivered. Raises like ``send``, or why it failed."""
        return await (await self.send(topic, value, key, headers, partition, timestamp_ms))

    async def send_many(
        self,
        topic: str,
        values: Sequence[Any],
        keys: Sequence[Any] | None = None,
        partition: int | None = None,
    ) -> AsyncReceipts:
        """Queue many records in one call, several times faster than one by one. Values and keys may
        also be columns of Arrow, pandas, Polars or NumPy.

        Returns one receipt for all of them; raises like ``send``. If it raises, the first records
        may already be queued (``flush`` waits for them).
        """
        values, keys = check_many(*self._core.serialize_many(values, keys))
        receipts = AsyncReceipts()
        done = 0
        deadline_ms = self._client.now_ms() + self._config.max_block_ms
        while done < len(values):
            self._check()
            returned = self._accumulator.returned
            taken = self._accumulator.intake.append_many(
                topic, values, keys, partition, done, lambda *run: receipts.runs.append(run)
            )
            done += taken
            if taken:
                deadline_ms = self._client.now_ms() + self._config.max_block_ms
                await asyncio.sleep(0)
            if done < len(values):
                await self._dispatcher.make_ready(topic, deadline_ms, returned)
        receipts.count = done
        return receipts

    async def partitions_for(self, topic: str) -> list[int]:
        """The partition numbers of a topic. Raises UnknownTopicError or TimedOutError."""
        self._check()
        if topic not in self._accumulator.topics:
            await self._dispatcher.add_topic(topic, self._config.max_block_ms)
        return [p.partition for p in self._accumulator.topics[topic].info.partitions]

    async def flush(self, timeout: float | None = None) -> Flushed:
        """Send everything queued so far without delay, and wait until all of it is delivered.

        The result's ``failed`` is the number of records that failed since the last flush; receipts
        say why. Raises TimedOutError after ``timeout`` seconds.
        """
        self._check()
        await self._dispatcher.flush(timeout)
        return self._core.flushed()

    def purge(self, *, in_queue: bool = True, in_flight: bool = True) -> None:
        """Drop unacknowledged records; their receipts fail with PurgedError.

        Records in flight may still have been appended (``error.indeterminate``).
        """
        self._check()
        self._dispatcher.purge(in_queue=in_queue, in_flight=in_flight)

    def _check(self) -> None:
        """Raise why the producer cannot be used here, if it cannot."""
        self._dispatcher.check()
        self._client.check_usable()

    async def _append_later(self, topic: str, *record: Any) -> Place:
        deadline_ms = self._client.now_ms() + self._config.max_block_ms
        while True:
            returned = self._accumulator.returned
            place = self._core.append(topic, *record)
            if place is not None:
                return place
            ready = self._dispatcher.make_ready(topic, deadline_ms, returned)
            if get_ident() == self._thread:
                await ready
            else:
                loop = self._dispatcher.loop
                await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(ready, loop))

    def _schedule(self) -> None:
        if get_ident() == self._thread:
            self._dispatcher.schedule()
        else:
            self._dispatcher.loop.call_soon_threadsafe(self._dispatcher.schedule)

    def _on_full(self) -> None:
        self._yield_to_loop = True
        self._schedule()

    def _done(self, batch: Batch) -> None:
        self._accumulator.release(batch)
        self._dispatcher.memory_freed()
        if batch.callbacks:
            DueCallbacks(batch).run()
