"""A transactional batch enters a log only while its coordinator knows the transaction."""

import asyncio

import grpc
import pytest

from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.errors import error_of
from tests.fakes.broker_node import batch_of, produce_request
from tests.fakes.scripted_joins import PRODUCER_ID, in_transaction, produce, write_marker
from tests.fakes.transactional_logs import batches_of
from tests.waiting import until


@pytest.mark.parametrize("compression", ["producer", "gzip"])
async def test_one_join_serves_all_partitions_and_the_later_batches(broker, joins, compression):
    topic_id = await broker.lead("logs", 3, compression_type=compression)
    requests = [in_transaction(topic_id, sequence, partitions=3) for sequence in range(4)]
    assert sorted(await produce(broker, *requests)) == sorted([0, 1, 2, 3] * 3)
    join, calls = joins.requests[0], len(joins.requests)
    assert [one.partition for one in join.partitions] == [0, 1, 2]
    assert (join.transactional_id, join.verify_only) == ("orders", False)
    stored = [header for header, _ in batches_of(broker.replica("logs").log)]
    assert [header.base_sequence for header in stored] == [0, 1, 2, 3]
    assert all(header.attributes & ATTRIBUTE_TRANSACTIONAL for header in stored)
    assert broker.replica("logs").last_stable_offset == 0
    assert await produce(broker, in_transaction(topic_id, 4, partitions=3)) == [4] * 3
    assert len(joins.requests) == calls


async def test_other_producers_do_not_wait_for_a_join(broker, joins):
    topic_id = await broker.lead("logs")
    joins.may_respond.clear()
    waiting = asyncio.create_task(produce(broker, in_transaction(topic_id)))
    await until(lambda: bool(joins.requests))
    assert await produce(broker, produce_request(topic_id, batch_of(b"plain"))) == [0]
    joins.may_respond.set()
    assert await waiting == [1]


@pytest.mark.parametrize(
    ("epoch", "reason"), [(0, Reason.INVALID_TRANSACTION_STATE), (1, Reason.INVALID_PRODUCER_EPOCH)]
)
async def test_a_batch_whose_join_is_overtaken_by_the_marker_is_rejected(
    broker, joins, epoch, reason
):
    topic_id = await broker.lead("logs")
    joins.may_respond.clear()
    waiting = asyncio.create_task(produce(broker, in_transaction(topic_id)))
    await until(lambda: bool(joins.requests))
    assert await write_marker(broker, topic_id, 1, epoch=epoch) is None
    joins.may_respond.set()
    assert await waiting == [reason]
    assert broker.replica("logs").last_stable_offset == 1


async def test_the_next_epoch_waits_for_the_marker_of_the_last(broker, joins):
    topic_id = await broker.lead("logs")
    await produce(broker, in_transaction(topic_id))
    joins.result = 2
    joins.may_respond.clear()
    waiting = asyncio.create_task(produce(broker, in_transaction(topic_id, epoch=1)))
    await until(lambda: len(joins.requests) == 2)
    await write_marker(broker, topic_id, 1, committed=True)
    joins.may_respond.set()
    assert await waiting == [2]


async def test_a_retry_after_the_marker_is_a_duplicate_and_opens_nothing(broker, joins):
    topic_id = await broker.lead("logs")
    await produce(broker, in_transaction(topic_id))
    await write_marker(broker, topic_id, 1, committed=True)
    assert await produce(broker, in_transaction(topic_id)) == [0]
    assert len(joins.requests) == 1
    assert broker.replica("logs").last_stable_offset == 2


async def test_an_open_transaction_excludes_other_batches_of_its_producer(broker, joins):
    topic_id = await broker.lead("logs")
    await produce(broker, in_transaction(topic_id))
    joins.result = 2
    plain = produce_request(topic_id, batch_of(b"a", producer_id=PRODUCER_ID, base_sequence=1))
    found = await produce(broker, plain, in_transaction(topic_id, epoch=1))
    assert found == [Reason.INVALID_TRANSACTION_STATE] * 2


async def test_publish_cannot_write_into_an_open_transaction(broker):
    topic_id = await broker.lead("logs")
    await produce(broker, in_transaction(topic_id))
    request = pb.PublishRequest(topic="logs", partition=0, records=[pb.PublishRecord(value=b"a")])
    await broker.stub.Publish(request)
    request.producer_id, request.base_sequence = PRODUCER_ID, 1
    with pytest.raises(grpc.aio.AioRpcError) as failure:
        await broker.stub.Publish(request)
    assert error_of(failure.value).reason == Reason.INVALID_TRANSACTION_STATE
    assert broker.replica("logs").log.end_offset == 2


@pytest.mark.parametrize(
    ("given", "reported"),
    [
        (Reason.PRODUCER_FENCED, Reason.PRODUCER_FENCED),
        (Reason.TRANSACTION_ABORTED, Reason.TRANSACTION_ABORTED),
        (Reason.CONCURRENT_TRANSACTIONS, Reason.CONCURRENT_TRANSACTIONS),
        (Reason.NOT_COORDINATOR, Reason.NOT_ENOUGH_REPLICAS),
        (Reason.TIMED_OUT, Reason.NOT_ENOUGH_REPLICAS),
    ],
)
async def test_a_failed_join_appends_nothing_and_can_be_retried(broker, joins, given, reported):
    topic_id = await broker.lead("logs")
    joins.result = ServiceError(given, "scripted")
    requests = in_transaction(topic_id), in_transaction(topic_id, 1)
    assert await produce(broker, *requests) == [reported] * 2
    joins.result = 1
    assert await produce(broker, *requests) == [0, 1]


async def test_a_silent_coordinator_fails_the_request_at_its_timeout(broker, joins):
    topic_id = await broker.lead("logs")
    joins.may_respond.clear()
    assert await produce(broker, in_transaction(topic_id, timeout_ms=1)) == [
        Reason.NOT_ENOUGH_REPLICAS
    ]


async def test_a_broker_that_loses_the_leadership_during_the_join_appends_nothing(
    broker, metadata, joins
):
    topic_id = await broker.lead("logs")
    joins.may_respond.clear()
    waiting = asyncio.create_task(produce(broker, in_transaction(topic_id)))
    await until(lambda: bool(joins.requests))
    metadata.change_partition("logs", 0, leader_id=None, leader_epoch=9)
    await until(lambda: not broker.replica("logs").state.leading)
    joins.may_respond.set()
    assert await waiting == [Reason.LEADER_NOT_AVAILABLE]


async def test_a_broker_stops_while_a_join_is_in_flight(broker, joins):
    topic_id = await broker.lead("logs")
    joins.may_respond.clear()
    call = broker.stub.Produce()
    await call.write(in_transaction(topic_id))
    await until(lambda: bool(joins.requests))
    await broker.stop()
    assert broker.replica("logs").log.end_offset == 0


@pytest.mark.parametrize(
    "fields",
    [
        [{"producer_id": 7}],
        [{"attributes": 0x10}],
        [{"attributes": 0x30, "producer_id": 7}],
        [{"attributes": 0x10, "producer_id": 7}, {"attributes": 0x10, "producer_id": 8}],
    ],
    ids=["not transactional", "no producer", "marker", "two producers"],
)
async def test_batches_that_do_not_fit_a_transactional_request_are_rejected(broker, fields):
    topic_id = await broker.lead("logs")
    request = produce_request(topic_id, *(batch_of(b"a", **one) for one in fields))
    request.transactional_id = "orders"
    assert await produce(broker, request) == [Reason.INVALID_REQUEST]
