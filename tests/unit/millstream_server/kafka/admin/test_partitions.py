"""Elections, moves, deleted records and log directories, by Kafka's requests."""

import pytest

from millstream import Admin, Producer
from millstream.testing import Cluster
from tests.fakes.kafka_admin import KafkaAdmin
from tests.waiting import until


def move(admin, name, replicas, number=0, **fields):
    topic = {"name": name, "partitions": [{"partition_index": number, "replicas": replicas}]}
    response = admin.ask("alter_partition_reassignments", topics=[topic], **fields)
    return response.responses[0].partitions[0].error_code.name


def elect(admin, name=None, numbers=(0,), **fields):
    named = name and [{"topic": name, "partitions": numbers}]
    results = admin.ask("elect_leaders", topic_partitions=named, **fields).replica_election_results
    return {
        topic.topic: [one.error_code.name for one in topic.partition_result] for topic in results
    }


def delete(admin, name, offset, number=0):
    topic = {"name": name, "partitions": [{"partition_index": number, "offset": offset}]}
    (result,) = admin.ask("delete_records", topics=[topic]).topics[0].partitions
    return result.error_code.name if result.error_code else result.low_watermark


def write(cluster, name):
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for _ in range(5):
            producer.send(name, b"value", partition=0)


@pytest.fixture
def lose_node_4(cluster):
    yield lambda: cluster.kill(4)
    cluster.restart(4)


def test_records_are_deleted_up_to_an_offset(cluster, admin, coordinator):
    admin.create("cut", on=[(2, 3)])
    write(cluster, "cut")
    assert {delete(admin, "cut", offset) for offset in (6, -2)} == {"offset_out_of_range"}
    assert delete(admin, "cut", 1, number=-1) == "unknown_topic_or_partition"
    assert delete(coordinator, "cut", 4) == "not_leader_or_follower"
    assert [delete(admin, "cut", offset) for offset in (0, 2, -1)] == [0, 2, 5]


def test_a_topic_that_is_only_compacted_keeps_its_records(admin):
    admin.create("table", configs={"cleanup.policy": "compact"})
    assert delete(admin, "table", -1) == "policy_violation"


def test_a_broker_tells_the_sizes_of_its_logs(cluster, admin, coordinator):
    admin.create("sized", on=[(2,), (2,), (3,)])
    write(cluster, "sized")
    asked = [{"topic": "sized", "partitions": [0, 2]}]
    (directory,) = admin.ask("describe_log_dirs", topics=asked).results
    (log,) = directory.topics[0].partitions
    assert 0 < log.partition_size < directory.usable_bytes <= directory.total_bytes
    assert "sized" in {one.name for one in admin.ask("describe_log_dirs").results[0].topics}
    (empty,) = coordinator.ask("describe_log_dirs").results
    assert empty.log_dir
    assert (empty.error_code, empty.topics) == (0, ())


async def test_followers_describe_their_producers_and_other_nodes_do_not(
    cluster, admin, coordinator
):
    def described(client, number):
        asked = [{"name": "written", "partition_indexes": (number,)}]
        return client.ask("describe_producers", topics=asked).topics[0].partitions[0]

    admin.create("written", on=[(3, 2), (3, 4)])
    write(cluster, "written")
    await until(lambda: [one.last_sequence for one in described(admin, 0).active_producers] == [4])
    assert described(admin, 1).error_code.name == "not_leader_or_follower"
    assert described(coordinator, 0).error_code.name == "not_leader_or_follower"


async def test_a_topic_is_created_while_a_broker_is_down_and_it_catches_up(cluster, admin):
    def partitions():
        found = admin.topic("degraded").partitions
        return [(sorted(one.replica_nodes), sorted(one.isr_nodes)) for one in found]

    cluster.kill(4)
    try:
        await until(
            lambda: 4 not in {one.broker_id for one in admin.ask("describe_cluster").brokers}
        )
        assert admin.create("degraded", replication_factor=3).replication_factor == 3
        assert partitions() == [([2, 3, 4], [2, 3])] * 2
        write(cluster, "degraded")
    finally:
        cluster.restart(4)
    await until(lambda: partitions() == [([2, 3, 4], [2, 3, 4])] * 2)
    await until(lambda: not admin.ask("list_partition_reassignments").topics)
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as native:
        folders = native.describe_log_dirs(topics=["degraded"])
    logs = [one for folder in folders for one in folder.partitions if one.partition == 0]
    assert [one.log_end_offset for one in logs] == [5, 5, 5]


async def test_a_partition_moves_and_gets_its_preferred_leader(admin):
    admin.create("moved", on=[(2, 3)])
    assert move(admin, "moved", [4, 2]) == "none"
    await until(lambda: admin.replicas("moved") == [(4, 2)])
    assert elect(admin)["moved"] == ["none"]
    assert admin.topic("moved").partitions[0].leader_id == 4
    assert elect(admin, "moved", [-1, 0]) == {
        "moved": ["unknown_topic_or_partition", "election_not_needed"]
    }


def test_wrong_moves_are_refused(admin):
    admin.create("still", on=[(2, 3)])
    for replicas in ([], [-1], [9], [2, 2]):
        assert move(admin, "still", replicas) == "invalid_replica_assignment"
    assert move(admin, "still", None) == "no_reassignment_in_progress"
    assert move(admin, "still", [2], number=1) == "unknown_topic_or_partition"
    fixed = {"allow_replication_factor_change": False}
    assert move(admin, "still", [2], **fixed) == "invalid_replication_factor"
    assert admin.replicas("still") == [(2, 3)]


async def test_elections_and_moves_wait_for_a_broker_that_is_away(admin, lose_node_4):
    admin.create("stuck", on=[(4, 2)])
    admin.create("alone", on=[(4,)])
    lose_node_4()
    await until(lambda: admin.topic("stuck").partitions[0].leader_id == 2)
    assert elect(admin, "stuck") == {"stuck": ["preferred_leader_not_available"]}
    assert elect(admin, election_type=1) == {"alone": ["eligible_leaders_not_available"]}
    assert move(admin, "stuck", [3, 4]) == "none"
    (moving,) = admin.ask("list_partition_reassignments").topics[0].partitions
    assert (moving.replicas, moving.adding_replicas, moving.removing_replicas) == (
        (3, 4, 2),
        (3,),
        (2,),
    )
    other = [{"name": "alone", "partition_indexes": [0]}]
    assert admin.ask("list_partition_reassignments", topics=other).topics == ()
    assert move(admin, "stuck", None) == "none"


@pytest.mark.slow
async def test_an_unclean_election_chooses_the_longest_log_instead_of_the_first_replica():
    with Cluster(brokers=4) as cluster, KafkaAdmin(cluster.kafka_bootstrap) as admin:

        def partition():
            return admin.topic("lost").partitions[0]

        admin.create("lost", on=[(5, 3, 4)], configs={"min.insync.replicas": "1"})
        for node_id, isr in ((3, {4, 5}), (4, {5})):
            cluster.stop(node_id)
            await until(lambda isr=isr: set(partition().isr_nodes) == isr)
            write(cluster, "lost")
        cluster.kill(5)
        await until(lambda: partition().leader_id == -1)
        cluster.restart(3)
        cluster.restart(4)
        await until(lambda: set(partition().offline_replicas) == {5})
        assert elect(admin, "lost", election_type=1) == {"lost": ["none"]}
        await until(lambda: partition().leader_id != -1)
        assert partition().leader_id == 4
