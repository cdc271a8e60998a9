"""Kafka's requests on a leader whose log end offset is above its high watermark.

The only follower is scripted, so each test decides how far the high watermark moves.
"""

import asyncio
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest
from kio.schema.errors import ErrorCode

from millstream.record.batch import ATTRIBUTE_CONTROL
from millstream.v1 import broker_service_pb2 as pb
from millstream_server.broker.produce.validation import parse_batches
from millstream_server.broker.state.appends import Append
from millstream_server.kafka.partitions.routes import partition_routes
from millstream_server.kafka.port.exchange import Exchange
from millstream_server.kafka.port.routes import Routes
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.transport.time_budget import TimeBudget
from millstream_server.storage.log.log import Log
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request
from tests.fakes.cluster import FakeMetadata
from tests.fakes.kafka_batches import Sent, kafka_batch, kafka_batches_in, read_by_kafka
from tests.fakes.kafka_client import decoded_response, encoded_request
from tests.fakes.kafka_partitions import Requests, results
from tests.fakes.scripted_follower import ScriptedFollower
from tests.waiting import until

LATEST, MAX_TIMESTAMP = -1, -3


class Leader:
    """Passes requests to the handlers of a broker, each as if on a connection of its own."""

    def __init__(self, node, follower, topic):
        self.node, self.follower, self.topic = node, follower, topic
        self._routes = Routes(partition_routes(node.app))

    @property
    def state(self):
        return self.node.replica("logs").state

    def send(self, request):
        """Returns a future of the results of the request's partitions."""
        data = memoryview(encoded_request(request))
        route, version, number, client_id, parsed = self._routes.read(data)
        future = asyncio.get_running_loop().create_future()

        def answered():
            body = b"".join(exchange.response)[4:]
            future.set_result(results(decoded_response(body, route.api.key, version)[1]))

        connection = SimpleNamespace(
            share=TimeBudget().new_share(),
            short_of_memory=False,
            let_next_begin=lambda _: None,
            answered=answered,
            answer_and_continue=Exchange.answer,
            abort=future.cancel,
        )
        exchange = Exchange(
            connection, route.api, number, Call(version, client_id, Caller("", "")), len(data)
        )
        route.new_handler()(parsed, exchange)
        return future

    async def ask(self, request):
        [result] = await asyncio.wait_for(self.send(request), 30)
        return result

    async def append(self, *times_ms, value=b"value", through="kafka"):
        """Append one batch for each timestamp, without waiting for the follower."""
        for time_ms in times_ms:
            if through == "kafka":
                batch = kafka_batch([Sent(value, time_ms=time_ms)])
                assert not (await self.ask(self.topic.produce(batch, acks=1))).error_code
            else:
                batch = batch_of(value, base_timestamp_ms=time_ms, max_timestamp_ms=time_ms)
                request = produce_request(self.topic.topic_id, batch, acks=pb.ACKS_LEADER)
                async for response in self.node.stub.Produce(iter([request])):
                    assert not response.results[0].error

    async def commit(self, end_offset, partition=0):
        state = self.node.replica("logs", partition).state
        await until(lambda: state.synced_end_offset >= end_offset)
        await self.follower.report(self.topic.topic_id, end_offset, partition=partition)
        await until(lambda: state.high_watermark == end_offset)

    async def settle(self):
        """Wait until both logs are synced and a response that is due would have been sent."""
        states = [self.node.replica("logs", number).state for number in range(2)]
        await until(lambda: all(one.synced_end_offset == one.end_offset for one in states))
        await self.ask(self.topic.fetch(0, wait_s=0.02, min_bytes=1 << 30))


@pytest.fixture
async def leader(tmp_path):
    metadata = FakeMetadata()
    node = BrokerNode(metadata, tmp_path / "node")
    await node.start()
    metadata.register(2, 1, epoch=20)
    topic_id = metadata.create_topic("logs", [1, 1], replicas=[(1, 2)] * 2)
    await node.until_leading("logs", 2)
    async with ScriptedFollower(node.channel, epoch=20, credit=1 << 24) as follower:
        for partition in range(2):
            await follower.begin(topic_id, partition=partition)
        yield Leader(node, follower, Requests("logs", topic_id))
    await node.stop()


def offsets(result):
    assert not result.error_code
    return [offset for offset, _ in read_by_kafka([result.records or b""])]


@pytest.mark.parametrize("path", ["event loop", "large", "cold", "converted", "large converted"])
async def test_a_fetch_returns_only_records_below_the_high_watermark(leader, path, monkeypatch):
    if path == "cold":
        monkeypatch.setattr(Log, "reads_from_memory", lambda *_: False)
    value = bytes(100_000 if "large" in path else 10)
    await leader.append(1, 2, 3, 4, value=value, through="grpc" if "converted" in path else "kafka")
    await leader.commit(2)
    for version, isolation_level in ((4, 0), (11, 1), (17, 0)):
        for offset, expected in enumerate(([0, 1], [1], [], [], [])):
            request = leader.topic.fetch(offset, version=version, isolation_level=isolation_level)
            result = await leader.ask(request)
            assert offsets(result) == expected
            assert result.high_watermark == result.last_stable_offset == 2


