"""MarkerService, and the markers on their way to the followers."""

import asyncio

import grpc
import pytest

from millstream_protocol.errors import Reason
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_protocol.v1.transaction_services_pb2_grpc import MarkerServiceStub
from tests.fakes.broker_node import batch_of, produce_request, with_config
from tests.fakes.scripted_joins import PRODUCER_ID, in_transaction, produce, write_marker
from tests.fakes.slow_files import SlowFiles
from tests.waiting import until

AGE = "millstream_partition_open_transaction_age_seconds"
LAG = "millstream_partition_last_stable_offset_lag"


async def test_a_late_marker_does_not_end_the_next_transaction(broker, joins):
    topic_id = await broker.lead("logs")
    replica = broker.replica("logs")
    await produce(broker, in_transaction(topic_id))
    assert await write_marker(broker, topic_id, 1) is None
    joins.result = 2
    assert await produce(broker, in_transaction(topic_id, 1)) == [2]
    assert await write_marker(broker, topic_id, 1) is None
    assert (replica.log.end_offset, replica.last_stable_offset) == (3, 2)
    assert await write_marker(broker, topic_id, 2, committed=True) is None
    assert replica.last_stable_offset == 4
    assert replica.log.aborted_between(0, 4) == [(PRODUCER_ID, 0, 1)]


async def test_an_operator_aborts_only_the_transaction_at_the_given_offset(broker, joins):
    topic_id = await broker.lead("logs")
    await write_marker(broker, topic_id, 4)
    joins.result = 5
    await produce(broker, in_transaction(topic_id, epoch=3))
    stub = MarkerServiceStub(broker.channel)
    request = pb.ListOpenTransactionsRequest(partitions=[pb.PartitionKey(topic_id=topic_id)])
    [found] = (await stub.ListOpenTransactions(request)).transactions
    assert (found.partition.topic, found.producer.epoch, found.start_offset) == ("logs", 3, 1)
    assert await write_marker(broker, topic_id, 9, hanging_at=0) is Reason.INVALID_TRANSACTION_STATE
    assert await write_marker(broker, topic_id, 9, hanging_at=1) is None
    assert not (await stub.ListOpenTransactions(request)).transactions
    state = broker.replica("logs").log.producers.get(PRODUCER_ID)
    assert (state.epoch, state.ended_number) == (3, 4)


async def test_invalid_markers_are_rejected(broker):
    topic_id = await broker.lead("logs")
    assert await write_marker(broker, bytes(16), 1) is Reason.UNKNOWN_TOPIC
    for number, options in ((0, {}), (1 << 63, {}), (1, {"committed": True, "hanging_at": 0})):
        with pytest.raises(grpc.aio.AioRpcError) as failure:
            await write_marker(broker, topic_id, number, **options)
        assert failure.value.code() is grpc.StatusCode.INVALID_ARGUMENT


@pytest.mark.parametrize(
    ("level", "labels"),
    [
        ("partition", {"topic": "logs", "partition": "0"}),
        ("topic", {"topic": "logs"}),
        ("cluster", {}),
    ],
)
async def test_the_gauges_exist_only_while_a_transaction_is_open(start_broker, level, labels):
    broker = await start_broker(config=with_config(metrics_level=level))
    topic_id = await broker.lead("logs")
    await produce(broker, in_transaction(topic_id), in_transaction(topic_id, 1))
    assert broker.scrape(LAG, **labels) == 2
    assert broker.scrape(AGE, **labels) is not None
    await write_marker(broker, topic_id, 1)
    assert broker.scrape(LAG, **labels) is broker.scrape(AGE, **labels) is None


async def replicated_topic(metadata, leader, **changes):
    topic_id = metadata.create_topic("logs", [1], replicas=[(1, 2)])
    metadata.change_partition("logs", 0, **changes)
    await leader.until_leading("logs")
    assert await produce(leader, in_transaction(topic_id)) == [0]
    return topic_id


@pytest.mark.parametrize("slow_id", [1, 2], ids=["leader", "follower"])
async def test_in_page_cache_mode_a_marker_waits_for_every_sync(start_broker, metadata, slow_id):
    files = SlowFiles()
    config = with_config(replica_lag_time_ms_max=600_000)
    nodes = [
        await start_broker(one, config=config, files=files if one == slow_id else None)
        for one in (1, 2)
    ]
    topic_id = await replicated_topic(metadata, nodes[0], flush_mode="page_cache")
    await produce(nodes[0], in_transaction(topic_id, 1))
    replica, slow, fast = (nodes[at].replica("logs") for at in (0, slow_id - 1, 2 - slow_id))
    await until(lambda: not slow.state.fsync)
    files.hold_syncs()
    try:
        writes = [asyncio.create_task(write_marker(nodes[0], topic_id, 1)) for _ in range(2)]
        await until(lambda: replica.state.waiting == 2 and fast.log.synced_end_offset == 3)
        assert (replica.state.high_watermark, replica.last_stable_offset) == (2, 0)
    finally:
        files.syncing.set()
    assert await asyncio.gather(*writes) == [None, None]
    assert slow.log.synced_end_offset == replica.last_stable_offset == 3


async def test_markers_use_the_reserve_of_nearly_full_disks(start_broker, metadata, monkeypatch):
    config = with_config(upkeep_interval_ms=600_000)
    nodes = [await start_broker(one, config=config) for one in (1, 2)]
    topic_id = await replicated_topic(metadata, nodes[0])
    for node in nodes:
        context = node.app.replicas.context
        monkeypatch.setattr(context.directory, "disk_usage", lambda: (1 << 40, 1 << 20))
        await context.disk.read_usage(context.reads)
    assert await produce(nodes[0], produce_request(topic_id, batch_of(b"a"))) == [Reason.DISK_FULL]
    assert await write_marker(nodes[0], topic_id, 1) is None
    assert nodes[1].replica("logs").log.end_offset == 2


async def test_a_new_leader_continues_an_open_transaction(start_broker, metadata, joins):
    old, new = [await start_broker(one) for one in (1, 2)]
    topic_id = await replicated_topic(metadata, old)
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=9)
    await new.until_leading("logs")
    assert await produce(new, in_transaction(topic_id, 1)) == [1]
    assert (len(joins.requests), new.replica("logs").last_stable_offset) == (1, 0)
    await until(lambda: not old.replica("logs").state.leading)
    assert await write_marker(old, topic_id, 1) is Reason.NOT_LEADER
    assert await write_marker(new, topic_id, 1) is None
    await until(lambda: old.replica("logs").last_stable_offset == 3)
    assert old.replica("logs").log.aborted_between(0, 3) == [(PRODUCER_ID, 0, 2)]
