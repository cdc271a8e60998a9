"""The queue of a schedule with its producer and workers, and the checks of their history."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from millstream import MillstreamError
from millstream._client import methods
from millstream._client.async_client import AsyncClient
from millstream._client.config import ClientConfig
from millstream.v1 import queue_service_pb2 as pb
from millstream.v1.metadata_service_pb2 import AlterConfigsRequest
from millstream_metadata.topics.default_protection import registered_queues
from millstream_server.queues.state.group import ShareGroup
from tests.checker.queues.history import QueueHistory
from tests.checker.queues.locks import Clocks
from tests.checker.queues.verdict import Finding, QueueVerdict
from tests.simulation.world.clients import client_process, opener
from tests.simulation.world.coordinators import CoordinatorMachine
from tests.simulation.world.plan import Plan
from tests.simulation.world.queues.clients import DeadLetterReader, JobWriter
from tests.simulation.world.queues.raw_worker import RawWorker
from tests.simulation.world.queues.sdk_worker import SdkWorker
from tests.simulation.world.queues.varied_worker import VariedWorker
from tests.simulation.world.queues.worker import GROUP, Worker
from tests.simulation.world.world import World

LOCK_DURATION = "share.record.lock.duration.ms"
_RETRY_S = 0.2


class Queue:
    """It has no programs and finds nothing, unless the plan has a queue."""

    def __init__(self, world: World, plan: Plan) -> None:
        self._world = world
        self._plan = plan
        self.writers: list[JobWriter] = []
        self.workers: list[Worker] = []
        self.is_configured = plan.queue is None
        if (queue := plan.queue) is None:
            return
        self._jobs, self._dead_letters = plan.topics
        self._history = QueueHistory(queue.delivery_count_limit)
        self._clocks = Clocks(drift=max((0, *queue.drift_ppm)) / 1e6)
        # The offsets that the queue has examined, and those that it counts as finished.
        self._examined = self._counted = self._expired = 0
        self._operator = client_process(world, "queue-operator")
        self.writers.append(JobWriter(world, plan, queue))
        sdk_worker = VariedWorker if plan.varies_calls else SdkWorker
        kinds = [RawWorker] * queue.raw_workers + [sdk_worker] * queue.sdk_workers
        for number, kind in enumerate(kinds, 1):
            self.workers.append(kind(world, self._history, number, plan))
        for machine, drift_ppm in zip(world.coordinators, queue.drift_ppm, strict=False):
            machine.drift_ppm = drift_ppm

    def configure(self) -> None:
        """Create the queue, and then set ``is_configured``."""
        if (queue := self._plan.queue) is not None:
            settings = {
                LOCK_DURATION: queue.lock_duration_ms,
                "share.delivery.count.limit": queue.delivery_count_limit,
                "share.session.timeout.ms": 3_000,
            }
            if queue.locks_max is not None:
                settings["share.partition.max.record.locks"] = queue.locks_max
            self.change_settings(settings)

    def change_settings(self, settings: dict[str, int]) -> None:
        """Change settings of the queue, and retry until that succeeds."""
        request = pb.ConfigureQueueRequest(
            group_id=GROUP,
            settings={name: str(value) for name, value in settings.items()},
            dead_letter_topics={self._jobs.name: self._dead_letters.name},
        )
        self._operator.spawn(self._configure(request))

    async def _configure(self, request: pb.ConfigureQueueRequest) -> None:
        await self._retry(lambda client: client.call_group(GROUP, methods.CONFIGURE_QUEUE, request))
        self.is_configured = True

    async def _use_default_retention(self, topic: str) -> None:
        """Remove a topic's retention.ms once the queue is registered with it. The default of the
        simulation is so brief that it would delete jobs before any queue could read them."""
        while not self._is_registered(topic):  # noqa: ASYNC110
            await asyncio.sleep(_RETRY_S)
        request = AlterConfigsRequest(topic=topic, unset=["retention.ms"])
        await self._retry(lambda client: client.call(methods.ALTER_CONFIGS, request))
        self._world.count("queue_default_protections")

    def _is_registered(self, name: str) -> bool:
        topics = (one.view.image.topic(name) for one in self._world.brokers if one.serves)
        return any(topic and GROUP in registered_queues(topic.configs) for topic in topics)

    async def _retry(self, call: Callable[[AsyncClient], Awaitable[object]]) -> None:
        world, process = self._world, self._operator
        servers = ",".join(machine.address for machine in world.brokers)
        while True:
            client = AsyncClient(
                ClientConfig.resolve(None, bootstrap_servers=servers, request_timeout_ms=2_000),
                clock=process,
                random=process.random,
                open_channel=opener(world, process),
            )
            with suppress(MillstreamError):
                await client.start()
                await call(client)
                break
            await client.close()
            await asyncio.sleep(_RETRY_S)
        await client.close()

    def start(self) -> None:
        """Start the workers."""
        for worker in self.workers:
            worker.start()
        if self._plan.queue is not None and self._plan.queue.is_protected_by_default:
            for topic in self._plan.topics:
                self._operator.spawn(self._use_default_retention(topic.name))

    def note_clocks(self) -> None:
        """Call this after a fault. A leader whose wall clock is ahead delivers jobs early."""
        if self.workers:
            ahead_s = max(machine.wall_offset_ms for machine in self._world.brokers) / 1000
            self._clocks = self._clocks._replace(ahead_s=max(ahead_s, self._clocks.ahead_s))

    # The coordinator's state

    def coordinator(self) -> CoordinatorMachine | None:
        """Return a running coordinator that serves the queue."""
        return next((machine for machine, _ in self._served()), None)

    def _served(self) -> Iterator[tuple[CoordinatorMachine, ShareGroup]]:
        for machine in self._world.coordinators:
            for runtime in machine.app.queues.shards.serving() if machine.serves else ():
                if GROUP in runtime.core.groups and not runtime.is_draining:
                    yield machine, runtime.core.groups[GROUP]

    def has_finished(self, ends: Sequence[int]) -> bool:
        """Return True if the coordinator has finished all records below these end offsets."""
        served = [group for _, group in self._served()]
        if len(served) != 1:
            return False
        states = [state for _, state in sorted(served[0].partitions.items())]
        positions = [state.position for state in states]
        self._examined = sum(position.next_offset for position in positions)
        self._counted = sum(one.accepted + one.dead_letters for one in positions)
        self._expired = sum(position.expired for position in positions)
        is_at_end = [position.next_offset for position in positions] == list(ends)
        return is_at_end and not any(state.unfinished_count for state in states)

    def __str__(self) -> str:
        """Describe the unfinished records, for a failure report."""
        return "\n    ".join(
            f"{machine.host} has the queue's partition {key[1]} at {state.position.next_offset}: "
            f"{len(state.ready)} ready, {state.locked_count} locked, "
            f"{state.delayed.count} delayed, {state.dead_count} dead"
            for machine, group in (self._served() if self.workers else ())
            for key, state in sorted(group.partitions.items())
        )

    # Checks

    def read_dead_letters(self) -> list[DeadLetterReader]:
        """Start a reader for each partition of the dead-letter topic."""
        readers = [
            DeadLetterReader(self._world, self._history, self._dead_letters.name, number)
            for number in range(self._dead_letters.partitions)
        ]
        for reader in readers:
            reader.start()
        return readers

    def violations(self, lossy: Collection[tuple[str, int]]) -> list[Finding]:
        """Check the history, even of a schedule that did not finish. ``lossy`` has the partitions
        that may have lost records, whose offsets then belong to other jobs."""
        if not self.workers or any(topic == self._jobs.name for topic, _ in lossy):
            return []
        verdict = self._verdict()
        for name, number in verdict.counts().items():
            self._world.count(f"queue_{name}", number)
        return [*verdict.anomalies(), *(one for worker in self.workers for one in worker.findings)]

    def final_violations(self, lossy: Collection[tuple[str, int]]) -> list[Finding]:
        """Check that no job was lost, after the dead letters have been read."""
        if lossy:
            return []
        found = list(self._verdict().lost_jobs())
        if self._expired:
            found.append(("queue-jobs-expired", f"{self._expired} unfinished jobs were deleted"))
        if self._counted != self._examined:
            text = f"{self._counted} of {self._examined} jobs are counted as accepted or dead"
            found.append(("queue-totals-differ", text))
        return found

    def _verdict(self) -> QueueVerdict:
        jobs = [job for writer in self.writers for job in writer.jobs()]
        return QueueVerdict(replace(self._history, jobs=jobs), self._clocks)
