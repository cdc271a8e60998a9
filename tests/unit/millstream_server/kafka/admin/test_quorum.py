"""DescribeQuorum."""

import pytest

from millstream import Admin
from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.image import EMPTY_IMAGE
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.kafka.admin.quorum import describe_quorum
from millstream_server.kafka.protocol.messages import describe_quorum as describe
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.callers import Caller

TOPIC = "__cluster_metadata"
REQUEST = describe.DescribeQuorumRequest([describe.TopicData(TOPIC, [describe.PartitionData(0)])])
CALL = Call(2, "test", Caller("", ""))


class Plane:
    def __init__(self, quorum):
        self._quorum = quorum
        self.image = EMPTY_IMAGE

    async def describe_quorum(self):
        if self._quorum is None:
            raise ServiceError(Reason.UNAVAILABLE, "no metadata node answers")
        return pb.DescribeQuorumResponse(quorum=self._quorum)


def partition(client, version=None, name=TOPIC):
    asked = [{"topic_name": name, "partitions": [{"partition_index": 0}]}]
    return client.ask("describe_quorum", version, topics=asked).topics[0].partitions[0]


@pytest.mark.parametrize("version", [0, 1, 2])
def test_every_node_describes_the_quorum_as_the_sdk_sees_it(cluster, admin, coordinator, version):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as native:
        quorum = native.describe_quorum()
    for client in (admin, coordinator):
        found = partition(client, version)
        assert (found.leader_id, found.leader_epoch) == (quorum.leader_id, quorum.term)
        assert found.high_watermark > quorum.commit_index
        voters = [one.replica_id for one in found.current_voters]
        assert voters == [one.node_id for one in quorum.nodes]


def test_other_topics_have_no_quorum(admin):
    assert partition(admin, name="logs").error_code.name == "unknown_topic_or_partition"


async def test_voters_have_their_addresses_and_log_end_offsets():
    quorum = public.DescribeQuorumResponse(leader_id=1, term=3, commit_index=8)
    quorum.nodes.add(node_id=1, address="[::1]:50000", last_index=9)
    quorum.nodes.add(node_id=2, address="other:9092")
    response = await describe_quorum(Plane(quorum), REQUEST, CALL)
    (found,) = response.topics[0].partitions
    assert (found.high_watermark, [one.log_end_offset for one in found.current_voters]) == (
        9,
        [10, -1],
    )
    listeners = [(one.host, one.port) for node in response.nodes for one in node.listeners]
    assert listeners == [("::1", 50000), ("other", 9092)]


async def test_a_quorum_without_a_leader_or_out_of_reach_is_a_retriable_error():
    leaderless = await describe_quorum(Plane(public.DescribeQuorumResponse(term=3)), REQUEST, CALL)
    assert leaderless.topics[0].partitions[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    unreachable = await describe_quorum(Plane(None), REQUEST, CALL)
    assert unreachable.error_code == ErrorCode.REQUEST_TIMED_OUT
