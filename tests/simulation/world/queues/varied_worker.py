"""A worker that uses every public call of the SDK's queue consumer, and cancels some of them."""

import asyncio
from contextlib import suppress
from functools import partial

from millstream import AsyncQueueConsumer, Job, TimedOutError
from tests.simulation.world.process import Process
from tests.simulation.world.queues.sdk_worker import SdkWorker

_PATIENCE_S = (0.002, 0.05, 1.0, 5.0)


class VariedWorker(SdkWorker):
    """Alternates between ``process`` and ``receive``."""

    async def _consume(self, process: Process, consumer: AsyncQueueConsumer) -> None:
        random = process.random
        while not self.leaving:
            way = random.choice((self._receive, self._receive, self._flush, self._process))
            self.world.count(f"worker{way.__name__}")
            try:
                async with asyncio.timeout(random.choice(_PATIENCE_S)):
                    jobs = await way(process, consumer)
            except TimeoutError:
                self.world.count("worker_calls_cancelled")
                continue
            for job in jobs or ():
                process.spawn(self._finish(process, job))
        with suppress(TimeoutError):
            async with asyncio.timeout(random.choice(_PATIENCE_S)):
                await consumer.close()

    async def _receive(self, process: Process, consumer: AsyncQueueConsumer) -> list[Job]:
        random = process.random
        return await consumer.receive(random.choice((1, 20)), random.choice((None, 0, 0.2)))

    async def _flush(self, process: Process, consumer: AsyncQueueConsumer) -> None:
        with suppress(TimedOutError):
            await consumer.flush(process.random.choice((None, 0.01)))

    async def _process(self, process: Process, consumer: AsyncQueueConsumer) -> None:
        process.call_in(process.random.uniform(0, 4), consumer.stop)
        handle = partial(self._handle, process)
        await consumer.process(handle, concurrency=16, shutdown_timeout=0.1, handle_signals=False)

    async def _finish(self, process: Process, job: Job) -> None:
        if process.random.random() < 0.1:
            job.give_back()
            return
        try:
            await self._handle(process, job)
        except RuntimeError as error:
            process.random.choice((job.release, partial(job.release, 0.1), job.reject))(error=error)
        else:
            job.accept()
