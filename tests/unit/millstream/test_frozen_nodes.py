"""Clients leave a frozen node as soon as the cluster has replaced it.

The clients' own timeouts are longer than the tests, so only the metadata can make them move.
"""

import pytest

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
from tests.fakes.frozen import frozen
from tests.fakes.reading import read

HOUR_MS = 3_600_000
PATIENT = {"request_timeout_ms": HOUR_MS, "keepalive_time_ms": HOUR_MS}


@pytest.fixture
def cluster():
    with Cluster(brokers=3) as made:
        yield made


def test_clients_that_watch_a_frozen_leader_move_to_the_new_one(cluster):
    # With one bootstrap address, clients watch the broker with the lowest address.
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("t", 3, 3)])
        admin.wait_for_topics(["t"])
        watched = min(
            (node for node in admin.describe_cluster().nodes if node.is_broker),
            key=lambda node: node.address,
        )
        partitions = admin.describe_topics(["t"])[0].partitions
    number = next(one.partition for one in partitions if one.leader_id == watched.node_id)
    options = {"bootstrap_servers": watched.address, **PATIENT}
    with (
        Producer(delivery_timeout_ms=2 * HOUR_MS, **options) as producer,
        Consumer(auto_offset_reset="earliest", **options) as consumer,
        Admin(**options) as admin,
    ):
        consumer.assign([TopicPartition("t", number)])
        producer.send_and_wait("t", "before", partition=number)
        assert read(consumer, 1) == ["before"]
        with frozen(cluster, watched.node_id):
            receipt = producer.send("t", "during", partition=number)
            assert [topic.name for topic in admin.list_topics()] == ["t"]
            assert receipt.result(60).offset == 1
            assert read(consumer, 1) == ["during"]


def test_an_offset_lookup_that_was_forwarded_to_a_frozen_leader_is_retried(cluster):
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send_and_wait("t", "one")
    leader, place = cluster.leader("t"), TopicPartition("t", 0)
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        nodes = admin.describe_cluster().nodes
    others = [node.address for node in nodes if node.is_broker and node.node_id != leader]
    with Consumer(bootstrap_servers=",".join(others), **PATIENT) as consumer:
        consumer.end_offsets([place])
        with frozen(cluster, leader):
            # The limit is shorter than the broker's own timeout for a forwarded call.
            assert consumer.end_offsets([place], timeout_ms=30_000) == {place: 1}


def test_a_member_leaves_a_frozen_coordinator_and_keeps_its_partitions(cluster):
    voters = f"1@{cluster._configs[1].listeners}"
    cluster._start(9, "coordinator", {"controller.quorum.voters": voters}).wait_ready()
    options = {"bootstrap_servers": cluster.bootstrap_servers, **PATIENT}
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send_many("t", ["one", "two"]).result()
    with Admin(**options) as admin:

        async def owner(name):
            return (await admin._client._client.coordinator(name)).node_id

        group = next(f"g{n}" for n in range(100) if admin._thread.run(owner(f"g{n}")) == 9)
    with Consumer(
        "t",
        group_id=group,
        auto_offset_reset="earliest",
        session_timeout_ms=600_000,
        enable_auto_commit=False,
        **options,
    ) as consumer:
        assert read(consumer, 1) == ["one"]
        with frozen(cluster, 9):
            consumer.commit()
            assert consumer.committed(TopicPartition("t", 0)) == 1
            assert read(consumer, 1) == ["two"]
