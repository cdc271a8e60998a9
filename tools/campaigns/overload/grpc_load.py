"""Workloads for the gRPC port: streams, unary calls, OTLP, Connect and plain HTTP."""

import asyncio
import itertools
import json
import time
from collections.abc import Awaitable, Callable

import grpc
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp
from opentelemetry.proto.collector.logs.v1.logs_service_pb2_grpc import LogsServiceStub

from millstream.record import build_batch, encode_records
from millstream.record.wire import RawProduceRequest
from millstream.transport import Channel
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1 import group_coordinator_service_pb2 as group_pb
from millstream.v1.broker_service_pb2_grpc import BrokerServiceStub
from millstream.v1.group_coordinator_service_pb2_grpc import GroupCoordinatorServiceStub
from tools.campaigns.overload.sender import READ_TOPIC, TOPIC, Sender, line

# OpenTelemetry's default.
_TIMEOUT_S = 10.0
_RETRY_S = 1.0
_BURST = 20


async def produce(sender: Sender) -> None:
    """One line in each message of a Produce stream, without idempotence."""
    target, sent_s, room = sender.target, {}, asyncio.Event()
    request = RawProduceRequest(acks=pb.ACKS_ALL)
    entry = request.partitions.add(topic_id=target.topic_id, partition=target.partition)
    now_ms = time.time_ns() // 1_000_000

    async def write(call) -> None:
        while True:
            while len(sent_s) >= sender.depth:
                room.clear()
                await room.wait()
            for _ in range(await sender.take(min(_BURST, sender.depth - len(sent_s)))):
                payload = encode_records([line(sender.name, request.correlation_id)])
                entry.batches[:] = [
                    build_batch(
                        payload, record_count=1, base_timestamp_ms=now_ms, max_timestamp_ms=now_ms
                    )
                ]
                sent_s[request.correlation_id] = time.monotonic()
                await call.write(request.SerializeToString())
                request.correlation_id += 1

    async with Channel(target.address) as channel, asyncio.TaskGroup() as tasks:
        method = "/millstream.v1.BrokerService/Produce"
        call = channel.stream_stream(method, None, pb.ProduceResponse.FromString)()
        tasks.create_task(write(call))
        async for response in call:
            room.set()
            for result in response.results:
                began_s = sent_s.pop(result.correlation_id)
                if result.error:
                    sender.tally.errors[result.message] += 1
                else:
                    sender.succeeded(began_s, sender.name)
        raise ConnectionError("the Produce stream ended")


async def _unary(
    sender: Sender, new_stub, call: Callable[..., Awaitable[object]], *, stores: bool = True
) -> None:
    """Run ``depth`` callers on one connection. Each sends its own numbered lines and retries failed
    ones, so a call that failed but was stored shows up as a duplicate."""

    async def caller(stub, source: str) -> None:
        for number in itertools.count():
            await sender.take(1)
            began_s = time.monotonic()
            while True:
                try:
                    await call(stub, source, number)
                    break
                except grpc.RpcError as error:
                    sender.tally.errors[error.code().name] += 1
                    await asyncio.sleep(_RETRY_S)
            sender.succeeded(began_s, source if stores else None)

    async with Channel(sender.target.address) as channel, asyncio.TaskGroup() as tasks:
        stub = new_stub(channel)
        for number in range(sender.depth):
            tasks.create_task(caller(stub, f"{sender.name}-{number}"))


async def publish(sender: Sender) -> None:
    """The key chooses the partition, so a cluster forwards two calls in three."""

    def call(stub, source, number):
        record = pb.PublishRecord(key_text=source, value=line(source, number))
        return stub.Publish(pb.PublishRequest(topic=TOPIC, records=[record]), timeout=_TIMEOUT_S)

    await _unary(sender, BrokerServiceStub, call)


async def export(sender: Sender) -> None:
    def call(stub, source, number):
        request = otlp.ExportLogsServiceRequest()
        logs = request.resource_logs.add()
        logs.resource.attributes.add(key="service.name").value.string_value = source
        logs.scope_logs.add().log_records.add().body.string_value = line(source, number).decode()
        return stub.Export(request, timeout=_TIMEOUT_S)

    await _unary(sender, LogsServiceStub, call)


async def fetch(sender: Sender) -> None:
    """Fetch the same few records repeatedly, each time on a new stream."""
    position = pb.FetchPosition(topic_id=sender.target.read_topic_id, stop_offset=1)
    position.partition = sender.target.read_partition
    request = pb.FetchRequest(positions=[position], credit_bytes=1 << 20)

    async def call(stub, *_):
        async for response in stub.Fetch(iter([request]), timeout=_TIMEOUT_S):
            for partition in response.partitions:
                if partition.error:
                    sender.tally.errors[partition.message] += 1

    await _unary(sender, BrokerServiceStub, call, stores=False)


async def commit(sender: Sender) -> None:
    """Each sender commits for a group of its own."""

    async def call(stub, source, number):
        offset = group_pb.OffsetCommit(topic=READ_TOPIC, offset=1, metadata=f"{source} {number}")
        request = group_pb.CommitOffsetsRequest(group_id=sender.name, offsets=[offset])
        [result] = (await stub.CommitOffsets(request, timeout=_TIMEOUT_S)).results
        if result.error:
            sender.tally.errors[result.message] += 1

    await _unary(sender, GroupCoordinatorServiceStub, call, stores=False)


async def connect(sender: Sender) -> None:
    """Publish as JSON."""

    def body_of(value: bytes) -> bytes:
        record = {"keyText": sender.name, "valueText": value.decode()}
        return json.dumps({"topic": TOPIC, "records": [record]}).encode()

    await _post(sender, "/millstream.v1.BrokerService/Publish", body_of)


async def lines(sender: Sender) -> None:
    """Post a line of text."""
    await _post(sender, f"/v1/lines?topic={TOPIC}&service={sender.name}", bytes)


async def _post(sender: Sender, path: str, body_of: Callable[[bytes], bytes]) -> None:
    """Send lines over HTTP/1.1, which has one request in flight."""
    host, port = sender.target.address.split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    head = (
        f"POST {path} HTTP/1.1\r\nhost: localhost\r\n"
        "content-type: application/json\r\ncontent-length: %d\r\n\r\n"
    ).encode()
    try:
        while await sender.take(1):
            body = body_of(line(sender.name, sender.tally.acknowledged[sender.name]))
            began_s = time.monotonic()
            writer.write(head % len(body) + body)
            fields = await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(int(fields.split(b"content-length: ")[1].split()[0]))
            if (status := fields.split()[1]) == b"200":
                sender.succeeded(began_s, sender.name)
            else:
                sender.tally.errors[f"HTTP {status.decode()}"] += 1
    finally:
        writer.transport.abort()
