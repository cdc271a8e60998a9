"""The memory that a `Fetch` stream holds, and that a finished stream leaves behind."""

import gc
from typing import Any

import pytest

from millstream.v1 import broker_service_pb2 as pb
from millstream_server.broker.fetch.cursor import Cursor
from millstream_server.broker.fetch.fetch_stream import FetchStream
from millstream_server.broker.produce.produce_stream import ProduceStream
from millstream_server.runtime.rpc.outlet import Outlet
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request
from tests.waiting import until

PARTITIONS = 5


async def test_batches_beyond_the_credit_are_not_kept_in_memory(broker: BrokerNode) -> None:
    topic_id = await broker.lead("logs", PARTITIONS)
    record = pb.PublishRecord(value=batch_of(b"v" * 5000))
    for partition in range(PARTITIONS):
        request = pb.PublishRequest(topic="logs", partition=partition, records=[record])
        await broker.stub.Publish(request, timeout=10)
    stream = FetchStream(broker.app.replicas, None)
    positions = [pb.FetchPosition(topic_id=topic_id, partition=n) for n in range(PARTITIONS)]
    stream._handle(pb.FetchRequest(positions=positions, credit_bytes=7000))
    for _ in range(PARTITIONS):
        message = stream._next_message()
        assert message is not None
        entries = pb.FetchResponse.FromString(message).partitions
        assert [len(entry.batches) for entry in entries if entry.batches] == [1]
        assert stream._next_message() is None
        assert all(cursor.loaded is None for cursor in stream._cursors.values())
        taken = [pb.FetchedPartition(batches=entry.batches).ByteSize() for entry in entries]
        stream._handle(pb.FetchRequest(credit_bytes=sum(taken)))
    assert stream._next_message() is None
    stream._close()


def alive(*kinds: type) -> int:
    return sum(type(one) in kinds for one in gc.get_objects())


async def test_replaced_positions_are_not_kept_while_the_client_reads_no_responses(
    broker: BrokerNode,
) -> None:
    position = pb.FetchPosition(topic_id=await broker.lead("logs"))
    stream = FetchStream(broker.app.replicas, None)
    before = alive(Cursor)
    for _ in range(100):
        stream._handle(pb.FetchRequest(positions=[position]))
    assert alive(Cursor) <= before + 1
    stream._close()


@pytest.mark.parametrize("cancelled", [True, False])
async def test_finished_streams_leave_no_work_for_the_garbage_collector(
    broker: BrokerNode, cancelled: bool
) -> None:
    # In fsync mode, the idle writer thread would still refer to its last append.
    topic_id = await broker.lead("logs", flush_mode="page_cache")
    position = pb.FetchPosition(topic_id=topic_id, stop_offset=1)
    kinds = (FetchStream, ProduceStream, Outlet, Cursor)

    async def use(call: Any, request: Any) -> None:
        await call.write(request)
        await call.read()
        if cancelled:
            call.cancel()
        else:
            await call.done_writing()
        await call.code()

    gc.collect()
    gc.disable()
    try:
        before = alive(*kinds)
        await use(broker.stub.Produce(), produce_request(topic_id, batch_of(b"v")))
        await use(broker.stub.Fetch(), pb.FetchRequest(positions=[position], credit_bytes=1000))
        await until(lambda: alive(*kinds) <= before)
    finally:
        gc.enable()
