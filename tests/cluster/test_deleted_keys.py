"""A deleted key stays deleted when a replica returns to a broker that still has its old log."""

from millstream import Admin, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
from tests.cluster.restored import committed_values
from tests.waiting import wait_until

USERS = TopicPartition("users", 0)
COMPACTED = {
    "cleanup.policy": "compact",
    "delete.retention.ms": "0",
    "max.compaction.lag.ms": "200",
}


def test_a_replica_that_was_moved_away_while_its_broker_was_down_forgets_a_deleted_key():
    with (
        Cluster(3, config={"log.cleaner.backoff.ms": 100}) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        Producer(bootstrap_servers=cluster.bootstrap_servers) as producer,
    ):

        def partition():
            return admin.describe_topics(["users"])[0].partitions[0]

        def values():
            stored = committed_values("users", bootstrap_servers=cluster.bootstrap_servers)
            return set(stored.values())

        def move_to(broker_ids):
            admin.alter_partition_reassignments({USERS: broker_ids})
            wait_until(lambda: list(partition().replica_ids) == broker_ids, "the move")
            wait_until(lambda: len(partition().in_sync_replica_ids) == len(broker_ids), "the ISR")

        def is_tombstone_removed():
            producer.send_and_wait("users", "bob@example.com", key="bob")
            return values() == {b"bob@example.com"}

        admin.create_topics([NewTopic("users", 1, 3, COMPACTED)])
        *others, away = partition().replica_ids
        producer.send_and_wait("users", "ann@example.com", key="ann")
        cluster.stop(away)
        move_to(others)
        producer.send_and_wait("users", None, key="ann")
        wait_until(is_tombstone_removed, "the removal of the tombstone", pause_s=0.2)
        # Assigned again before it starts, the broker does not delete its old log.
        admin.alter_partition_reassignments({USERS: [away, *others]})
        cluster.restart(away)
        move_to([away, *others])
        admin.elect_leaders("preferred", [USERS])
        wait_until(lambda: partition().leader_id == away, "the election")
        assert values() == {b"bob@example.com"}
