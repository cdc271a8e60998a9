"""A transactional program that uses the Python SDK: a producer, or a processor in a group."""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from millstream import (
    AsyncConsumer,
    AsyncProducer,
    ConsumerRecord,
    LogTruncatedError,
    MillstreamError,
    TopicPartition,
)
from millstream._client.transaction_input import BLOCK_FORM
from tests.simulation.world.clients import client_process, opener
from tests.simulation.world.plan import ProgramPlan
from tests.simulation.world.transactions.ledger import Incarnation, Transaction, Write
from tests.simulation.world.transactions.programs import GROUP_ID, Stage

_RETRY_S = 0.1


class Rollback(Exception):
    """The application decides against its transaction."""


def offsets_after(records: Iterable[ConsumerRecord]) -> dict[TopicPartition, int]:
    """Return the offsets that commit these records."""
    return {TopicPartition(one.topic, one.partition): one.offset + 1 for one in records}


class SdkProgram:
    """Implements ``Instance``. It continues after every error that is not fatal."""

    producer_class = AsyncProducer

    def __init__(self, stage: Stage, plan: ProgramPlan) -> None:
        self._stage = stage
        self._ledger = stage.ledger
        self._plan = plan
        self.name = f"{plan.transactional_id}#{next(stage.numbers)}"
        self.process = client_process(stage.world, self.name)
        self._leaving = False
        self._has_polled = False
        self._last_error = ""

    def __str__(self) -> str:
        return self._last_error

    def start(self) -> None:
        """See ``Instance``."""
        self.process.spawn(self._main())

    def leave(self) -> None:
        """See ``Instance``."""
        self._leaving = True

    def _options(self) -> dict[str, Any]:
        world = self._stage.world
        return {
            "bootstrap_servers": ",".join(machine.address for machine in world.brokers),
            "request_timeout_ms": 3_000,
            "default_api_timeout_ms": self._plan.patience_ms,
            "tune_malloc": False,
            "clock": self.process,
            "chance": self.process.random,
            "open_channel": opener(world, self.process),
        }

    def _consumer(self) -> AsyncConsumer | None:
        if (member := self._plan.member) is None:
            return None
        consumer = AsyncConsumer(
            group_id=GROUP_ID,
            enable_auto_commit=False,
            session_timeout_ms=member.session_timeout_ms,
            max_poll_interval_ms=member.max_poll_interval_ms,
            **self._options(),
        )
        consumer.subscribe([self._stage.plan.topics[0].name])
        return consumer

    async def _main(self) -> None:
        producer = self.producer_class(
            transactional_id=self._plan.transactional_id,
            transaction_timeout_ms=self._plan.timeout_ms,
            linger_ms=5,
            delivery_timeout_ms=self._plan.patience_ms,
            max_block_ms=self._plan.patience_ms,
            **self._options(),
        )
        consumer = self._consumer()
        incarnation = self._ledger.new_producer(self._plan.transactional_id)
        with suppress(MillstreamError):
            await producer.start()
            await producer.init_transactions()
            incarnation.ready_s = self._ledger.now_s()
            while not self._leaving:
                await self._step(incarnation, producer, consumer)
        for client in filter(None, (consumer, producer)):
            with suppress(MillstreamError):
                await client.close()
        self.process.loop.call_in(0, self.process.kill)

    async def _step(
        self, incarnation: Incarnation, producer: AsyncProducer, consumer: AsyncConsumer | None
    ) -> None:
        """Run one transaction. Raises MillstreamError if the producer cannot continue."""
        try:
            await asyncio.sleep(self.process.random.expovariate(1 / self._plan.pause_s))
            await self._work(incarnation, producer, consumer)
        except Rollback:
            self._stage.world.count("transactions_rolled_back")
        except LogTruncatedError as error:
            topic, _, number = error.details["partition"].rpartition("-")
            place = TopicPartition(topic, int(number))
            consumer.seek(place, int(error.details["truncated_offset"]))
        except MillstreamError as error:
            if BLOCK_FORM in str(error):
                raise AssertionError(f"a correct block was rejected: {error}") from error
            self._last_error = str(error)
            self._stage.world.count(f"transaction_error_{error.code}")
            if error.fatal:
                raise
            await asyncio.sleep(_RETRY_S)

    async def _work(
        self, incarnation: Incarnation, producer: AsyncProducer, consumer: AsyncConsumer | None
    ) -> None:
        """Run a block that polls, or poll and then name the offsets."""
        ledger, plan, random = self._ledger, self._plan, self.process.random
        names_offsets = consumer is not None and (
            self._must_name_offsets(consumer) or random.random() < 0.5
        )
        taken = await self._poll(consumer) if names_offsets else []
        block = producer.transaction(None if names_offsets else consumer, timeout=0.3)
        transaction = ledger.begin(incarnation)
        try:
            async with block as records:
                taken += records
                has_output = consumer is None or bool(taken)
                if has_output:
                    self._note_inputs(transaction, taken)
                    await self._send_output(transaction, producer)
                if names_offsets:
                    await producer.send_offsets(consumer, offsets_after(taken))
                if not has_output:  # Even a zombie can commit an empty transaction.
                    return
                if names_offsets:
                    await asyncio.sleep(random.uniform(0, plan.work_s))
                if random.random() < plan.abort_share:
                    raise Rollback
                ledger.commit_requested(transaction)
        except MillstreamError as error:
            if not error.indeterminate:
                ledger.answered(transaction, committed=False)
            raise
        ledger.answered(transaction, committed=True)
        self._stage.world.count("transactions_committed")

    def _must_name_offsets(self, consumer: AsyncConsumer) -> bool:
        """True if an abort may have left records uncommitted, which a block would reject. An abort
        rewinds only a consumer that the producer already knows."""
        return self._has_polled and not consumer._core.transaction_offsets.is_attached

    async def _poll(self, consumer: AsyncConsumer | None) -> list[ConsumerRecord]:
        if consumer is None:
            return []
        self._has_polled = True
        taken = await consumer.getmany(timeout_ms=300)
        return [record for records in taken.values() for record in records]

    def _note_inputs(self, transaction: Transaction, records: Iterable[ConsumerRecord]) -> None:
        for record in records:
            place = record.topic, record.partition
            transaction.inputs.append((place, record.offset))
            self._ledger.read(self.name, place, record.offset, record.value)

    async def _send_output(self, transaction: Transaction, producer: AsyncProducer) -> None:
        plan, random = self._plan, self.process.random
        for _ in range(random.choice((1, 1, 2))):
            for write, value in self._stage.new_writes(transaction, plan, random):
                topic, partition = write.place
                headers = self._stage.world.tokens.headers(random)
                receipt = await producer.send(
                    topic, value, key=write.key, headers=headers, partition=partition
                )
                self.process.spawn(self._note(write, receipt))
            await asyncio.sleep(random.uniform(0, plan.work_s))

    async def _note(self, write: Write, receipt: Any) -> None:
        with suppress(MillstreamError):
            self._ledger.acknowledged(write, (await receipt).offset)
