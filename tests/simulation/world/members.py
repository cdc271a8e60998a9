"""Group members on the simulated cluster: the SDK's consumer, in programs that stop and restart."""

import asyncio
from abc import ABC, abstractmethod
from contextlib import suppress

from millstream import (
    AsyncConsumer,
    InvalidRequestError,
    LogTruncatedError,
    MillstreamError,
    RebalanceListener,
    TopicPartition,
)
from tests.simulation.world.clients import client_process, opener
from tests.simulation.world.group_history import GroupHistory, Place, Told
from tests.simulation.world.plan import MemberPlan
from tests.simulation.world.process import Process
from tests.simulation.world.world import World

_RETRY_S = 0.2


class RestartedProgram(ABC):
    """A member of a group or of a queue, which is restarted whenever it exits."""

    def __init__(self, world: World, name: str) -> None:
        self.world = world
        self.name = name
        self._starts = 0
        self.leaving = False
        self.process = self._new_process()

    def _new_process(self) -> Process:
        self._starts += 1
        process = client_process(self.world, f"{self.name}#{self._starts}")
        process.host = self.name
        return process

    def start(self) -> None:
        """Begin to read."""
        self.process.spawn(self._main(self.process))

    def start_again(self) -> None:
        """Restart the program if it has exited."""
        if self.process.alive:
            return
        self.world.clients.remove(self.process)
        self.process = self._new_process()
        self.start()

    @property
    def program(self) -> str:
        """The name of the program's current run."""
        return f"{self.name}#{self._starts}"

    def leave(self) -> None:
        """Close the consumer, then exit."""
        self.leaving = True

    async def _main(self, process: Process) -> None:
        self.leaving = False
        await self.run(process)
        process.loop.call_in(0, process.kill)

    @abstractmethod
    async def run(self, process: Process) -> None:
        """Consume until ``leaving`` is set, then leave the group."""


class MemberProgram(RestartedProgram):
    """A program that reads and commits as a member of a consumer group."""

    def __init__(self, world: World, history: GroupHistory, number: int, plan: MemberPlan) -> None:
        super().__init__(world, f"member{number}")
        self.history = history
        self.plan = plan

    @abstractmethod
    def may_use(self, place: Place) -> bool:
        """Return True if it owns the partition and, by its own clock, its session is valid."""


class Member(MemberProgram):
    """A member that uses the SDK's consumer."""

    def __init__(
        self, world: World, history: GroupHistory, number: int, plan: MemberPlan, topics: list[str]
    ) -> None:
        super().__init__(world, history, number, plan)
        self._topics = topics
        self.consumer: AsyncConsumer | None = None
        self.last_error = ""

    def __str__(self) -> str:
        held = sorted(map(tuple, self.consumer.assignment())) if self.consumer else None
        return f"{held}: {self.last_error}"

    def may_use(self, place: Place) -> bool:
        """See ``MemberProgram``."""
        consumer = self.consumer
        if consumer is None or not self.process.alive:
            return False
        end_ms = consumer._core.group.session_end_ms
        lasts = end_ms is not None and self.process.monotonic_ms() < end_ms
        return lasts and place in consumer.assignment()

    async def run(self, process: Process) -> None:
        """See ``MemberProgram``."""
        plan, history = self.plan, self.history
        who = self.program
        now = self.world.loop

        class Listener(RebalanceListener):
            def on_assign(self, partitions: list[TopicPartition]) -> None:
                for place in partitions:
                    history.assigned(who, tuple(place), now.now)

        consumer = self.consumer = AsyncConsumer(
            bootstrap_servers=",".join(machine.address for machine in self.world.brokers),
            group_id=history.name,
            enable_auto_commit=plan.auto_commit,
            auto_commit_interval_ms=300,
            session_timeout_ms=plan.session_timeout_ms,
            max_poll_interval_ms=plan.max_poll_interval_ms,
            group_instance_id=self.name if plan.is_static else "",
            default_api_timeout_ms=10_000,
            request_timeout_ms=3_000,
            tune_malloc=False,
            clock=process,
            chance=process.random,
            open_channel=opener(self.world, process),
        )
        if plan.by_pattern:
            consumer.subscribe(pattern="(topic|churn).*", listener=Listener())
        else:
            consumer.subscribe(self._topics, listener=Listener())
        while not self.leaving:
            try:
                taken = await consumer.getmany(timeout_ms=300)
                for place, records in taken.items():
                    offsets = [record.offset for record in records]
                    history.delivered(who, tuple(place), offsets, now.now)
                    self.world.count("delivered", len(offsets))
                if taken:
                    await asyncio.sleep(process.random.uniform(0, plan.work_s))
                if taken and not plan.auto_commit:
                    await self._commit(consumer)
            except LogTruncatedError as error:
                # Records were permanently lost, and this member had read some of them.
                topic, _, number = error.details["partition"].rpartition("-")
                place = TopicPartition(topic, int(number))
                consumer.seek(place, int(error.details["truncated_offset"]))
            except MillstreamError as error:
                self.last_error = str(error)
                self.world.count(f"member_error_{error.code}")
                if error.fatal:
                    break
                await asyncio.sleep(_RETRY_S)
        await consumer.close()

    async def _commit(self, consumer: AsyncConsumer) -> None:
        places = None
        while places is None:
            with suppress(InvalidRequestError):  # a partition was revoked meanwhile
                places = {
                    one: await consumer.position(one) for one in sorted(consumer.assignment())
                }
        await consumer.commit()
        self.world.count("commits")
        for place, offset in places.items():
            self.history.acknowledged(tuple(place), Told(0, offset))
