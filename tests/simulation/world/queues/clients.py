"""The producer of a queue's jobs, and the reader of its dead letters.

Jobs have keys, so the schedule's other readers ignore them and their dead letters.
"""

import asyncio
from typing import Any

from millstream import MillstreamError
from millstream._producer.async_producer import AsyncProducer
from millstream.record import queue_headers
from tests.checker.history import History, Outcome
from tests.checker.queues.history import Job, QueueHistory, dead_letter_of
from tests.checker.queues.jobs import QUICK, draw_name
from tests.simulation.world.clients import Reader, Writer
from tests.simulation.world.plan import Plan, QueuePlan
from tests.simulation.world.world import World

# Distinguishes these clients from the schedule's other writers and readers.
_FIRST_NUMBER = 100
_FATAL_SHARE = 0.008
_DELAYED_SHARE = 0.15
_DELAY_S_MAX = 3.0
_RETRY_S = 0.1


class JobWriter(Writer):
    """Sends jobs of all kinds, and delays some of them. Without faults, none is fatal."""

    def __init__(self, world: World, plan: Plan, queue: QueuePlan) -> None:
        topic = plan.topics[0]
        super().__init__(
            world, History(), _FIRST_NUMBER, topic.name, topic.partitions, pause_s=queue.pause_s
        )
        self._delayed_burst = queue.delayed_burst
        self._lasts_s = plan.lasts_s
        self._fatal_share = _FATAL_SHARE if plan.faults else 0
        self._due_s: dict[str, float] = {}

    def jobs(self) -> list[Job]:
        """Return the jobs that were sent so far."""
        return [
            Job(str(send.value), send.outcome is Outcome.OK, self._due_s.get(str(send.value), 0.0))
            for send in self.history.sends
        ]

    async def _send(self, producer: AsyncProducer, partition: int) -> None:
        random = self.process.random
        if not self._sent:
            for _ in range(self._delayed_burst):
                delay_s = random.uniform(1, self._lasts_s)
                await self._send_job(producer, 0, f"{self._sent}:{QUICK}", delay_s)
        name = draw_name(random, str(self._sent), self._fatal_share)
        delay_s = random.uniform(0, _DELAY_S_MAX) if random.random() < _DELAYED_SHARE else 0
        await self._send_job(producer, partition, name, delay_s)

    async def _send_job(
        self, producer: AsyncProducer, partition: int, name: str, delay_s: float
    ) -> None:
        self._sent += 1
        now_s = self.world.loop.now
        headers = []
        if delay_ms := int(delay_s * 1000):
            self._due_s[name] = now_s + delay_ms / 1000
            headers.append((queue_headers.NOT_BEFORE, b"%d" % (self.process.wall_ms() + delay_ms)))
        send = self.history.invoke_send(self.number, (self.topic, partition), name, now_s, True)
        try:
            receipt = await producer.send(
                self.topic, name, key=name, partition=partition, headers=headers
            )
        except MillstreamError as error:
            self._failed(send, error)
            await asyncio.sleep(_RETRY_S)
            return
        self.process.spawn(self._note(send, receipt))


class DeadLetterReader(Reader):
    """Adds the records of one partition of the dead-letter topic to the queue's history."""

    def __init__(self, world: World, history: QueueHistory, topic: str, partition: int) -> None:
        super().__init__(world, History(), _FIRST_NUMBER + partition, topic, partition)
        self._dead_letters = history.dead_letters

    def _received(self, records: list[Any]) -> None:
        self._dead_letters += (dead_letter_of(one.value, one.headers) for one in records)
