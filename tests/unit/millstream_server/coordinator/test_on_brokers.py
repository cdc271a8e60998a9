"""The coordinator with the log of a real broker: fences, commits, end offsets, broker restarts."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from msgspec.structs import replace

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import errors_pb2
from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_metadata.image import OFFSETS_TOPIC
from millstream_server.runtime.rpc.errors import error_of
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request
from tests.fakes.cluster import FakeMetadata
from tests.fakes.coordinator_node import QUICK, CoordinatorCluster, CoordinatorNode, Member

TOPIC = "logs"


@pytest.fixture
async def broker(tmp_path: Path) -> AsyncIterator[BrokerNode]:
    node = BrokerNode(FakeMetadata(), tmp_path, node_id=7)
    await node.start()
    await node.lead(OFFSETS_TOPIC, 2)
    await node.lead(TOPIC, 2)
    yield node
    await node.stop()


@pytest.fixture
async def cluster(broker: BrokerNode) -> CoordinatorCluster:
    return CoordinatorCluster(metadata=broker.metadata)


async def produce(broker: BrokerNode, count: int) -> None:
    call = broker.stub.Produce()
    topic_id = broker.metadata.image.topic_ids[TOPIC]
    await call.write(produce_request(topic_id, batch_of(*[b"x"] * count)))
    response = await call.read()
    assert not response.results[0].error
    call.cancel()


def commit(offset: int) -> pb.CommitOffsetsRequest:
    return pb.CommitOffsetsRequest(
        group_id="g", offsets=[pb.OffsetCommit(topic=TOPIC, partition=0, offset=offset)]
    )


async def committed(node: CoordinatorNode) -> list[int]:
    response = await node.ask("FetchOffsets", pb.FetchOffsetsRequest(group_id="g"))
    return [entry.offset for entry in response.offsets]


async def test_commits_are_checked_against_the_end_and_survive(
    broker: BrokerNode, cluster: CoordinatorCluster
) -> None:
    await produce(broker, 5)
    async with CoordinatorNode(cluster) as first:
        response = await first.ask("CommitOffsets", commit(5))
        assert not response.results[0].error
        response = await first.ask("CommitOffsets", commit(6))
        assert response.results[0].error == errors_pb2.ERROR_REASON_INVALID_COMMIT_OFFSET
        await produce(broker, 1)
        response = await first.ask("CommitOffsets", commit(6))
        assert not response.results[0].error
    async with CoordinatorNode(cluster, 2) as second:
        assert await committed(second) == [6]


async def test_a_change_that_is_too_large_for_one_batch_is_stored(
    broker: BrokerNode, cluster: CoordinatorCluster
) -> None:
    await produce(broker, 1)
    request = commit(1)
    request.group_id = "g" * 32_767
    request.offsets.extend(list(request.offsets) * 600)
    async with CoordinatorNode(cluster) as node:
        response = await node.ask("CommitOffsets", request)
        assert not any(result.error for result in response.results)


async def test_the_log_refuses_writes_of_a_former_owner(
    broker: BrokerNode, cluster: CoordinatorCluster
) -> None:
    async with CoordinatorNode(cluster) as former:
        await former.ask("CommitOffsets", commit(0))
        # The former owner is not notified of the new owner.
        cluster.metadata.views.remove(former.view)
        async with CoordinatorNode(cluster, 2) as owner:
            assert await committed(owner) == [0]
            with pytest.raises(grpc.RpcError) as refused:
                await former.ask("CommitOffsets", commit(0), direct=True)
            assert error_of(refused.value).reason == "UNAVAILABLE"
            assert not (await owner.ask("CommitOffsets", commit(0))).results[0].error


async def test_members_wait_for_a_broker_that_restarts(
    broker: BrokerNode, cluster: CoordinatorCluster, tmp_path: Path
) -> None:
    config = replace(QUICK, shards=replace(QUICK.shards, write_timeout_ms=2_000))
    async with CoordinatorNode(cluster, config=config) as node:
        member = Member(node, "g", [TOPIC])
        await member.join()
        await member.wait_for(lambda one: len(one.owned) == 2)
        await broker.stop()
        waiting = asyncio.ensure_future(member.commit({(TOPIC, 0): 0}))
        again = BrokerNode(broker.metadata, tmp_path, node_id=7)
        await again.start(epoch=2)
        for topic in (OFFSETS_TOPIC, TOPIC):
            for number in range(2):
                cluster.metadata.change_partition(topic, number, leader_epoch=2)
            await again.until_leading(topic, 2)
        try:
            assert not (await waiting)[0].error
            assert await committed(node) == [0]
            assert not member.error
        finally:
            await member.close()
            await again.stop()


async def test_commits_go_back_where_a_log_was_cut_before_it_grows_past_them(
    broker: BrokerNode, cluster: CoordinatorCluster, tmp_path: Path
) -> None:
    await produce(broker, 5)
    other = BrokerNode(cluster.metadata, tmp_path / "other", node_id=8)
    await other.start(epoch=2)
    async with CoordinatorNode(cluster) as node:
        await node.ask("CommitOffsets", commit(5))
        # Broker 8 becomes the leader although it has none of the partition's records.
        cluster.metadata.change_partition(
            TOPIC, 0, leader_id=8, leader_epoch=2, replicas=(8,), isr=(8,), recovering=True
        )
        async with asyncio.timeout(10):
            while await committed(node) != [0]:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        await produce(other, 7)
        assert await committed(node) == [0]
    await other.stop()


async def test_lag_is_reported_for_what_groups_have_committed(
    broker: BrokerNode, cluster: CoordinatorCluster
) -> None:
    await produce(broker, 5)
    async with CoordinatorNode(cluster, config=replace(QUICK, lag_interval_ms=5)) as node:
        await node.ask("CommitOffsets", commit(2))
        labels = {"group": "g", "topic": TOPIC, "partition": "0"}

        def value(name: str) -> float | None:
            return node.metrics.get_sample_value(f"millstream_consumer_group_{name}", labels)

        async with asyncio.timeout(10):
            while value("lag_records") != 3:  # noqa: ASYNC110
                await asyncio.sleep(0.005)
        assert value("committed_offset") == 2
        assert (value("lag_seconds") or 0) >= 0


async def test_a_group_is_reset_to_a_position_in_one_call(
    broker: BrokerNode, cluster: CoordinatorCluster
) -> None:
    async def reset(**fields: Any) -> list[int]:
        request = pb.ResetOffsetsRequest(group_id="g", **fields)
        answer = await node.ask("ResetOffsets", request)
        assert not any(result.error for result in answer.results)
        offsets = [result.offset for result in answer.results]
        assert await committed(node) == offsets
        return offsets

    async def refused(**fields: Any) -> str:
        with pytest.raises(grpc.RpcError) as caught:
            await node.ask("ResetOffsets", pb.ResetOffsetsRequest(group_id="g", **fields))
        return error_of(caught.value).reason

    await produce(broker, 5)
    async with CoordinatorNode(cluster, config=replace(QUICK, end_offset_timeout_ms=5_000)) as node:
        assert await refused(to=broker_pb.Position(earliest=True)) == "NO_COMMITTED_OFFSET"
        assert await reset(topics=[TOPIC], to=broker_pb.Position(latest=True)) == [5, 0]
        assert await reset(to=broker_pb.Position(earliest=True)) == [0, 0]
        assert await reset(to=broker_pb.Position(last=2)) == [3, 0]
        assert await reset(to=broker_pb.Position(time="1970-01-01T00:00:01Z")) == [0, 0]
        assert await reset(to=broker_pb.Position(time="yesterday 14:00")) == [5, 0]
        assert await refused(to=broker_pb.Position(time="someday")) == "INVALID_REQUEST"
        assert await refused(topics=["none"], to=broker_pb.Position(last=1)) == "UNKNOWN_TOPIC"
        assert await refused(topics=[TOPIC]) == "INVALID_REQUEST"
