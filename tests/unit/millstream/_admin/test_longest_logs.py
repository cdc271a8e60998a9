"""The replica that the admin clients name in an unclean election of an older server."""

import pytest

from millstream import TimedOutError, TopicPartition, UnsupportedError
from millstream._admin.longest_logs import find_longest_logs
from millstream._admin.replicas import elect_leaders
from millstream._client import methods
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import metadata_service_pb2 as metadata

ORDERS = TopicPartition("orders", 0)


class FakeOperation:
    """Describes a leaderless partition. Each argument is a replica's last epoch and end offset."""

    def __init__(self, *ends):
        self.log_dirs = {}
        for node_id, (epoch, offset) in enumerate(ends, 1):
            log = broker.LogDirPartition(topic="orders", last_epoch=epoch, log_end_offset=offset)
            self.log_dirs[node_id] = broker.LogDir(partitions=[log])
        self.nodes = {node_id: metadata.Node(node_id=node_id) for node_id in self.log_dirs}
        self.partition = metadata.Partition(replica_ids=self.nodes)

    async def call(self, method, request):
        if method is methods.DESCRIBE_CLUSTER:
            return metadata.DescribeClusterResponse(nodes=self.nodes.values())
        if method is methods.DESCRIBE_QUORUM:
            return metadata.DescribeQuorumResponse(nodes=[{"version": self.voter_version}])
        topic = metadata.Topic(name="orders", partitions=[self.partition])
        return metadata.ListTopicsResponse(topics=[topic])

    async def call_node(self, node, method, request):
        if node.node_id not in self.log_dirs:
            raise TimedOutError("the call timed out")
        log_dirs = [self.log_dirs[node.node_id]]
        return broker.DescribeLogDirsResponse(node_id=node.node_id, log_dirs=log_dirs)


@pytest.mark.parametrize(
    ("ends", "expected_id"),
    [
        pytest.param([(0, 0), (2, 50), (2, 70)], 3, id="highest offset"),
        pytest.param([(1, 900), (2, 50)], 2, id="latest epoch"),
        pytest.param([(2, 50), (2, 50)], 1, id="preferred leader among equals"),
        pytest.param([(2, 50), (None, 70)], 2, id="broker that reports no epoch"),
    ],
)
async def test_the_replica_with_the_longest_log_is_chosen(ends, expected_id):
    assert await find_longest_logs(FakeOperation(*ends), [ORDERS]) == {ORDERS: expected_id}


async def test_longer_logs_that_cannot_lead_are_not_chosen():
    operation = FakeOperation(*[(2, 70)] * 6, (2, 50))
    operation.nodes[1].fenced = True
    operation.nodes[2].shutting_down = True
    operation.partition.damaged_replica_ids.append(3)
    operation.log_dirs[4].offline_reason = "I/O error"
    operation.log_dirs[5].partitions[0].offline_reason = "wrong checksum"
    del operation.nodes[6]
    assert await find_longest_logs(operation, [ORDERS]) == {ORDERS: 7}


async def test_no_replica_is_chosen_while_a_live_broker_does_not_describe_its_log():
    operation = FakeOperation((0, 0), (2, 70))
    del operation.log_dirs[2]
    with pytest.raises(TimedOutError):
        await find_longest_logs(operation, [ORDERS])


async def test_no_replica_is_chosen_for_a_partition_with_a_leader():
    operation = FakeOperation((2, 70))
    operation.partition.leader_id = 1
    assert await find_longest_logs(operation, [ORDERS]) == {}


@pytest.mark.parametrize("versions", [("0.5.0", "0.6.0"), ("0.10.0", "0.5.0"), ("", "")])
async def test_no_validation_is_sent_to_a_cluster_that_might_hold_the_election(versions):
    operation = FakeOperation((2, 70))
    operation.nodes[1].version, operation.voter_version = versions
    with pytest.raises(UnsupportedError):
        await elect_leaders(operation, "unclean", None, validate_only=True)
