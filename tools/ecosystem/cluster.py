"""The cluster that a framework runs against, as Millstream's own SDK sees it."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from millstream import Admin, Consumer, NewTopic, OffsetSpec, Producer, TopicPartition
from millstream_server.local_cluster import LocalCluster

BROKERS = 3
PARTITIONS = 3


class Cluster:
    """Creates a job's input, and inspects the topics and offsets that the job writes."""

    def __init__(self, admin: Admin, bootstrap: str, kafka_bootstrap: str) -> None:
        self.kafka_bootstrap = kafka_bootstrap
        self._admin = admin
        self._config = {"bootstrap.servers": bootstrap}

    def create_topics(self, *names: str) -> None:
        self._admin.create_topics([NewTopic(name, PARTITIONS) for name in names])
        self._admin.wait_for_topics(names)

    def topics(self) -> list[str]:
        return [topic.name for topic in self._admin.list_topics()]

    def replication_factor(self, topic: str) -> int:
        (described,) = self._admin.describe_topics([topic])
        return min(len(partition.replica_ids) for partition in described.partitions)

    def cleanup_policy(self, topic: str) -> str:
        return self._admin.describe_configs([topic])[topic]["cleanup.policy"].value

    def produce(self, topic: str, values: Sequence[str]) -> None:
        """Write records without keys to the partitions in turn."""
        with Producer.from_config(self._config) as producer:
            for index, value in enumerate(values):
                producer.send(topic, value.encode(), partition=index % PARTITIONS)

    def records(self, topic: str) -> list[tuple[bytes, bytes]]:
        """Return all keys and values, in order within each partition."""
        ends, read = self.offsets(topic, OffsetSpec.latest()), []
        with Consumer.from_config(self._config | {"auto.offset.reset": "earliest"}) as consumer:
            consumer.assign(list(ends))
            while any(consumer.position(partition) < end for partition, end in ends.items()):
                for records in consumer.getmany(timeout_ms=100).values():
                    read += [(record.key, record.value) for record in records]
        return read

    def offsets(self, topic: str, spec: OffsetSpec) -> dict[TopicPartition, int]:
        (described,) = self._admin.describe_topics([topic])
        wanted = {TopicPartition(topic, one.partition): spec for one in described.partitions}
        return {key: one.offset for key, one in self._admin.list_offsets(wanted).items()}

    def lag(self, group: str, topic: str) -> int:
        """Return the number of records after the group's committed offsets."""
        ends = self.offsets(topic, OffsetSpec.latest())
        committed = self._admin.list_group_offsets(group, ends)
        return sum(ends.values()) - sum(one.offset for one in committed.values())


@contextmanager
def new_cluster(folder: Path) -> Iterator[Cluster]:
    """Start three brokers, a coordinator and a metadata node."""
    with LocalCluster.create(folder, metadata=1, brokers=BROKERS, coordinators=1) as nodes:
        nodes.start(timeout_s=180)
        with Admin.from_config({"bootstrap.servers": nodes.bootstrap_servers}) as admin:
            yield Cluster(admin, nodes.bootstrap_servers, nodes.kafka_bootstrap)
