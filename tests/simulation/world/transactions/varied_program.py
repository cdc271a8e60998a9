"""A transactional program that uses every public call of transactions, and cancels some of them."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

from millstream import AsyncConsumer, AsyncProducer, MillstreamError, TimedOutError
from tests.simulation.world.transactions.ledger import Incarnation, Ledger, Transaction
from tests.simulation.world.transactions.sdk_program import Rollback, SdkProgram

_PATIENCE_S = (0.005, 0.05, 0.3, None, None, None)


class _RecordingProducer(AsyncProducer):
    """Records the results of commits and aborts, including those that ``process`` makes."""

    ledger: Ledger
    # The open transaction, once it has a record.
    current: Transaction | None = None

    async def commit_transaction(self, timeout: float | None = None) -> None:
        if (transaction := self.current) is None:
            await super().commit_transaction(timeout)
            return
        self.ledger.commit_requested(transaction)
        try:
            await super().commit_transaction(timeout)
        except MillstreamError as error:
            if not error.indeterminate:
                self.ledger.answered(transaction, committed=False)
            raise
        self.ledger.answered(transaction, committed=True)
        self.current = None

    async def abort_transaction(self, timeout: float | None = None) -> None:
        transaction, self.current = self.current, None
        await super().abort_transaction(timeout)
        if transaction is not None:
            self.ledger.answered(transaction, committed=False)


class VariedProgram(SdkProgram):
    """Each step is a ``with`` block, a series of single calls, or a call of ``process``."""

    producer_class = _RecordingProducer

    async def _work(
        self, incarnation: Incarnation, producer: Any, consumer: AsyncConsumer | None
    ) -> None:
        producer.ledger, self._incarnation = self._ledger, incarnation
        random = self.process.random
        ways = (self._block, self._single_calls, self._process)
        way = random.choice(ways if consumer is not None else ways[:2])
        self._stage.world.count(f"program{way.__name__}")
        try:
            async with asyncio.timeout(random.choice(_PATIENCE_S)):
                await way(producer, consumer)
        except MillstreamError:
            raise
        except TimeoutError:
            self._stage.world.count("program_calls_cancelled")

    async def _block(self, producer: _RecordingProducer, consumer: AsyncConsumer | None) -> None:
        records = await self._poll(consumer)
        async with producer.transaction(consumer):
            await self._handle(producer, *records)

    async def _single_calls(
        self, producer: _RecordingProducer, consumer: AsyncConsumer | None
    ) -> None:
        records = await self._poll(consumer)
        try:
            await producer.begin_transaction()
            await self._handle(producer, *records)
            if consumer is not None:
                await producer.send_offsets(consumer)
            with suppress(TimedOutError):
                return await producer.commit_transaction(self.process.random.choice((0.002, 1)))
            await producer.commit_transaction()
        except BaseException:
            with suppress(MillstreamError):
                await producer.abort_transaction(self.process.random.choice((0.002, None)))
            raise

    async def _process(self, producer: _RecordingProducer, consumer: AsyncConsumer) -> None:
        async def handle(record: Any) -> None:
            await self._handle(producer, record, share=0.05)

        async def on_error(record: Any, _: Exception) -> None:
            await self._handle(producer, record, share=0)

        until_s = self._ledger.now_s() + 0.5
        stop = SimpleNamespace(is_set=lambda: self._ledger.now_s() > until_s)
        await producer.process(consumer, handle, on_error=on_error, max_attempts=2, stop=stop)

    async def _poll(self, consumer: AsyncConsumer | None) -> list[Any]:
        taken = {} if consumer is None else await consumer.getmany(timeout_ms=300)
        return [record for records in taken.values() for record in records]

    async def _handle(self, producer: _RecordingProducer, *records: Any, share: float = 1) -> None:
        """Send the output for some records. ``share`` scales the pause and the chance to fail."""
        plan, random = self._plan, self.process.random
        transaction = producer.current = producer.current or self._ledger.begin(self._incarnation)
        for record in records:
            place = record.topic, record.partition
            transaction.inputs.append((place, record.offset))
            self._ledger.read(self.name, place, record.offset, record.value)
        for write, value in self._stage.new_writes(transaction, plan, random):
            topic, partition = write.place
            if random.random() < 0.1 * share:
                metadata = await producer.send_and_wait(topic, value, write.key, None, partition)
                self._ledger.acknowledged(write, metadata.offset)
            else:
                receipt = await producer.send(topic, value, write.key, None, partition)
                self.process.spawn(self._note(write, receipt))
        await asyncio.sleep(random.uniform(0, plan.work_s * share))
        if random.random() < 0.1 * share:
            producer.purge()
        if random.random() < 0.2 * share:
            await producer.flush()
        if random.random() < plan.abort_share * share:
            raise Rollback
