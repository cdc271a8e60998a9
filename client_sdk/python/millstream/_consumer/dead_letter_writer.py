"""Writes the dead letters of ``process``, with the consumer's connection settings and user."""

import asyncio
from collections import defaultdict

from millstream._client.async_client import AsyncClient, OpenChannel
from millstream._client.config import common_settings
from millstream._client.dead_letter_topics import is_prepared, prepare_dead_letter_topic
from millstream._consumer.processor import DeadLetter
from millstream._producer.async_producer import AsyncProducer
from millstream._producer.ignored_failures import ignore_failures
from millstream.shared.limits import RECORD_BYTES_MAX
from millstream.shared.untraced import untraced

# The part of a gRPC message that a producer reserves for the request around a record.
_REQUEST_OVERHEAD_BYTES = 64 * 1024


class DeadLetterWriter:
    """Every method but ``close`` raises MillstreamError."""

    def __init__(self, client: AsyncClient, open_channel: OpenChannel | None) -> None:
        self._client = client
        self._open_channel = open_channel
        self._preparing: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        # The pairs of a source and its dead-letter topic that were prepared at least once.
        self._prepared: set[tuple[str, str]] = set()
        self._starting = asyncio.Lock()
        self._producer: AsyncProducer | None = None

    async def prepare(self, source: str, name: str) -> None:
        """Make the topic ``name`` ready for the dead letters of ``source``."""
        client = self._client
        async with self._preparing[name]:
            known = client.use_topic(name)
            is_new = (source, name) not in self._prepared
            if is_new or known is None or not is_prepared(known, source):
                await prepare_dead_letter_topic(client.call, await client.topic(source), name)
                self._prepared.add((source, name))

    async def write(self, letter: DeadLetter) -> None:
        """Return once all in-sync replicas have the dead letter."""
        record = letter.original
        await self.prepare(record.topic, letter.topic)  # The topic may have been deleted since.
        producer = await self._started_producer()
        await producer.send_and_wait(letter.topic, record.value, record.key, letter.headers)

    async def _started_producer(self) -> AsyncProducer:
        async with self._starting:
            if self._producer is None:
                producer = self._new_producer()
                try:
                    await producer.start()
                except BaseException:
                    await producer.close(0)
                    raise
                self._producer = producer
            return self._producer

    def _new_producer(self) -> AsyncProducer:
        client, config = self._client, self._client.config
        producer = AsyncProducer(
            common_settings(config),
            clock=client.clock,
            chance=client.random,
            open_channel=self._open_channel,
            acks="all",
            delivery_timeout_ms=config.request_timeout_ms + config.default_api_timeout_ms,
            max_request_size=min(
                RECORD_BYTES_MAX, config.message_max_bytes - _REQUEST_OVERHEAD_BYTES
            ),
        )
        # An abandoned dead letter is no failure, because its original is not committed.
        ignore_failures(producer)
        # A dead letter keeps the trace context of its original.
        return untraced(producer)

    async def close(self) -> None:
        """Disconnect, without waiting for unacknowledged dead letters."""
        producer, self._producer = self._producer, None
        if producer is not None:
            await producer.close(0)
