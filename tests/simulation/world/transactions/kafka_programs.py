"""Transactional programs of Kafka's protocol: a producer, and processors in both kinds of group."""

import asyncio
from contextlib import suppress
from typing import Any

from tests.simulation.world.clients import client_process
from tests.simulation.world.group_history import Place
from tests.simulation.world.kafka.classic_member import ClassicMember
from tests.simulation.world.kafka.client import KafkaClient
from tests.simulation.world.kafka.fetcher import Fetcher, Position
from tests.simulation.world.kafka.member import KafkaMember, Membership
from tests.simulation.world.kafka.offsets import fetch_positions
from tests.simulation.world.kafka.polling_member import PollingMember
from tests.simulation.world.plan import ProgramPlan
from tests.simulation.world.process import Process
from tests.simulation.world.transactions.kafka_producer import KafkaProducer, ProducerFailed
from tests.simulation.world.transactions.ledger import Transaction
from tests.simulation.world.transactions.programs import GROUP_ID, Stage

_IDLE_S = 0.2
_HEARTBEAT_S = 1.0


class KafkaProgram:
    """Implements ``Instance`` with a producer that reads nothing."""

    def __init__(self, stage: Stage, plan: ProgramPlan) -> None:
        self._plan = plan
        self.name = f"{plan.transactional_id}#{next(stage.numbers)}"
        self.process = client_process(stage.world, self.name)
        self._client = KafkaClient(stage.world, self.process, [t.name for t in stage.plan.topics])
        self.producer = KafkaProducer(stage, plan, self._client)
        self._leaving = False

    def __str__(self) -> str:
        return self._client.last_error

    def start(self) -> None:
        """See ``Instance``."""
        self.process.spawn(self._main())

    def leave(self) -> None:
        """See ``Instance``."""
        self._leaving = True

    async def _main(self) -> None:
        with suppress(ProducerFailed):
            while not self._leaving:
                await self.producer.prepare()
                await self.producer.run(self.producer.begin(), {})
                await asyncio.sleep(self.process.random.expovariate(1 / self._plan.pause_s))
        self.process.loop.call_in(0, self.process.kill)


class _Processor(KafkaMember):
    """Commits its offsets in transactions. It does not check whether it still owns its partitions,
    because the group's coordinator must fence it. The other arguments go to the member."""

    # Old versions can neither ask for stable offsets nor name the member in TxnOffsetCommit.
    needs_newest = True

    def __init__(self, stage: Stage, plan: ProgramPlan, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._stage = stage
        self._program = plan

    def start(self) -> None:
        """See ``Instance``."""
        super().start()
        self._fetcher = Fetcher(self.client, self._findings, read_committed=True)
        # Like Kafka's producer, it has its own connections.
        topics = [topic.name for topic in self._stage.plan.topics]
        client = KafkaClient(self.world, self.process, topics, needs_newest=True)
        self.producer = KafkaProducer(self._stage, self._program, client)

    async def run(self, process: Process) -> None:
        """See ``MemberProgram``."""
        with suppress(ProducerFailed):
            await self.producer.prepare()
            await super().run(process)

    async def commit(self, membership: Membership) -> bool:
        """Commit nothing outside transactions."""
        return False

    async def poll(self, current: Membership) -> None:
        """Fetch once, and process the records in a transaction."""
        await self.producer.prepare()
        if current.places and current.positions is None and (host := await self.find_coordinator()):
            current.positions = await fetch_positions(
                self.client, host, GROUP_ID, current.places, require_stable=True
            )
        if current.positions is None:
            await asyncio.sleep(_IDLE_S)
            return
        await asyncio.sleep(self.process.random.expovariate(1 / self._program.pause_s))
        if not (taken := await self._fetcher.fetch(current.positions)):
            return
        transaction = self.producer.begin()
        for place, records in taken.items():
            for record in records:
                transaction.inputs.append((place, record.offset))
                self._stage.ledger.read(self.name, place, record.offset, record.value)
        positions = {place: current.positions[place] for place in taken}
        if not await self.transact(transaction, positions, current):
            current.positions = None

    async def transact(
        self, transaction: Transaction, positions: dict[Place, Position], current: Membership
    ) -> bool:
        """Run a transaction, and return True if it has committed."""
        return await self.producer.run(
            transaction,
            positions,
            generation_id_or_member_epoch=current.generation,
            member_id=current.member_id,
            group_instance_id=self.instance_id,
        )


class ClassicProcessor(_Processor, ClassicMember):
    """A processor in a classic group."""


class PollingProcessor(_Processor, PollingMember):
    """A processor with ``group.protocol=consumer``."""

    async def transact(self, *arguments: Any) -> bool:
        """Send heartbeats meanwhile, as Kafka's clients do. On a slow disk, every transaction
        outlasts the session."""
        ended = asyncio.Event()
        heartbeats = self.process.spawn(self._send_heartbeats(ended))
        try:
            is_committed = await super().transact(*arguments)
            ended.set()
            await heartbeats
        finally:
            heartbeats.cancel()
        return is_committed

    async def _send_heartbeats(self, ended: asyncio.Event) -> None:
        while self.membership is not None:
            with suppress(TimeoutError):
                await asyncio.wait_for(ended.wait(), _HEARTBEAT_S)
                return
            await self._heartbeat()
