"""A group that pauses for more than seven days resumes where it stopped."""

from contextlib import closing
from datetime import timedelta

import confluent_kafka
import pytest

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from tests.waiting import LIMIT_S, wait_until

ORDERS = TopicPartition("orders", 0)


def pause(cluster, admin, offsets):
    """Store eight orders and these offsets by group, and let eight days pass."""
    admin.create_topics([NewTopic("orders", 1, configs={"retention.ms": "90d"})])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for number in range(8):
            producer.send("orders", str(number))
    for group, offset in offsets.items():
        admin.alter_group_offsets(group, {ORDERS: offset})
    cluster.advance(timedelta(days=8))


def test_paused_groups_receive_exactly_their_unread_records():
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        pause(cluster, admin, {"sdk": 3, "kafka": 3, "overtaken": 1})
        admin.delete_records({ORDERS: 2})
        wait_until(lambda: not admin.list_group_offsets("overtaken"), "the expiry")

        address = {"bootstrap_servers": cluster.bootstrap_servers}
        with Consumer("orders", group_id="sdk", **address) as consumer:
            assert [int(one.value) for one in consumer.consume(5, LIMIT_S)] == [3, 4, 5, 6, 7]
        settings = {"bootstrap.servers": cluster.kafka_bootstrap, "group.id": "kafka"}
        with closing(confluent_kafka.Consumer(settings)) as kafka:
            kafka.subscribe(["orders"])
            assert [int(one.value()) for one in kafka.consume(5, LIMIT_S)] == [3, 4, 5, 6, 7]


def test_health_warns_before_retention_deletes_the_unread_records_of_a_paused_group():
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        pause(cluster, admin, {"billing": 3, "overtaken": 1})
        admin.delete_records({ORDERS: 2})
        wait_until(lambda: not admin.list_group_offsets("overtaken"), "the expiry")
        assert [one.lag_records for one in admin.describe_lag().groups] == [5]
        cluster.advance(timedelta(days=77))
        warning = "has unread records that retention may delete"
        wait_until(lambda: warning in str(admin.describe_health().findings), "the warning")


def test_a_dormant_group_is_listed_but_measured_only_on_request():
    names = [f"job-{number}" for number in range(CoordinatorConfig().idle_groups_measured_max + 1)]
    with (
        Cluster(offsets_topic_num_partitions=1) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        pause(cluster, admin, dict.fromkeys(names, 3))

        def unmeasured():
            return [one.group_id for one in admin.describe_lag().groups if one.lag_records is None]

        wait_until(lambda: len(unmeasured()) == 1, "one dormant group")
        assert admin.describe_lag(unmeasured()).groups[0].lag_records == 5


@pytest.mark.parametrize("retention", ["1d", "7d"])
def test_an_explicit_retention_of_offsets_applies_although_records_are_unread(retention):
    with (
        Cluster(offsets_retention_minutes=retention) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        pause(cluster, admin, {"billing": 3})
        wait_until(lambda: not admin.list_group_offsets("billing"), "the expiry")
