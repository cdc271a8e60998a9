"""A broker gives back the records of a `Receive` whose response it has not received."""

import asyncio
from types import SimpleNamespace

import pytest

from millstream.transport.shielding import shield
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.cluster.config import ClusterConfig
from millstream_server.kafka.protocol.messages import share_fetch
from millstream_server.kafka.share_groups.consuming import ShareConsumers
from millstream_server.runtime.rpc.callers import ANONYMOUS, Caller
from tests.fakes.queue_shard import GROUP, TOPIC, Queues, settle


class Connection:
    short_of_memory = False
    on_closed = None


class Broker:
    """Serves one Kafka member, through a network that can lose the coordinator's responses."""

    def __init__(self, queues):
        self.queues = queues
        self.loses_responses = False
        self.is_partitioned = False
        self._consumers = ShareConsumers(queues.metadata, None, ClusterConfig(), 1, self)
        self._connection = Connection()
        self._epoch = -1

    async def receive(self, request, address):
        # The coordinator does not notice in time that the call was cancelled.
        response = await shield(self.queues.calls.receive(request, address))
        if self.loses_responses:
            raise ServiceError(Reason.UNAVAILABLE, "the response was lost")
        return response

    async def acknowledge(self, request, _address):
        if self.is_partitioned:
            raise ServiceError(Reason.UNAVAILABLE, "the coordinator is not reachable")
        return await self.queues.calls.acknowledge(request)

    async def fetch(self, max_records=1):
        self._epoch += 1
        topic_id = self.queues.image().topic_ids[TOPIC]
        request = share_fetch.ShareFetchRequest(
            group_id=GROUP,
            member_id="kafka",
            share_session_epoch=self._epoch,
            max_wait_ms=30_000,
            max_records=max_records,
            share_acquire_mode=1,
            topics=[share_fetch.FetchTopic(topic_id, [share_fetch.FetchPartition(0)])],
        )
        call = SimpleNamespace(connection=self._connection, caller=Caller(ANONYMOUS, "127.0.0.1"))
        response = await self._consumers.fetch(request, call)
        await settle()
        return response.responses[0].partitions[0]

    async def lose_connection(self):
        self._connection.on_closed(self._connection)
        await settle()


@pytest.fixture
async def broker():
    async with Queues() as queues:
        await queues.configure(share_auto_offset_reset="earliest")
        made = Broker(queues)
        queues.send(1)
        assert (await made.fetch()).acquired_records
        yield made


async def test_only_the_records_of_a_lost_response_return_and_without_a_delivery(broker):
    broker.queues.send(1)
    broker.loses_responses = True
    assert (await broker.fetch()).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert await broker.queues.receive("other") == {1: 1}


async def test_the_next_request_reports_a_lost_response_if_the_first_report_has_failed(broker):
    broker.queues.send(1)
    broker.loses_responses = broker.is_partitioned = True
    await broker.fetch()
    broker.is_partitioned = False
    await broker.fetch(max_records=0)
    assert await broker.queues.receive("other") == {1: 1}


async def test_the_waiting_fetch_of_a_lost_connection_does_not_keep_the_released_records(broker):
    waiting = asyncio.ensure_future(broker.fetch())
    await settle()
    waiting.cancel()
    await broker.lose_connection()
    assert await broker.queues.receive("other") == {0: 2}


async def test_a_lost_connection_releases_the_records_of_all_its_fetches(broker):
    broker.queues.send(1)
    await broker.fetch()
    await broker.lose_connection()
    assert await broker.queues.receive("other") == {0: 2, 1: 2}
