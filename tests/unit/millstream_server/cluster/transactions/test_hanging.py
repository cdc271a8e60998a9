"""A transaction counts as hanging only if it stays open and no coordinator will end it."""

import pytest

from millstream.v1 import transaction_service_pb2 as public_pb
from millstream_metadata.image import (
    TRANSACTIONS_TOPIC,
    Image,
    NodeState,
    PartitionState,
    ShardLease,
    TopicState,
)
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_server.cluster.transactions import hanging as module
from millstream_server.cluster.transactions.hanging import HangingTransactions


def id_of(name):
    return name.encode().ljust(16)[:16]


def image_with(*names, leader_id=1):
    partitions = tuple(PartitionState(one, leader_id, 0, 0, (1,), (1,)) for one in range(2))
    topics = [TopicState(one, id_of(one), one.startswith("__"), {}, partitions) for one in names]
    return Image(
        nodes={1: NodeState(1, 1, b"", frozenset({"broker"}), "broker", 1, "", "", b"", False)},
        topics={one.topic_id: one for one in topics},
        topic_ids={one.name: one.topic_id for one in topics},
        shards=(ShardLease(0, 1, 1, 1),),
    )


def place(topic, number):
    return public_pb.TransactionPartition(topic=topic, topic_id=id_of(topic), partition=number)


def opened(topic="a", number=0, producer_id=7, start_offset=10):
    producer = public_pb.ProducerEpoch(producer_id=producer_id, epoch=3)
    return public_pb.OpenTransaction(
        partition=place(topic, number), producer=producer, start_offset=start_offset
    )


def known(*partitions, producer_id=7):
    producer = public_pb.ProducerEpoch(producer_id=producer_id, epoch=4)
    return public_pb.Transaction(
        transactional_id="secret", producer=producer, partitions=partitions
    )


class World:
    """The metadata plane, the coordinators and the channel to the only broker."""

    def __init__(self):
        self.image = image_with("a", "b", TRANSACTIONS_TOPIC)
        self.open = [opened()]
        self.known = []
        self.while_listing = lambda: None
        self.markers = []
        self.marker_result = pb.MarkerResult()
        self.hanging = HangingTransactions(self, self, lambda *_: self)

    async def find(self, *names, is_visible=lambda name: True):
        return await self.hanging.find(names, is_visible)

    async def read_barrier(self, *, timeout_ms):
        return self.image

    async def list(self, request):
        self.while_listing()
        return self.known

    def get_state(self):
        return None

    def unary_unary(self, path, **_):
        return self._write_markers if path.endswith("WriteMarkers") else self._list_open

    async def _list_open(self, request, timeout):
        asked = {(one.topic_id, one.partition) for one in request.partitions}
        return pb.ListOpenTransactionsResponse(
            transactions=[
                one
                for one in self.open
                if (one.partition.topic_id, one.partition.partition) in asked
            ]
        )

    async def _write_markers(self, request, timeout):
        self.markers.append(request)
        return pb.WriteMarkersResponse(results=[self.marker_result])


@pytest.fixture
def world():
    return World()


async def error_of(call):
    with pytest.raises(ServiceError) as failure:
        await call
    return failure.value


async def test_only_the_partitions_that_the_coordinator_lacks_are_hanging(world):
    world.open = [opened("b"), opened(number=1), opened(), opened(producer_id=8, start_offset=2)]
    world.known = [known(place("a", 0))]
    assert await world.find() == [world.open[3], world.open[1], world.open[0]]


@pytest.mark.parametrize("later", [[], [opened(start_offset=12)]], ids=["ends", "is followed"])
async def test_a_transaction_that_ends_during_the_check_is_not_hanging(world, later):
    world.while_listing = lambda: setattr(world, "open", later)
    assert await world.find() == []


async def test_a_transaction_that_begins_during_the_check_is_not_hanging(world):
    world.while_listing = lambda: world.open.append(opened(producer_id=8, start_offset=20))
    assert await world.find() == [opened()]


async def test_an_unreachable_coordinator_fails_the_listing_and_the_abort(world):
    def fail():
        raise ServiceError(Reason.UNAVAILABLE, "no response")

    world.while_listing = fail
    for call in (world.find(), world.hanging.abort("a", 0, 10)):
        assert (await error_of(call)).reason is Reason.UNAVAILABLE
    assert not world.markers


async def test_a_partition_without_a_leader_fails_the_listing_unless_it_is_hidden(
    world, monkeypatch
):
    monkeypatch.setattr(module, "_WAIT_S", {})
    world.image = image_with("a", TRANSACTIONS_TOPIC, leader_id=None)
    assert (await error_of(world.find())).message == "partition a-0 has no leader"
    assert await world.find(is_visible=lambda name: False) == []


async def test_the_listing_has_only_the_named_or_visible_topics(world):
    world.open.append(opened("b"))
    assert await world.find("b", "b") == [opened("b")]
    assert await world.find(is_visible=lambda name: name == "a") == [opened()]
    assert (await error_of(world.find("c"))).reason is Reason.UNKNOWN_TOPIC


async def test_no_broker_is_asked_before_the_first_transactional_producer(world):
    world.image = image_with("a")
    assert await world.find() == []


async def test_an_abort_by_offset_or_by_producer_writes_the_same_marker(world):
    assert await world.hanging.abort("a", 0, 10) == opened()
    assert await world.hanging.abort_by_producer("a", 0, opened().producer) == opened()
    marker = pb.WriteMarkersRequest(
        outcome=pb.TransactionOutcome(producer_id=7, producer_epoch=3, committed=False),
        partitions=[pb.PartitionKey(topic_id=id_of("a"))],
        hanging_start_offset=10,
    )
    assert world.markers == [marker, marker]


@pytest.mark.parametrize(
    ("number", "start_offset", "reason", "text"),
    [
        (0, 10, Reason.INVALID_TRANSACTION_STATE, "its coordinator will end it"),
        (0, 11, Reason.INVALID_TRANSACTION_STATE, "no open transaction that starts at offset 11"),
        (2, 10, Reason.UNKNOWN_PARTITION, "has no partition 2"),
    ],
)
async def test_only_a_hanging_transaction_is_aborted(world, number, start_offset, reason, text):
    world.known = [known(place("a", 0))]
    error = await error_of(world.hanging.abort("a", number, start_offset))
    assert error.reason is reason
    assert text in error.message
    assert "secret" not in error.message
    assert not world.markers


async def test_a_rejected_marker_fails_the_abort(world):
    world.marker_result = pb.MarkerResult(error=Reason.NOT_ENOUGH_REPLICAS.number, message="few")
    assert (await error_of(world.hanging.abort("a", 0, 10))).reason is Reason.NOT_ENOUGH_REPLICAS
