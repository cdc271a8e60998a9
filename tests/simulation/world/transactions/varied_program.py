"""A transactional program that uses every public call of transactions, and cancels some of them.

It also makes the mistakes after which the SDK must not commit (invariant 71, blocks and sends).
"""

import asyncio
from contextlib import suppress
from itertools import islice
from operator import length_hint
from types import SimpleNamespace
from typing import Any

from millstream import (
    AsyncConsumer,
    AsyncProducer,
    InvalidTransactionStateError,
    MillstreamError,
    TimedOutError,
)
from tests.simulation.world.transactions.ledger import Incarnation, Ledger, Transaction
from tests.simulation.world.transactions.sdk_program import Rollback, SdkProgram, offsets_after

_PATIENCE_S = (0.005, 0.05, 0.3, None, None, None)
_MISTAKE_SHARE = 0.3
_OVERSIZE_BYTES = 2 << 20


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
        ways = [self._single_calls]
        if consumer is None:
            ways += [self._block]
        elif not self._must_name_offsets(consumer):
            ways += [self._block, self._block, self._process]
        way = random.choice(ways)
        self._stage.world.count(f"program{way.__name__}")
        try:
            async with asyncio.timeout(random.choice(_PATIENCE_S)):
                await way(producer, consumer)
        except MillstreamError:
            raise
        except TimeoutError:
            self._stage.world.count("program_calls_cancelled")

    async def _block(self, producer: _RecordingProducer, consumer: AsyncConsumer | None) -> None:
        random = self.process.random
        options = {
            "max_records": random.choice((None, 1, 3, 50)),
            "timeout": random.choice((0, 0.05, 0.3, 1.0)),
        }
        left = 0
        try:
            async with producer.transaction(consumer, **options) as records:
                count = length_hint(records)
                assert count <= (options["max_records"] or count)
                left = random.randint(1, count) if count and self._errs() else 0
                transaction = await self._handle(producer, *islice(records, count - left))
                if left:
                    transaction.mistake = f"its block has left {left} records untaken"
        except InvalidTransactionStateError:
            if not left:
                raise
            self._stage.world.count("program_left_records")

    def _errs(self, share: float = 1) -> bool:
        return self.process.random.random() < _MISTAKE_SHARE * share

    async def _block_after_poll(
        self, producer: _RecordingProducer, consumer: AsyncConsumer
    ) -> None:
        """The block must fail at its start, and leave the polled records to the program."""
        self._stage.world.count("program_block_after_poll")
        with suppress(InvalidTransactionStateError):
            async with producer.transaction(consumer, timeout=0):
                raise AssertionError("a block has begun after a poll of the program")

    async def _single_calls(
        self, producer: _RecordingProducer, consumer: AsyncConsumer | None
    ) -> None:
        records = await self._poll(consumer)
        try:
            if records and self._errs():
                await self._block_after_poll(producer, consumer)
            await producer.begin_transaction()
            await self._handle(producer, *records)
            if consumer is not None:
                await producer.send_offsets(consumer, offsets_after(records))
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

    async def _handle(
        self, producer: _RecordingProducer, *records: Any, share: float = 1
    ) -> Transaction:
        """Send the output for some records. ``share`` scales the pause and the chance to fail."""
        plan, random = self._plan, self.process.random
        transaction = producer.current = producer.current or self._ledger.begin(self._incarnation)
        self._note_inputs(transaction, records)
        for write, value in self._stage.new_writes(transaction, plan, random):
            topic, partition = write.place
            if random.random() < 0.1 * share:
                metadata = await producer.send_and_wait(topic, value, write.key, None, partition)
                self._ledger.acknowledged(write, metadata.offset)
            else:
                receipt = await producer.send(topic, value, write.key, None, partition)
                self.process.spawn(self._note(write, receipt))
        if self._errs(share / 4):
            await self._ignore_failed_send(producer, transaction)
        await asyncio.sleep(random.uniform(0, plan.work_s * share))
        if random.random() < 0.1 * share:
            producer.purge()
        if random.random() < 0.2 * share:
            await producer.flush()
        if random.random() < plan.abort_share * share:
            raise Rollback
        return transaction

    async def _ignore_failed_send(
        self, producer: _RecordingProducer, transaction: Transaction
    ) -> None:
        topic, _ = transaction.writes[-1].place
        value = self.process.random.choice((object(), bytes(_OVERSIZE_BYTES)))
        try:
            await producer.send(topic, value)
        except MillstreamError, TypeError:
            self._stage.world.count("program_ignored_failed_send")
            transaction.mistake = "one of its sends has failed"
        else:
            raise AssertionError("an invalid record was accepted")
