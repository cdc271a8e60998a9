"""RabbitMQ's client rstream: a stream for each partition."""

import asyncio
from collections.abc import Callable
from typing import Any

from rstream import Consumer, ConsumerOffsetSpecification, OffsetType, Producer, ServerError
from rstream.exceptions import ClientError
from rstream.recovery import BackOffRecoveryStrategy

from tools.benchmarks.peers import client
from tools.benchmarks.peers.log_lines import PARTITIONS, Chunk, Load
from tools.benchmarks.peers.paced import PacedRecords, send_paced
from tools.benchmarks.peers.servers.peer import NODES
from tools.benchmarks.peers.stopwatch import Rate, Stopwatch

_TIMEOUT_S = 5
_RETRY_S = 0.1
_BATCH_RECORDS = 200
# The maximum number of records in flight.
_WINDOW_RECORDS = 10_000
# Frames with records that the servers may send ahead.
_CREDIT = 50
_RETRIABLE = (ServerError, ClientError, OSError, TimeoutError)


class Client(client.Client):
    """``send``, ``send_batch`` and ``subscribe``."""

    async def _connect(self, kind: Callable[..., Any]) -> Any:
        """Return a producer or consumer that is connected to any live node."""
        error: Exception = OSError("no node responded")
        for port in self.connection["ports"]:
            # Disable rstream's own recovery, which waits for 2 to 9 s.
            made = kind(
                "127.0.0.1",
                port,
                username="guest",
                password="guest",
                max_retries=1,
                recovery_strategy=BackOffRecoveryStrategy(False),
            )
            try:
                await asyncio.wait_for(made.start(), _TIMEOUT_S)
                return made
            except _RETRIABLE as refused:
                error = refused
        raise error

    async def create_topic(self, topic: str) -> None:
        producer = await self._connect(Producer)
        for stream in streams_of(topic):
            arguments = {"initial-cluster-size": NODES, "queue-leader-locator": "least-leaders"}
            await producer.create_stream(stream, arguments=arguments)
            replicas: list[Any] = []
            while len(replicas) < NODES - 1:
                _, replicas = await self._replicas(producer, stream)
        await producer.close()

    async def leader(self, topic: str) -> str:
        producer = await self._connect(Producer)
        leader, _ = await self._replicas(producer, streams_of(topic)[0])
        await producer.close()
        return str(leader.port)

    async def _replicas(self, producer: Any, stream: str) -> tuple[Any, list[Any]]:
        """The leader and the other replicas. Waits until there is a leader."""
        while True:
            try:
                found = await (await producer.default_client).query_leader_and_replicas(stream)
                return found[0], found[1]
            except _RETRIABLE:
                await asyncio.sleep(_RETRY_S)

    async def _used_producer(self, topic: str) -> Any:
        """Return a producer that has connected to the leader of every stream."""
        producer = await self._connect(Producer)
        for stream in streams_of(topic):
            await producer.send_wait(stream, b"first", timeout=_TIMEOUT_S)
        return producer

    async def produce(self, topic: str, load: Load) -> Rate:
        streams = streams_of(topic)
        window = Window()
        producer = await self._used_producer(topic)
        stopwatch = Stopwatch(self.servers)
        for chunk in load.chunks():
            for partition, _, value in chunk:
                await producer.send(streams[partition], value, on_publish_confirm=window.confirmed)
            window.sent += len(chunk)
            await flush(producer, topic)
        await window.wait_for_room(0)
        rate = stopwatch.stop(window.sent)
        await producer.close()
        return rate

    async def produce_bulk(self, topic: str, load: Load) -> Rate:
        window = Window()
        producer = await self._used_producer(topic)
        stopwatch = Stopwatch(self.servers)
        for chunk in load.chunks():
            for stream, values in zip(streams_of(topic), by_partition(chunk), strict=True):
                for at in range(0, len(values), _BATCH_RECORDS):
                    batch = values[at : at + _BATCH_RECORDS]
                    await window.wait_for_room(_WINDOW_RECORDS)
                    window.sent += len(batch)
                    await producer.send_batch(stream, batch, on_publish_confirm=window.confirmed)
        await window.wait_for_room(0)
        rate = stopwatch.stop(window.sent)
        await producer.close()
        return rate

    async def consume(self, topic: str, records: int) -> Rate:
        count = 0
        over = asyncio.Event()

        def receive(_: bytes, __: object) -> None:
            nonlocal count
            count += 1
            if count == records:
                over.set()

        consumer = await self._connect(Consumer)
        stopwatch = Stopwatch(self.servers)
        await _subscribe(consumer, topic, receive)
        await over.wait()
        rate = stopwatch.stop(count)
        await consumer.close()
        return rate

    async def send_paced(self, topic: str, records: PacedRecords) -> None:
        streams = streams_of(topic)
        # Use one producer per partition, so that losing one leader barely affects the others.
        producers: list[Any] = [None] * PARTITIONS
        locks = [asyncio.Lock() for _ in producers]

        async def send(partition: int, _: bytes, value: bytes) -> None:
            async with locks[partition]:
                if producers[partition] is None:
                    producers[partition] = await self._connect(Producer)
                producer = producers[partition]
            try:
                await producer.send_wait(streams[partition], value, timeout=_TIMEOUT_S)
            except _RETRIABLE:
                if producers[partition] is producer:
                    producers[partition] = None
                raise

        if records.are_received:
            consumer = await self._connect(Consumer)
            await _subscribe(consumer, topic, lambda value, _: records.received(value))
        await send_paced(records, send, _RETRIABLE)


class Window:
    """Counts the records that were sent but are not confirmed yet."""

    def __init__(self) -> None:
        self.sent = 0
        self._confirmed = 0
        self._progress = asyncio.Event()

    def confirmed(self, status: Any) -> None:
        """Count a confirmation. Raises RuntimeError if the record was rejected."""
        if not status.is_confirmed:
            raise RuntimeError(f"the record was rejected with code {status.response_code}")
        self._confirmed += 1
        self._progress.set()

    async def wait_for_room(self, records_max: int) -> None:
        """Wait until at most ``records_max`` records are unconfirmed."""
        while self.sent - self._confirmed > records_max:
            self._progress.clear()
            await self._progress.wait()


async def flush(producer: Any, topic: str) -> None:
    """Send the buffered records now. rstream sends them only every half second, and has no public
    method for this."""
    for stream in streams_of(topic):
        await producer._publish_buffered_messages(stream)


def by_partition(chunk: Chunk) -> list[list[bytes]]:
    values: list[list[bytes]] = [[] for _ in range(PARTITIONS)]
    for partition, _, value in chunk:
        values[partition].append(value)
    return values


def streams_of(topic: str) -> list[str]:
    return [f"{topic}-{number}" for number in range(PARTITIONS)]


async def _subscribe(consumer: Any, topic: str, receive: Callable[[bytes, object], None]) -> None:
    first = ConsumerOffsetSpecification(OffsetType.FIRST, None)
    for stream in streams_of(topic):
        await consumer.subscribe(
            stream, receive, initial_credit=_CREDIT, offset_specification=first
        )
