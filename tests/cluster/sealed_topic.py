"""A topic whose replicas a test seals, moves and corrupts."""

import uuid

from millstream import NewTopic, TopicPartition
from tests.cluster.damages import log_folder
from tests.fakes.varied_log import seal_topic
from tests.kafka.native import Native
from tests.waiting import wait_until


class Topic(Native):
    """A topic with one partition, which is not sealed until the test says so."""

    def __init__(self, cluster, replicas, configs=None):
        super().__init__(cluster.bootstrap_servers, cluster.kafka_bootstrap)
        self.cluster, self.name = cluster, uuid.uuid4().hex
        self.place = TopicPartition(self.name, 0)
        self.admin.create_topics([NewTopic(self.name, 1, replicas, configs=configs or {})])
        self.admin.wait_for_topics([self.name])
        self.id = self.admin.describe_topics([self.name])[0].topic_id

    def state(self):
        return self.admin.describe_topics([self.name])[0].partitions[0]

    def leader_address(self):
        return self.cluster.node_by_id(self.state().leader_id).address

    def folder(self, node_id):
        return log_folder(self.cluster.node_by_id(node_id).folder, self.id, 0)

    def write(self, producer, prefix):
        """Write more batches than a partition remembers, so that sealing merges some."""
        values = [f"{prefix} {number}" for number in range(12)]
        for value in values:
            producer.send_and_wait(self.name, value)
        return values

    def seal(self):
        seal_topic(self.cluster.bootstrap_servers, self.name)

    def move_to(self, node_id):
        """Make a broker the only replica, so that no other one can serve a record."""
        self.admin.alter_partition_reassignments({self.place: [node_id]})
        wait_until(lambda: self.state().replica_ids == (node_id,), pause_s=0.1)

    def values(self):
        return [record.value.decode() for record in self.consume(self.name)]

    def corrupt(self, node_id):
        for path in self.folder(node_id).glob("*.parquet"):
            with open(path, "r+b") as file:
                file.seek(20)
                file.write(b"corrupt")
