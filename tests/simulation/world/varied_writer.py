"""A writer that uses every public call of the producer, and cancels some of them."""

import asyncio
from contextlib import suppress
from typing import Any

from millstream import AsyncProducer, MillstreamError, RecordMetadata, TimedOutError
from tests.checker.history import Outcome, Send
from tests.simulation.world.clients import Writer

_CANCELLED = "CANCELLED"
_PATIENCE_S = (0.0, 0.002, 0.02, 0.5, 30.0)


class VariedWriter(Writer):
    """Also checks that ``flush`` and ``close`` return only after they have reported each record."""

    def _producer(self, **settings: Any) -> AsyncProducer:
        # The records with a callback that were sent since the last flush.
        self._with_callbacks: list[Send] = []
        # With little memory, sends often wait.
        return super()._producer(buffer_memory=16_384, batch_size=4_096, **settings)

    async def _send(self, producer: AsyncProducer, partition: int) -> None:
        random = self.process.random
        calls = {
            self._send_one: 4,
            self._send_nowait: 8,
            self._send_and_wait: 2,
            self._send_many: 3,
            self._flush: 2,
            self._purge: 1,
        }
        (call,) = random.choices(list(calls), list(calls.values()))
        self.world.count(f"writer{call.__name__}")
        sends: list[Send] = []
        try:
            async with asyncio.timeout(random.choice(_PATIENCE_S)):
                await call(producer, partition, sends)
        except MillstreamError as error:
            for send in sends:
                self._failed(send, error)
        except TimeoutError:
            self.world.count("writer_calls_cancelled")
            for send in sends:
                self.history.unknown(send, _CANCELLED, self.world.loop.now)

    def _new_record(self, partition: int, sends: list[Send]) -> str:
        """Return the value of a new record, and add it to the history and to ``sends``."""
        send, value = self._invoke(partition)
        sends.append(send)
        return value

    async def _send_one(self, producer: AsyncProducer, partition: int, sends: list[Send]) -> None:
        value = self._new_record(partition, sends)
        receipt = await producer.send(self.topic, value, partition=partition)
        self.process.spawn(self._note(sends[0], receipt))

    async def _send_and_wait(
        self, producer: AsyncProducer, partition: int, sends: list[Send]
    ) -> None:
        value = self._new_record(partition, sends)
        self._succeeded(
            sends[0], await producer.send_and_wait(self.topic, value, partition=partition)
        )

    async def _send_nowait(
        self, producer: AsyncProducer, partition: int, sends: list[Send]
    ) -> None:
        def on_delivery(error: MillstreamError | None, metadata: RecordMetadata) -> None:
            (send,) = sends
            if send.outcome is not Outcome.OPEN:
                self.history.note_anomaly("reported-twice", f"{send.key}: {send.value}")
            elif error is None:
                self._succeeded(send, metadata)
            else:
                self._failed(send, error)

        await producer.partitions_for(self.topic)
        value = self._new_record(partition, sends)
        producer.send_nowait(self.topic, value, partition=partition, on_delivery=on_delivery)
        self._with_callbacks += sends

    async def _send_many(self, producer: AsyncProducer, partition: int, sends: list[Send]) -> None:
        count = self.process.random.choice((1, 3, 8))
        values = [self._new_record(partition, sends) for _ in range(count)]
        try:
            receipts = await producer.send_many(self.topic, iter(values), partition=partition)
        except MillstreamError as error:
            error.indeterminate = True  # The first records may be buffered.
            raise
        self.process.spawn(self._note_many(sends, receipts))

    async def _note_many(self, sends: list[Send], receipts: Any) -> None:
        try:
            for send, metadata in zip(sends, await receipts, strict=True):
                self._succeeded(send, metadata)
        except MillstreamError:
            errors = dict(receipts.errors())
            for index, send in enumerate(sends):
                if index in errors:
                    self._failed(send, errors[index])
                else:  # Only the failures of such a call are available.
                    self.history.unknown(send, "", self.world.loop.now)

    async def _flush(self, producer: AsyncProducer, *_: object) -> None:
        with suppress(TimedOutError):
            await producer.flush(self.process.random.choice((None, 0.01)))
            self._check_reported("flush")

    async def _purge(self, producer: AsyncProducer, *_: object) -> None:
        random = self.process.random
        await asyncio.sleep(random.uniform(0, 0.01))
        producer.purge(in_queue=random.random() < 0.7, in_flight=random.random() < 0.7)
        await self._flush(producer)

    def _keeps_producer(self) -> bool:
        return super()._keeps_producer() and self.process.random.random() > 0.03

    async def _close(self, producer: AsyncProducer) -> None:
        """Close from two tasks at once."""

        async def close() -> None:
            with suppress(MillstreamError):  # Nothing reads the receipts of a cancelled call.
                await producer.close()

        first = self.process.spawn(close())
        await asyncio.sleep(0)
        await close()
        self._check_reported("close")
        await first

    def _check_reported(self, call: str) -> None:
        sends, self._with_callbacks = self._with_callbacks, []
        for send in sends:
            if send.outcome is Outcome.OPEN:
                text = f"{call} has returned before the callback of {send.key}: {send.value}"
                self.history.note_anomaly("not-reported", text)
