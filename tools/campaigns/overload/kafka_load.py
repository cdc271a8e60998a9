"""Workloads for the Kafka port. Requests are encoded directly, because generating the load must
cost much less CPU than serving it."""

import asyncio
import socket
import struct
import time
from collections import deque
from collections.abc import Callable

import google_crc32c
from confluent_kafka import Producer

from tests.fakes.kafka_batches import Sent, kafka_batch
from tests.kafka.raw_requests import encode_partition, encode_request, encode_string
from tools.campaigns.overload.sender import LINE_BYTES, READ_TOPIC, TOPIC, Sender, line

# A typical size between two hosts. Over loopback, Linux would buffer megabytes, which take a long
# time to fill.
_SEND_BUFFER_BYTES = 64 * 1024
_BURST = 1_000
# A sender with this many requests in flight writes only once per period. The node cannot tell the
# difference, and more frequent writes of all senders would saturate their processor.
_BACKLOG = 100
_BACKLOG_PERIOD_S = 0.5
_CHECKSUM = slice(17, 21)


async def _connect(sender: Sender) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    host, port = sender.target.kafka_address.split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    endpoint = writer.get_extra_info("socket")
    endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
    return reader, writer


async def _response(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(int.from_bytes(await reader.readexactly(4)))


async def _pipeline(
    sender: Sender, encode: Callable[[int], bytes], error_at: int | None, source: str | None = None
) -> None:
    """Send without waiting for responses. After a disconnect, resend the requests that were in
    flight, as librdkafka does, but without merging them into larger batches."""
    answered = 0
    sent_s: deque[float] = deque()
    room = asyncio.Event()

    async def write(writer: asyncio.StreamWriter) -> None:
        while True:
            while len(sent_s) >= sender.depth:
                room.clear()
                await room.wait()
            count = await sender.take(min(_BURST, sender.depth - len(sent_s)))
            first = answered + len(sent_s)
            sent_s.extend([time.monotonic()] * count)
            writer.write(b"".join(map(encode, range(first, first + count))))
            await writer.drain()
            await asyncio.sleep(_BACKLOG_PERIOD_S if len(sent_s) >= _BACKLOG else 0)

    while True:
        reader, writer = await _connect(sender)
        writing = asyncio.create_task(write(writer))
        try:
            while True:
                response = await _response(reader)
                answered += 1
                room.set()
                began_s = sent_s.popleft()
                if error_at and (code := int.from_bytes(response[error_at : error_at + 2])):
                    sender.tally.errors[f"Kafka error {code}"] += 1
                else:
                    sender.succeeded(began_s, source)
        except asyncio.IncompleteReadError, ConnectionError:
            sender.tally.disconnects += 1
            sent_s.clear()
        finally:
            writing.cancel()
            writer.transport.abort()
            await asyncio.gather(writing, return_exceptions=True)


async def produce(sender: Sender) -> None:
    """One line in each request, with acks=all and without idempotence."""
    value = b"?" * LINE_BYTES
    batch = kafka_batch([Sent(value, time_ms=time.time_ns() // 1_000_000)])
    partition = encode_partition(TOPIC, sender.target.partition)
    body = struct.pack(">hhi", -1, -1, 30_000) + partition + struct.pack(">i", len(batch))
    head = encode_request(0, 7, body + batch)[: -len(batch)] + batch[: _CHECKSUM.start]
    before, after = batch[_CHECKSUM.stop :].split(value)

    def encode(number: int) -> bytes:
        checked = before + line(sender.name, number) + after
        return head + google_crc32c.value(checked).to_bytes(4) + checked

    await _pipeline(sender, encode, 4 + len(partition), sender.name)


async def fetch(sender: Sender) -> None:
    """Fetch the same few records repeatedly."""
    partition = encode_partition(READ_TOPIC, sender.target.read_partition)
    limits = struct.pack(">iiiib", -1, 500, 1, 1 << 20, 0)
    request = encode_request(1, 4, limits + partition + struct.pack(">qi", 0, 1 << 20))
    await _pipeline(sender, lambda _: request, 8 + len(partition))


async def metadata(sender: Sender) -> None:
    request = encode_request(3, 1, struct.pack(">i", 1) + encode_string(TOPIC))
    await _pipeline(sender, lambda _: request, None)


async def connections(sender: Sender) -> None:
    """A new connection for each request. With asyncio's streams, the senders would need more CPU
    time than the node."""
    loop, request = asyncio.get_running_loop(), encode_request(18, 0, b"")
    host, port = sender.target.kafka_address.split(":")
    while await sender.take(1):
        began_s = time.monotonic()
        with socket.socket() as endpoint:
            endpoint.setblocking(False)
            # Close with a reset, which avoids TIME_WAIT. Otherwise the machine would run out of
            # ports.
            endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            endpoint.connect_ex((host, int(port)))
            await loop.sock_sendall(endpoint, request)
            response = b""
            while len(response) < 4 + int.from_bytes(response[:4]):
                if not (data := await loop.sock_recv(endpoint, 4096)):
                    raise ConnectionError("the node closed the connection")
                response += data
        sender.succeeded(began_s, None)


async def librdkafka(sender: Sender) -> None:
    """A real producer with default settings, as Fluent Bit, rsyslog and Vector embed it."""

    def delivered(error, message) -> None:
        if error is None:
            sender.succeeded(time.monotonic() - message.latency(), sender.name)
        else:
            sender.tally.errors[error.name()] += 1

    producer = Producer({"bootstrap.servers": sender.target.kafka_address, "log_level": 0})
    number, partition = 0, sender.target.partition
    try:
        while await sender.take(1):
            value = line(sender.name, number)
            producer.produce(TOPIC, value, partition=partition, on_delivery=delivered)
            number += 1
            producer.poll(0)
            await asyncio.sleep(0.004)  # so that lines seldom share a batch
    finally:
        producer.poll(0)
