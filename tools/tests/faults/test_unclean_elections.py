"""The campaign orders an unclean election only if waiting cannot provide a leader."""

import pytest

from millstream import NodeInfo, PartitionInfo, TopicInfo, TopicPartition
from tools.campaigns.faults.unclean_elections import awaiting_election


def awaiting(partition_fields, node_fields):
    partition = PartitionInfo(0, None, 3, replica_ids=(1, 2), **partition_fields)
    topic = TopicInfo("notes-1", b"id", (partition,), internal=False, configs={})
    nodes = [NodeInfo(1, "a", 1), NodeInfo(2, "b", 1, **node_fields)]
    return awaiting_election([topic], nodes)


def test_a_partition_without_any_eligible_replica_gets_an_election():
    assert awaiting({}, {}) == [TopicPartition("notes-1", 0)]


@pytest.mark.parametrize(
    "field",
    ["in_sync_replica_ids", "eligible_leader_replica_ids", "last_known_eligible_leader_ids"],
)
def test_a_partition_that_the_controller_can_repair_gets_no_election(field):
    assert awaiting({field: (1,)}, {}) == []


@pytest.mark.parametrize("field", ["fenced", "shutting_down"])
def test_an_election_waits_for_a_broker_that_may_have_the_longest_log(field):
    assert awaiting({}, {field: True}) == []
