"""Any broker describes the health, the usage and the lag of the whole cluster."""

import pytest
from kafka import KafkaConsumer
from kafka.structs import OffsetAndMetadata

import tests.kafka.clients.kafka_python_corrections  # noqa: F401
from millstream import (
    Admin,
    InvalidCommitOffsetError,
    NewTopic,
    OffsetSpec,
    Producer,
    TopicPartition,
    UnknownTopicError,
)
from millstream.testing import Cluster
from millstream_server.local_cluster import LocalCluster
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=2, config={"metrics.level": "cluster"}) as running:
        yield running


@pytest.fixture(scope="module")
def admin(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as client:
        yield client


def fill(cluster, admin, topic):
    """Create a topic with ten records in the first of its two partitions."""
    admin.create_topics([NewTopic(topic, 2)])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for _ in range(10):
            producer.send_and_wait(topic, b"value", partition=0)
    return TopicPartition(topic, 0)


def complete(describe, is_complete):
    """Return the first result for which every node has responded in time."""
    found = []
    wait_until(lambda: found.append(describe()) or is_complete(found[-1]), "a complete response")
    return found[-1]


def usage_of(admin, topic):
    [usage] = complete(
        lambda: admin.describe_topic_usage([topic], include_partitions=True),
        lambda report: (
            not report.missing_broker_ids
            and all(one.high_watermark is not None for one in report.topics[0].partitions)
        ),
    ).topics
    return usage


def lag_of(admin, group_id, **options):
    return complete(
        lambda: admin.describe_lag([group_id], include_partitions=True, **options),
        lambda report: (
            not report.failures
            and all(one.end_offset is not None for g in report.groups for one in g.partitions)
        ),
    ).groups


def test_a_named_topic_shows_its_records_a_trim_and_its_deletion_at_once(cluster, admin):
    partition = fill(cluster, admin, "sized")
    usage = usage_of(admin, "sized")
    assert (usage.partition_count, usage.replication_factor, usage.record_count) == (2, 2, 10)
    sizes = [one.size_bytes for part in usage.partitions for one in part.replicas]
    assert 0 < usage.size_bytes <= usage.disk_bytes == sum(sizes)
    admin.delete_records({partition: 4})
    usage = usage_of(admin, "sized")
    assert (usage.record_count, usage.partitions[0].log_start_offset) == (6, 4)
    admin.delete_topics(["sized"])
    with pytest.raises(UnknownTopicError):
        admin.describe_topic_usage(["sized"])


def test_brokers_report_their_disks_and_a_history_of_their_traffic(cluster, admin):
    def has_traffic(brokers):
        samples = [sample for broker in brokers for sample in broker.history]
        is_sampled = any(one.traffic.records_in_per_s for one in samples)
        return is_sampled and not any(broker.failure for broker in brokers)

    fill(cluster, admin, "busy")
    brokers = complete(admin.describe_broker_usage, has_traffic)
    assert [broker.node_id for broker in brokers] == [2, 3]
    assert all(0 < one.disk_free_bytes <= one.disk_total_bytes for one in brokers)
    assert sum(one.log_bytes for one in brokers) > 0


def test_lag_follows_a_reset_and_can_be_limited_to_a_topic(cluster, admin):
    first, second = fill(cluster, admin, "first"), fill(cluster, admin, "second")
    admin.reset_group_offsets("both", {first: 3, second: 9})
    wait_until(lambda: lag_of(admin, "both")[0].lag_records == 8, "the lag")
    admin.reset_group_offsets("both", {first: 5})
    [group] = lag_of(admin, "both")
    assert (group.state, group.topics) == ("empty", ("first", "second"))
    assert [(one.committed_offset, one.lag_records) for one in group.partitions] == [(5, 5), (9, 1)]
    assert lag_of(admin, "both", topic="second")[0].lag_records == 1
    assert lag_of(admin, "both", topic="other") == lag_of(admin, "unknown") == ()


def test_a_kafka_group_has_a_lag_and_a_preview_does_not_change_it(cluster, admin):
    partition = fill(cluster, admin, "classic")
    consumer = KafkaConsumer(
        "classic",
        bootstrap_servers=cluster.kafka_bootstrap,
        group_id="kafka",
        enable_auto_commit=False,
    )
    try:
        wait_until(lambda: consumer.poll(100) is not None and consumer.assignment(), "the join")
        consumer.commit({min(consumer.assignment()): OffsetAndMetadata(7, "", -1)})
        earliest = {partition: OffsetSpec.earliest()}
        assert admin.reset_group_offsets("kafka", earliest, validate_only=True) == {partition: 0}
        with pytest.raises(InvalidCommitOffsetError):
            admin.reset_group_offsets("kafka", {partition: 11}, validate_only=True)
        [group] = lag_of(admin, "kafka")
    finally:
        consumer.close()
    assert (group.topics, group.lag_records) == (("classic",), 3)


def test_nodes_that_are_down_are_reported_and_do_not_fail_the_calls():
    with Cluster(brokers=2) as cluster:
        survivor = cluster.bootstrap_servers.split(",")[0]
        with Admin(bootstrap_servers=survivor) as admin:
            admin.reset_group_offsets("g", {fill(cluster, admin, "a"): 0})
            wait_until(lambda: admin.describe_health().status == "OK", "health")
            cluster.stop(3)
            health = complete(
                admin.describe_health,
                lambda found: [one.text for one in found.findings[:1]] == ["broker 3 is down"],
            )
            assert (health.findings[0].node_ids, health.topic_count) == ((3,), 2)
            assert admin.describe_broker_usage()[1].failure == "broker 3 is down"
            [usage] = complete(
                lambda: admin.describe_topic_usage(["a"]),
                lambda report: (
                    report.missing_broker_ids == (3,) and report.topics[0].record_count == 10
                ),
            ).topics
            assert usage.under_replicated_partition_count == 2
            # The stopped broker has every record, whether or not it has told a new leader so.
            [usage] = admin.describe_topic_usage(["a"], include_partitions=True).topics
            assert not any(one.lag_records for each in usage.partitions for one in each.replicas)
            cluster.kill(1)
            [failure] = admin.describe_lag().failures
            assert failure.startswith("coordinator 1 did not respond")
            findings = "the metadata quorum has no leader"
            wait_until(lambda: findings in str(admin.describe_health()), "the lost quorum")


def test_the_lag_in_a_partition_without_a_leader_is_unknown():
    with Cluster(brokers=2, default_replication_factor=1) as cluster:
        survivor = cluster.bootstrap_servers.split(",")[0]
        with Admin(bootstrap_servers=survivor) as admin:
            admin.create_topics([NewTopic("a", 2)])
            wait_until(
                lambda: {cluster.leader("a", 0), cluster.leader("a", 1)} == {2, 3}, "leaders"
            )
            admin.reset_group_offsets("g", {TopicPartition("a", one): 0 for one in (0, 1)})

            def lags():
                groups = admin.describe_lag(["g"], include_partitions=True).groups
                return {each.lag_records for one in groups for each in one.partitions}

            wait_until(lambda: lags() == {0}, "the lag")
            cluster.stop(3)
            wait_until(lambda: lags() == {0, None}, "the unknown lag")


def test_a_lost_majority_is_critical_although_a_voter_remembers_its_leader(tmp_path):
    with LocalCluster.create(tmp_path, brokers=1, coordinators=1) as cluster:
        cluster.start()
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            quorum = complete(admin.describe_quorum, lambda found: found.leader_id is not None)
            voters = sorted((1, 2, 3), key=lambda one: one != quorum.leader_id)
            for node_id in voters[:2]:
                cluster.kill(cluster.node_by_id(node_id).name)
            health = complete(
                admin.describe_health,
                lambda found: (
                    found.status == "CRITICAL"
                    and any(set(one.node_ids) == set(voters[:2]) for one in found.findings)
                ),
            )
            assert "the metadata quorum has no leader" in [one.text for one in health.findings]
            assert admin.describe_quorum().leader_id is None


def test_time_behind_includes_the_wait_before_the_first_commit_and_before_a_restart():
    partition, hour_s = TopicPartition("waiting", 0), 3600
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:

        def await_hours_behind(hours):
            complete(
                lambda: admin.describe_lag(["archiver"]).groups,
                lambda groups: groups and (groups[0].lag_ms or 0) // (hour_s * 1000) == hours,
            )

        with Producer(
            bootstrap_servers=cluster.bootstrap_servers, transactional_id="writer"
        ) as producer:
            for _ in range(2):
                with producer.transaction():
                    producer.send("waiting", b"value", timestamp_ms=1)
                cluster.advance(hour_s + 60)
        admin.alter_group_offsets("archiver", {partition: 0})
        await_hours_behind(2)
        admin.alter_group_offsets("archiver", {partition: 1})  # The marker is not a record.
        await_hours_behind(1)
        cluster.restart(1)
        await_hours_behind(1)
        admin.alter_group_offsets("archiver", {partition: 3})
        await_hours_behind(0)