async def test_a_fetch_skips_batches_without_records_only_up_to_the_high_watermark(leader):
    for _ in range(3):
        # Bypass validation, because clients may not send control batches.
        append = Append(
            leader.topic.topic_id,
            0,
            (),
            acks=pb.ACKS_LEADER,
            timeout_ms=0,
            received_at_s=0,
            done=lambda *_: None,
        )
        append.batches = parse_batches([batch_of(b"fence", attributes=ATTRIBUTE_CONTROL)])
        leader.node.replica("logs").append(append)
    await leader.append(1)
    await leader.commit(2)
    result = await leader.ask(leader.topic.fetch(0, each_max=1))
    assert [batch.next_offset for batch in kafka_batches_in([result.records])] == [2]


async def test_a_waiting_fetch_returns_when_records_are_committed_and_only_with_those(leader):
    waiting = leader.send(leader.topic.fetch(0, wait_s=60))
    await leader.append(1, 2)
    await leader.settle()
    assert not waiting.done()
    await leader.commit(1)
    assert offsets((await waiting)[0]) == [0]


async def test_uncommitted_records_do_not_count_towards_the_minimum_bytes_of_a_fetch(leader):
    await leader.append(1, 2, 3, value=bytes(1_000))
    await leader.commit(1)
    waiting = leader.send(leader.topic.fetch(0, wait_s=60, min_bytes=1_500))
    await leader.settle()
    assert not waiting.done()
    await leader.commit(2)
    assert offsets((await waiting)[0]) == [0, 1]


@pytest.mark.parametrize("version", [1, 10])
async def test_list_offsets_finds_nothing_above_the_high_watermark(leader, version):
    await leader.append(10, 20, 30, 40)
    await leader.commit(2)
    expected = {LATEST: 2, MAX_TIMESTAMP: 1, 20: 1, 21: -1, 40: -1}
    for timestamp, offset in expected.items():
        result = await leader.ask(leader.topic.list_offsets(timestamp, version))
        assert (timestamp, result.error_code, result.offset) == (timestamp, 0, offset)


async def test_a_new_leader_reports_no_latest_offset_until_its_epoch_start_is_committed(leader):
    await leader.append(1, 2)
    await leader.commit(1)
    leader.node.metadata.change_partition("logs", 0, leader_epoch=2)
    await leader.node.until_leading("logs")
    for timestamp in (LATEST, MAX_TIMESTAMP, 0):
        result = await leader.ask(leader.topic.list_offsets(timestamp))
        assert result.error_code is ErrorCode.offset_not_available


@pytest.mark.parametrize("version", [3, 13])
async def test_acks_all_is_answered_only_when_the_whole_batch_is_committed(leader, version):
    await leader.append(1)
    waiting = leader.send(leader.topic.produce(kafka_batch([Sent()] * 2), version=version))
    await leader.commit(1)
    await leader.settle()
    assert not waiting.done()
    await leader.commit(3)
    assert [(one.error_code, one.base_offset) for one in await waiting] == [(0, 1)]


async def test_acks_all_waits_for_every_partition_of_the_request(leader):
    waiting = leader.send(leader.topic.produce(*[kafka_batch([Sent()])] * 2))
    await leader.commit(1)
    await leader.settle()
    assert not waiting.done()
    await leader.commit(1, partition=1)
    assert [(one.error_code, one.base_offset) for one in await waiting] == [(0, 0), (0, 0)]


async def test_the_retry_of_an_uncommitted_batch_waits_like_the_original(leader):
    request = leader.topic.produce(kafka_batch([Sent()], producer_id=9, sequence=0))
    first = leader.send(request)
    await until(lambda: leader.state.end_offset == 1)
    retry = leader.send(request)
    await leader.settle()
    assert not retry.done()
    await leader.commit(1)
    for [result] in (await first, await retry):
        assert (result.error_code, result.base_offset) == (0, 0)
    assert leader.state.end_offset == 1


async def test_a_batch_that_is_not_committed_in_time_gets_an_error(leader):
    request = leader.topic.produce(kafka_batch([Sent()]))
    result = await leader.ask(replace(request, timeout=timedelta(milliseconds=20)))
    assert (result.error_code, result.base_offset) == (ErrorCode.request_timed_out, -1)


async def test_an_uncommitted_batch_gets_an_error_when_the_leader_changes(leader):
    waiting = leader.send(leader.topic.produce(kafka_batch([Sent()])))
    await until(lambda: leader.state.end_offset == 1)
    leader.node.metadata.change_partition("logs", 0, leader_id=2, leader_epoch=2)
    assert (await waiting)[0].error_code is ErrorCode.not_leader_or_follower


async def test_acks_all_gets_an_error_when_the_isr_shrinks_below_the_minimum(leader):
    leader.node.metadata.change_partition("logs", 0, min_isr=2)
    request = leader.topic.produce(kafka_batch([Sent()]))
    waiting = leader.send(request)
    await until(lambda: leader.state.end_offset == 1)
    leader.node.metadata.change_partition("logs", 0, isr=(1,))
    assert (await waiting)[0].error_code is ErrorCode.not_enough_replicas_after_append
    assert (await leader.ask(request)).error_code is ErrorCode.not_enough_replicas
