"""NATS' client nats-py, with a work-queue stream and a pull consumer."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

import nats
from nats.js import JetStreamContext, api

from millstream.transport.event_loop import new_event_loop
from tools.benchmarks.peers.clients.nats_py import create_stream
from tools.benchmarks.queues.client import PREFETCH, QueueClient, Shift

_CONSUMER = "workers"
_TIMEOUT_S = 10
_FETCH_TIMEOUT_S = 2


class Client(QueueClient):
    """All workers share one durable consumer."""

    def _run[Result](self, use: Callable[[JetStreamContext], Awaitable[Result]]) -> Result:
        async def connected() -> Result:
            async with await nats.connect(self.connection["urls"]) as connection:
                result = await use(connection.jetstream(timeout=_TIMEOUT_S))
                await connection.flush()
                return result

        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            return runner.run(connected())

    def create(self, queue: str) -> None:
        async def create(stream: JetStreamContext) -> None:
            await create_stream(stream, queue, queue, api.RetentionPolicy.WORK_QUEUE)
            # The default limit of 1,000 unacknowledged messages would leave most workers idle.
            await stream.add_consumer(
                queue, durable_name=_CONSUMER, ack_policy=api.AckPolicy.EXPLICIT, max_ack_pending=-1
            )

        self._run(create)

    def send_each(self, queue: str, jobs: Iterable[bytes]) -> None:
        async def send(stream: JetStreamContext) -> None:
            for job in jobs:
                await stream.publish(queue, job)

        self._run(send)

    def fill(self, queue: str, jobs: Iterable[bytes]) -> None:
        async def send(stream: JetStreamContext) -> None:
            await asyncio.gather(*[await stream.publish_async(queue, job) for job in jobs])

        self._run(send)

    def work(self, shift: Shift) -> None:
        # Without a backlog, `fetch` would hold the first jobs back until its batch is full.
        batch = PREFETCH if shift.has_backlog else 1

        async def work(stream: JetStreamContext) -> None:
            subscription = await stream.pull_subscribe_bind(_CONSUMER, shift.queue)
            while not shift.stopping.is_set():
                try:
                    messages = await subscription.fetch(batch, _FETCH_TIMEOUT_S)
                except TimeoutError:
                    continue
                for message in messages:
                    shift.run_job(message.data)
                    await message.ack()

        self._run(work)

    def depth(self, queue: str) -> int:
        return int(self._run(lambda stream: stream.stream_info(queue)).state.messages)
