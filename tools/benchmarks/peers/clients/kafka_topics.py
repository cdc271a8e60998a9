"""Topic administration over Kafka's protocol, shared by both Kafka clients."""

import time

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

from tools.benchmarks.peers.client import Client
from tools.benchmarks.peers.log_lines import PARTITIONS
from tools.benchmarks.peers.servers.peer import NODES

_TIMEOUT_S = 10
_POLL_S = 0.1


class KafkaClient(Client):
    """Everything but producing and consuming."""

    def create_topic(self, topic: str) -> None:
        admin = AdminClient({"bootstrap.servers": self.connection["bootstrap"]})
        # A node that has just started may not have joined the others yet.
        while len(admin.list_topics(timeout=_TIMEOUT_S).brokers) < NODES:
            time.sleep(_POLL_S)
        configs = {"min.insync.replicas": "2", **self.connection.get("topic_configs", {})}
        while True:
            made = admin.create_topics([NewTopic(topic, PARTITIONS, NODES, config=configs)])
            try:
                made[topic].result(_TIMEOUT_S)
                break
            except KafkaException:
                time.sleep(_POLL_S)
        while not _all_in_sync(admin, topic):
            time.sleep(_POLL_S)

    def leader(self, topic: str) -> str:
        admin = AdminClient({"bootstrap.servers": self.connection["bootstrap"]})
        return str(admin.list_topics(topic, timeout=_TIMEOUT_S).topics[topic].partitions[0].leader)


def _all_in_sync(admin: AdminClient, topic: str) -> bool:
    partitions = admin.list_topics(topic, timeout=_TIMEOUT_S).topics[topic].partitions
    return len(partitions) == PARTITIONS and all(
        partition.leader > 0 and len(partition.isrs) == NODES for partition in partitions.values()
    )
