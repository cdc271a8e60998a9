"""Topics and clients for tests of transactions."""

import uuid
from typing import Any

from millstream import (
    Admin,
    Consumer,
    NewTopic,
    Producer,
    TopicPartition,
)
from millstream.testing import Cluster
from tests.waiting import wait_until

LIMIT_S = 60


class World:
    """The topics, the group and the transactional id of one test."""

    def __init__(self, cluster: Cluster, admin: Admin) -> None:
        self.servers = cluster.bootstrap_servers
        self.admin = admin
        self.id = uuid.uuid4().hex[:8]
        self.source, self.sink = f"in-{self.id}", f"out-{self.id}"
        limits = {"max.message.bytes": "20000"}
        admin.create_topics([NewTopic(self.source, 2), NewTopic(self.sink, 2, configs=limits)])

    def producer(self, kind: Any = Producer, **more: Any) -> Any:
        return kind(**{"bootstrap_servers": self.servers, "transactional_id": self.id, **more})

    def consumer(self, kind: Any = Consumer, **more: Any) -> Any:
        settings = {
            "bootstrap_servers": self.servers,
            "group_id": self.id,
            "auto_offset_reset": "earliest",
            "enable_auto_commit": False,
        }
        return kind(self.source, **{**settings, **more})

    def feed(self, *values: bytes) -> None:
        """Write to the source's partitions in turn."""
        with Producer(bootstrap_servers=self.servers) as producer:
            for index, value in enumerate(values):
                producer.send(self.source, value, partition=index % 2)

    def output(self, isolation_level: str = "read_committed") -> list[bytes]:
        """Return the sorted values of the sink, once its transactions have ended."""
        names = [TopicPartition(self.sink, number) for number in range(2)]
        found = []
        with Consumer(
            bootstrap_servers=self.servers,
            auto_offset_reset="earliest",
            isolation_level=isolation_level,
        ) as consumer:
            consumer.assign(names)
            with Consumer(
                bootstrap_servers=self.servers, isolation_level="read_uncommitted"
            ) as raw:
                ends = raw.end_offsets(names)

            def is_read() -> bool:
                found.extend(record.value for record in consumer.consume(10_000, timeout=0.01))
                return all(consumer.position(name) >= ends[name] for name in names)

            wait_until(is_read, "the end of the sink", pause_s=0)
        return sorted(found)

    def uncommitted(self) -> list[bytes]:
        """Return the source's values that the group would read after a crash."""
        names = [TopicPartition(self.source, number) for number in range(2)]
        found = []
        with self.consumer() as consumer:
            ends = consumer.end_offsets(names)

            def is_read() -> bool:
                found.extend(consumer.consume(100, 0.01))
                is_assigned = bool(consumer.assignment())
                return is_assigned and all(consumer.position(at) == ends[at] for at in names)

            wait_until(is_read, "the end of the source", pause_s=0)
        return values(found)

    def wait_for_state(self, *states: str) -> None:
        def has_state() -> bool:
            return self.id in [one.transactional_id for one in self.admin.list_transactions(states)]

        wait_until(has_state, f"the state {states}")


def copy(world: World, producer: Producer, records: list[Any]) -> None:
    for record in records:
        producer.send(world.sink, record.value)


def offsets_after(records: list[Any]) -> dict[TopicPartition, int]:
    return {TopicPartition(record.topic, record.partition): record.offset + 1 for record in records}


def values(records: list[Any]) -> list[bytes]:
    return sorted(record.value for record in records)
