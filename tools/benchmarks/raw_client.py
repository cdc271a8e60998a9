"""A client with almost no overhead, which shows the upper limit for any SDK.

It encodes its requests before the measurement starts, and only counts the bytes that it fetches.
"""

import asyncio
import json
import sys
import time

from millstream import AsyncAdmin
from millstream.record import build_batch, encode_records
from millstream.transport import Channel
from millstream.transport.event_loop import new_event_loop
from millstream.v1 import broker_service_pb2 as pb
from millstream_server.runtime.network.channels import OPTIONS
from millstream_server.runtime.system.memory import keep_big_blocks_on_the_heap
from tests.fakes.broker_node import produce_request
from tools.benchmarks.client import Measured, rate_row
from tools.benchmarks.records import KEYS, make_records

RAW_PRODUCE, RAW_CONSUME = "raw-produce", "raw-consume"
# As in the Go SDK.
_BATCH_BYTES = 1_000_000
_RECORD_OVERHEAD_BYTES = 24
_IN_FLIGHT = 5


def _requests(topic_id, partition, keys, values):
    step = _BATCH_BYTES // (len(keys[0]) + len(values[0]) + _RECORD_OVERHEAD_BYTES)
    now_ms = int(time.time() * 1000)
    for at in range(0, len(values), step):
        some = values[at : at + step]
        batch = build_batch(
            encode_records(some, keys[at : at + step]),
            record_count=len(some),
            base_timestamp_ms=now_ms,
            max_timestamp_ms=now_ms,
        )
        request = produce_request(topic_id, batch, partition=partition, correlation_id=at)
        yield request.SerializeToString()


async def _send(call, requests):
    sent = answered = 0
    while answered < len(requests):
        while sent < min(len(requests), answered + _IN_FLIGHT):
            await call.write(requests[sent])
            sent += 1
        for result in pb.ProduceResponse.FromString(await call.read()).results:
            assert not result.error, result.message
            answered += 1


async def _streams(parameters, method):
    """The id of the topic, and a stream to the leader of each partition."""
    async with AsyncAdmin(bootstrap_servers=parameters["bootstrap"]) as admin:
        (topic,) = await admin.describe_topics([parameters["topic"]])
        nodes = {node.node_id: node for node in (await admin.describe_cluster()).nodes}
    leaders = [nodes[partition.leader_id] for partition in topic.partitions]
    channels = [Channel(f"{leader.host}:{leader.port}", OPTIONS) for leader in leaders]
    path = f"/millstream.v1.BrokerService/{method}"
    return topic.topic_id, [channel.stream_stream(path)() for channel in channels]


async def produce(parameters):
    count, size = parameters["records"], parameters["size"]
    keys, values = make_records(count, size)
    topic_id, calls = await _streams(parameters, "Produce")
    requests = []
    for number, call in enumerate(calls):
        await _send(call, list(_requests(topic_id, number, [b""], [b"warm"])))
        share = slice(number, None, len(calls))
        requests.append(list(_requests(topic_id, number, keys[share], values[share])))
    with Measured() as measured:
        await asyncio.gather(*map(_send, calls, requests))
    return rate_row(count, size, measured.seconds, measured.cpu)


async def consume(parameters):
    count, size = parameters["records"], parameters["size"]
    topic_id, calls = await _streams(parameters, "Fetch")
    left = count * (len(KEYS[0]) + size + 8)  # keys, values, and their end positions

    async def read(number, call):
        nonlocal left
        position = pb.FetchPosition(topic_id=topic_id, partition=number)
        request = pb.FetchRequest(positions=[position], credit_bytes=left)
        await call.write(request.SerializeToString())
        while left > 0:
            message = await call.read()
            left -= len(message)

    with Measured() as measured:
        readers = [read(number, call) for number, call in enumerate(calls)]
        await next(asyncio.as_completed(readers))
    return rate_row(count, size, measured.seconds, measured.cpu)


RAW = {RAW_PRODUCE: produce, RAW_CONSUME: consume}

if __name__ == "__main__":
    keep_big_blocks_on_the_heap()
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        print(json.dumps(runner.run(RAW[sys.argv[1]](json.loads(sys.argv[2])))))
