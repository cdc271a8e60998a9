"""Reads and administers either cluster through Kafka's protocol."""

from collections.abc import Iterable, Mapping
from contextlib import closing
from typing import Any

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
)

from tools.migration.comparison import Offsets, Partition, Record
from tools.migration.waiting import TIMEOUT_S, MigrationError, until


class Cluster:
    def __init__(self, name: str, bootstrap: str, replication_factor: int) -> None:
        self.name = name
        self.bootstrap = bootstrap
        self.replication_factor = replication_factor
        self._admin = AdminClient(self.client_settings())

    def client_settings(self, **own: Any) -> dict[str, Any]:
        """Return the settings of a client. An underscore in a name stands for a dot."""
        named = {name.replace("_", "."): value for name, value in own.items()}
        return {"bootstrap.servers": self.bootstrap, "log_level": 3, **named}

    def create(self, topic: str, partitions: int, settings: Mapping[str, str]) -> None:
        new = NewTopic(topic, partitions, self.replication_factor, config=dict(settings))
        self._admin.create_topics([new])[topic].result()
        until(lambda: topic in self.topics(), f"the creation of {topic}")

    def grow(self, topic: str, partitions: int) -> None:
        self._admin.create_partitions([NewPartitions(topic, partitions)])[topic].result()
        until(lambda: len(self.partitions([topic])) == partitions, f"new partitions of {topic}")

    def alter(self, topic: str, name: str, value: str) -> None:
        entry = ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", topic, incremental_configs=[entry])
        self._admin.incremental_alter_configs([resource])[resource].result()

    def delete_records(self, partition: Partition, before: int) -> None:
        for result in self._admin.delete_records([TopicPartition(*partition, before)]).values():
            result.result()

    def topics(self) -> list[str]:
        return sorted(self._admin.list_topics(timeout=TIMEOUT_S).topics)

    def partitions(self, topics: Iterable[str]) -> list[Partition]:
        """Return the partitions of those of the topics that exist."""
        known = self._admin.list_topics(timeout=TIMEOUT_S).topics
        existing = [known[name] for name in topics if name in known]
        return [Partition(one.topic, number) for one in existing for number in one.partitions]

    def settings(self, topic: str) -> dict[str, str]:
        """Return the settings that the topic sets itself."""
        own = ConfigSource.DYNAMIC_TOPIC_CONFIG
        entries = self._describe(topic).values()
        return {one.name: one.value for one in entries if ConfigSource(one.source) == own}

    def setting_names(self, topic: str) -> set[str]:
        """Return the names of all settings that the cluster describes for the topic."""
        return set(self._describe(topic))

    def _describe(self, topic: str) -> dict[str, ConfigEntry]:
        resource = ConfigResource("topic", topic)
        return self._admin.describe_configs([resource])[resource].result()

    def end_offsets(self, partitions: Iterable[Partition]) -> dict[Partition, int]:
        asked = {TopicPartition(*one): OffsetSpec.latest() for one in partitions}
        results = self._admin.list_offsets(asked).items()
        return {Partition(one.topic, one.partition): end.result().offset for one, end in results}

    def committed(self, group: str) -> dict[Partition, int]:
        asked = [ConsumerGroupTopicPartitions(group)]
        found = self._admin.list_consumer_group_offsets(asked)[group].result().topic_partitions
        return {Partition(one.topic, one.partition): one.offset for one in found if one.offset >= 0}

    def commit(self, group: str, offsets: Offsets) -> None:
        with closing(Consumer(self.client_settings(group_id=group))) as consumer:
            listed = [TopicPartition(*one, offset) for one, offset in offsets.items()]
            consumer.commit(offsets=listed, asynchronous=False)

    def read(self, topics: Iterable[str]) -> dict[Partition, list[Record]]:
        """Return all committed records of the topics."""
        logs: dict[Partition, list[Record]] = {one: [] for one in self.partitions(topics)}
        settings = self.client_settings(
            group_id="comparison",
            enable_auto_commit=False,
            enable_partition_eof=True,
            isolation_level="read_committed",
            check_crcs=True,
        )
        with closing(Consumer(settings)) as consumer:
            consumer.assign([TopicPartition(*one, OFFSET_BEGINNING) for one in logs])
            unfinished = set(logs)
            while unfinished:
                message = consumer.poll(TIMEOUT_S)
                if message is None:
                    raise MigrationError(f"{self.name} sent nothing for {min(unfinished)}")
                partition, error = Partition(message.topic(), message.partition()), message.error()
                if error is None:
                    content = message.key(), message.value(), tuple(message.headers() or ())
                    record = Record(message.offset(), *content, message.timestamp()[1])
                    logs[partition].append(record)
                elif error.code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(partition)
                else:
                    raise KafkaException(error)
        return logs
