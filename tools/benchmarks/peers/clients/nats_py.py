"""NATS' client nats-py: a stream for each partition."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import nats
from nats.aio.msg import Msg
from nats.errors import Error
from nats.js import JetStreamContext, api

from tools.benchmarks.peers import client
from tools.benchmarks.peers.log_lines import PARTITIONS, Load
from tools.benchmarks.peers.paced import PacedRecords, send_paced
from tools.benchmarks.peers.servers.peer import NODES
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch

_TIMEOUT_S = 2
_PENDING_BYTES = 16 * 1024 * 1024
_RETRY_S = 0.2


class Client(client.Client):
    """``publish_async`` and ordered consumers."""

    @asynccontextmanager
    async def _connect(self) -> AsyncIterator[JetStreamContext]:
        async def ignore(_: Exception) -> None:
            """The client reconnects by itself."""

        connection = await nats.connect(
            self.connection["urls"],
            pending_size=_PENDING_BYTES,
            max_reconnect_attempts=-1,
            reconnect_time_wait=0.1,
            error_cb=ignore,
        )
        try:
            yield connection.jetstream(timeout=_TIMEOUT_S)
        finally:
            await connection.close()

    async def create_topic(self, topic: str) -> None:
        async with self._connect() as stream:
            for subject in _subjects(topic):
                name = subject.replace(".", "-")
                await create_stream(stream, name, subject, api.RetentionPolicy.LIMITS)

    async def leader(self, topic: str) -> str:
        async with self._connect() as stream:
            cluster = (await stream.stream_info(f"{topic}-0")).cluster
            assert cluster is not None
            return str(cluster.leader)

    async def produce(self, topic: str, load: Load) -> Rate:
        subjects = _subjects(topic)
        async with self._connect() as stream:
            futures = []
            stopwatch = Stopwatch(self.servers)
            for chunk in load.chunks():
                for partition, _, value in chunk:
                    futures.append(await stream.publish_async(subjects[partition], value))
            await stream.publish_async_completed()
            rate = stopwatch.stop(len(futures))
            for future in futures:
                future.result()
        return rate

    async def consume(self, topic: str, records: int) -> Rate:
        count = 0
        over = asyncio.Event()

        async def receive(_: Msg) -> None:
            nonlocal count
            count += 1
            if count == records:
                over.set()

        async with self._connect() as stream:
            stopwatch = Stopwatch(self.servers)
            await _subscribe(stream, topic, receive)
            await over.wait()
            return stopwatch.stop(count)

    async def send_paced(self, topic: str, records: PacedRecords) -> None:
        async def receive(message: Msg) -> None:
            records.received(message.data)

        subjects = _subjects(topic)
        async with self._connect() as sending, self._connect() as receiving:
            if records.are_received:
                await _subscribe(receiving, topic, receive)

            async def send(partition: int, _: bytes, value: bytes) -> None:
                await sending.publish(subjects[partition], value)

            await send_paced(records, send, (Error, TimeoutError))


async def create_stream(
    stream: JetStreamContext, name: str, subject: str, retention: api.RetentionPolicy
) -> None:
    """Create a stream with three replicas on disk, and wait until all are in sync."""
    config = api.StreamConfig(
        name=name,
        subjects=[subject],
        retention=retention,
        num_replicas=NODES,
        storage=api.StorageType.FILE,
    )
    while True:
        try:
            await stream.add_stream(config)
            break
        except Error, TimeoutError:  # the servers may still be electing
            await asyncio.sleep(_RETRY_S)
    await _wait_until_in_sync(stream, name)


async def _wait_until_in_sync(stream: JetStreamContext, name: str) -> None:
    """Wait for a leader and in-sync replicas. Messages published without a leader are lost."""
    while True:
        try:
            cluster = (await stream.stream_info(name)).cluster
        except Error, TimeoutError:
            cluster = None
        if cluster is not None and cluster.leader:
            replicas = cluster.replicas or []
            if len(replicas) == NODES - 1 and all(replica.current for replica in replicas):
                return
        await asyncio.sleep(_RETRY_S)


def _subjects(topic: str) -> list[str]:
    return [f"{topic}.{number}" for number in range(PARTITIONS)]


async def _subscribe(
    stream: JetStreamContext, topic: str, receive: Callable[[Msg], Awaitable[None]]
) -> None:
    for subject in _subjects(topic):
        await stream.subscribe(
            subject,
            cb=receive,
            ordered_consumer=True,
            deliver_policy=api.DeliverPolicy.ALL,
            # The client drops messages beyond these limits, so they exceed the size of any run.
            pending_msgs_limit=1 << 24,
            pending_bytes_limit=1 << 31,
        )
