"""A group that pauses for more than seven days resumes where it stopped."""

from contextlib import closing
from datetime import timedelta

import confluent_kafka
import pytest

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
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

        listed = admin.describe_lag().groups
        assert [(one.group_id, one.lag_records) for one in listed] == [
            ("kafka", None),
            ("sdk", None),
        ]
        assert admin.describe_lag(["sdk"]).groups[0].lag_records == 5

        address = {"bootstrap_servers": cluster.bootstrap_servers}
        with Consumer("orders", group_id="sdk", **address) as consumer:
            assert [int(one.value) for one in consumer.consume(5, LIMIT_S)] == [3, 4, 5, 6, 7]
        settings = {"bootstrap.servers": cluster.kafka_bootstrap, "group.id": "kafka"}
        with closing(confluent_kafka.Consumer(settings)) as kafka:
            kafka.subscribe(["orders"])
            assert [int(one.value()) for one in kafka.consume(5, LIMIT_S)] == [3, 4, 5, 6, 7]


@pytest.mark.parametrize("retention", ["1d", "7d"])
def test_an_explicit_retention_of_offsets_applies_although_records_are_unread(retention):
    with (
        Cluster(offsets_retention_minutes=retention) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        pause(cluster, admin, {"billing": 3})
        wait_until(lambda: not admin.list_group_offsets("billing"), "the expiry")
