"""A log topic that every broker of a mixed cluster keeps sealing."""

from itertools import chain
from pathlib import Path
from typing import NamedTuple

from millstream import Admin, Consumer, NewTopic, TopicPartition
from millstream_server.local_cluster import LocalCluster, NodePlan
from tests.cluster.scraping import values
from tests.waiting import wait_until

_COPIES_MIN = 4
_EXPECTED_REJECTION = "column append_time differs"
SEALING_CONFIG = {
    "log.seal.bytes": 64 * 1024,
    "log.seal.niceness": 0,
    # A partition must keep the leader from which it is being read.
    "auto.leader.rebalance.enable": False,
}


class ReadRecord(NamedTuple):
    """A record as a consumer has received it."""

    partition: int
    offset: int
    timestamp_ms: int
    value: bytes


class SealedTopic:
    """Each of the three brokers has a replica of every partition."""

    name = "logs.sealed"
    partition_count = 3

    def __init__(self, cluster: LocalCluster) -> None:
        self._servers = cluster.bootstrap_servers
        self._brokers = cluster.plan.with_role("broker")
        self._partitions = [
            TopicPartition(self.name, number) for number in range(self.partition_count)
        ]
        with Admin(bootstrap_servers=self._servers) as admin:
            admin.create_topics([NewTopic(self.name, partitions=self.partition_count)])
            self._id = admin.describe_topics([self.name])[0].topic_id

    def wait_for_new_segments(self) -> None:
        """Wait until every replica has a new sealed segment."""
        old = self._sealed_files()
        wait_until(
            lambda: (
                len({path.parent for path in self._sealed_files() - old})
                == self.partition_count * len(self._brokers)
            ),
            "a new sealed segment in every replica",
            0.2,
        )

    def _sealed_files(self) -> set[Path]:
        pattern = f"data/log/{self._id.hex()}-*/*.parquet"
        return {path for node in self._brokers for path in node.folder.glob(pattern)}

    def count_copies(self, result: str) -> list[float]:
        """Return each broker's number of copies with a result."""
        name = "millstream_seal_copies_total"
        return [sum(values(node.admin_port, name, result=result)) for node in self._brokers]

    def wait_for_copies(self) -> None:
        """Spread the leaders, and wait until every broker has copied several more segments."""
        with Admin(bootstrap_servers=self._servers) as admin:
            admin.elect_leaders()
        goals = [count + _COPIES_MIN for count in self.count_copies("copied")]
        wait_until(
            lambda: all(
                count >= goal
                for count, goal in zip(self.count_copies("copied"), goals, strict=True)
            ),
            lambda: f"{goals} copies instead of {self.count_copies('copied')}",
            0.5,
        )

    def check_rejected_copies(self) -> None:
        """Followers may reject only the files from which they have fetched merged batches to catch
        up. Such a batch has one append time for all its records."""
        # The counters cover only the time since the latest start.
        logs = [node.log_path.read_text().rpartition('"starting"')[2] for node in self._brokers]
        expected = [log.count(_EXPECTED_REJECTION) for log in logs]
        assert self.count_copies("rejected") == expected

    def read_from(self, broker: NodePlan) -> list[ReadRecord]:
        """Let a broker lead all partitions, and return all their records."""
        others = [node.node_id for node in self._brokers if node is not broker]
        with Admin(bootstrap_servers=self._servers) as admin:
            replica_ids = [broker.node_id, *others]
            admin.alter_partition_reassignments(dict.fromkeys(self._partitions, replica_ids))

            def leads_all() -> bool:
                admin.elect_leaders()
                [topic] = admin.describe_topics([self.name])
                return {each.leader_id for each in topic.partitions} == {broker.node_id}

            wait_until(leads_all, f"{broker.name} to lead", 0.2)
        with Consumer(bootstrap_servers=self._servers) as consumer:
            record_count = sum(consumer.end_offsets(self._partitions).values())
            consumer.assign(self._partitions)
            for partition in self._partitions:
                consumer.seek(partition, 0)
            records = []
            while len(records) < record_count and (batches := consumer.getmany(timeout_ms=30_000)):
                records += chain.from_iterable(batches.values())
        return sorted(
            ReadRecord(record.partition, record.offset, record.timestamp_ms, record.value)
            for record in records
        )
