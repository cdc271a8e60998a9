"""A worker that uses the SDK's asyncio consumer."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from millstream import AsyncQueueConsumer, Job, MillstreamError
from millstream.v1 import queue_service_pb2 as pb
from tests.checker.queues.jobs import FATAL, SLOW, attempt_fails, kind_of
from tests.simulation.world.process import Process
from tests.simulation.world.queues.worker import GROUP, Worker

_STEP_S = 0.1
_WORK_S = 0.02


class SdkWorker(Worker):
    """Processes jobs concurrently. The SDK prefetches them, and renews their locks."""

    async def run(self, process: Process) -> None:
        """See ``RestartedProgram``."""
        # The partition and offset of each job that this run has completed.
        self._done: set[tuple[int, int]] = set()
        consumer = AsyncQueueConsumer(
            self.topic,
            group=GROUP,
            client_id="worker",  # The default differs between runs.
            retry_delay=0.2,
            retry_delay_max=1.5,
            bootstrap_servers=",".join(machine.address for machine in self.world.brokers),
            default_api_timeout_ms=10_000,
            request_timeout_ms=3_000,
            tune_malloc=False,
            clock=process,
            chance=process.random,
            open_channel=partial(self.open_channel, process),
        )
        process.spawn(self._stop_when_leaving(consumer))
        await self._start(consumer)
        await self._consume(process, consumer)
        await consumer.close()

    async def _consume(self, process: Process, consumer: AsyncQueueConsumer) -> None:
        await consumer.process(
            partial(self._handle, process),
            concurrency=process.random.choice((4, 16)),
            shutdown_timeout=1,
            handle_signals=False,
        )

    async def _start(self, consumer: AsyncQueueConsumer) -> None:
        """Only the start may fail during an outage. An error of ``process`` is a violation."""
        while True:
            try:
                return await consumer.start()
            except MillstreamError as error:
                if not error.retriable:
                    raise
            await asyncio.sleep(_STEP_S)

    async def _stop_when_leaving(self, consumer: AsyncQueueConsumer) -> None:
        while not self.leaving:  # noqa: ASYNC110
            await asyncio.sleep(_STEP_S)
        consumer.stop()

    async def _handle(self, process: Process, job: Job) -> None:
        name = (job.value or b"").decode()
        if kind_of(name) == FATAL:
            self.die_of_job(process)
        is_slow = kind_of(name) == SLOW
        await asyncio.sleep(self.slow_job_s(process) if is_slow else _WORK_S)
        if attempt_fails(name, process.random):
            raise RuntimeError(f"{name} failed")
        self._done.add((job.partition, job.offset))

    def _note_request(self, request: Any) -> Callable[[Any], None]:
        for one in getattr(request, "acknowledgements", ()):
            for offset in one.offsets if one.type == pb.ACKNOWLEDGE_TYPE_ACCEPT else ():
                if (one.partition, offset) not in self._done:
                    text = f"{self.program} accepts offset {offset} of partition {one.partition}"
                    self.findings.append(("unfinished-job-accepted", text))
        return super()._note_request(request)
