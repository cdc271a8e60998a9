"""A coordinator whose image lags does not report a new topic or partition as unknown."""

import asyncio

import grpc
import pytest
from msgspec.structs import replace

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.cluster.groups.group_front import GROUP_SERVICE
from millstream_server.kafka.groups import offsets
from millstream_server.kafka.groups.local_groups import LocalGroups
from millstream_server.kafka.protocol.messages import offset_commit, offset_delete, offset_fetch
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.access import UNRESTRICTED
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.errors import error_of
from tests.fakes.coordinator_node import CoordinatorCluster, CoordinatorNode, Member
from tests.waiting import until

CALL = Call(7, "client", Caller("", "127.0.0.1"), audit=GROUP_SERVICE.rows["DeleteOffsets"])
# (topic, partition) that the coordinator's image lacks.
new_partitions = pytest.mark.parametrize("place", [("new", 0), ("logs", 1)], ids=["topic", "added"])


@pytest.fixture
def cluster():
    cluster = CoordinatorCluster()
    cluster.metadata.create_topic("logs", [99])
    return cluster


@pytest.fixture
async def node(cluster):
    """A node whose image shows neither the topic "new" nor the second partition of "logs"."""
    metadata = cluster.metadata
    async with CoordinatorNode(cluster) as node:
        await until(lambda: node.app.shards.serves("g"))
        node.view.behind = metadata.image
        metadata.create_topic("new", [99])
        logs = metadata.image.topic("logs")
        added = replace(logs.partitions[0], number=1)
        metadata.put_topic(replace(logs, partitions=(*logs.partitions, added)))
        yield node


def commit_request(topic, number):
    entry = pb.OffsetCommit(topic=topic, partition=number, offset=5)
    return pb.CommitOffsetsRequest(group_id="g", offsets=[entry])


async def kafka_commit(node, topic, number):
    entry = offset_commit.OffsetCommitRequestPartition(partition_index=number, committed_offset=5)
    request = offset_commit.OffsetCommitRequest(
        group_id="g",
        topics=[offset_commit.OffsetCommitRequestTopic(name=topic, partitions=[entry])],
    )
    response = await offsets.commit(LocalGroups(node.view, node.app), request, CALL)
    return response.topics[0].partitions[0].error_code


@new_partitions
@pytest.mark.parametrize("by_id", [False, True])
@pytest.mark.parametrize("method", ["CommitOffsets", "ResetOffsets"])
async def test_an_offset_is_stored_in_a_new_partition(cluster, node, method, by_id, place):
    topic, number = place
    name = {"topic_id": cluster.metadata.image.topic_ids[topic]} if by_id else {"topic": topic}
    entry = pb.OffsetCommit(**name, partition=number, offset=5)
    request = getattr(pb, f"{method}Request")(group_id="g", offsets=[entry])
    assert not (await node.ask(method, request)).results[0].error


async def test_a_reset_to_a_position_looks_for_the_leader_of_a_new_topic(node):
    request = pb.ResetOffsetsRequest(group_id="g", topics=["new"], to={"earliest": True})
    with pytest.raises(grpc.RpcError) as failed:
        await node.ask("ResetOffsets", request)
    assert error_of(failed.value).reason == "LEADER_NOT_AVAILABLE"  # this cluster has no broker


@new_partitions
@pytest.mark.parametrize("method", ["FetchOffsets", "DeleteOffsets"])
async def test_offsets_are_fetched_and_deleted_with_a_current_image(node, method, place):
    named = pb.TopicPartitions(topic=place[0], partitions=[place[1]])
    await node.ask(method, getattr(pb, f"{method}Request")(group_id="g", partitions=[named]))
    assert "new" in node.app.shards.topics.by_name


@new_partitions
async def test_a_member_commits_in_a_new_partition(node, place):
    member = Member(node, "g", ["logs"])
    await member.join()
    await member.wait_for(lambda member: member.owned)
    (result,) = await member.commit({place: 5})
    assert not result.error
    await member.close()


@new_partitions
async def test_a_kafka_client_commits_in_a_new_partition(node, place):
    assert await kafka_commit(node, *place) == ErrorCode.NONE


@new_partitions
async def test_a_kafka_client_deletes_the_offset_of_a_new_partition(node, place):
    await kafka_commit(node, "logs", 0)
    entry = offset_delete.OffsetDeleteRequestPartition(partition_index=place[1])
    topic = offset_delete.OffsetDeleteRequestTopic(name=place[0], partitions=[entry])
    request = offset_delete.OffsetDeleteRequest(group_id="g", topics=[topic])
    response = await offsets.delete(LocalGroups(node.view, node.app), request, CALL)
    assert response.topics[0].partitions[0].error_code == ErrorCode.NONE


async def test_a_kafka_client_fetches_offsets_with_a_current_image(node):
    topic = offset_fetch.OffsetFetchRequestTopic(name="new", partition_indexes=[0])
    request = offset_fetch.OffsetFetchRequest(group_id="g", topics=[topic])
    await offsets.fetch(LocalGroups(node.view, node.app), request, CALL)
    assert "new" in node.app.shards.topics.by_name


async def test_commits_in_known_partitions_do_not_call_the_controller(node):
    assert not (await node.ask("CommitOffsets", commit_request("logs", 0))).results[0].error
    assert await kafka_commit(node, "logs", 0) == ErrorCode.NONE
    assert node.view.barrier_count == 0


async def test_concurrent_commits_in_missing_topics_share_read_barriers(node):
    requests = (commit_request(f"missing-{n}", 0) for n in range(100))
    answers = await asyncio.gather(
        *(node.app.calls.answer("CommitOffsets", r, UNRESTRICTED) for r in requests)
    )
    assert {Reason.of_number(one.results[0].error) for one in answers} == {"UNKNOWN_TOPIC"}
    assert node.view.barrier_count == 2


async def test_a_coordinator_that_cannot_catch_up_returns_a_retriable_error(node):
    node.view.barrier_error = ServiceError(Reason.QUORUM_UNAVAILABLE, "no controller")
    assert await kafka_commit(node, "new", 0) == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    node.view.session = False
    assert await kafka_commit(node, "new", 0) == ErrorCode.NOT_COORDINATOR
