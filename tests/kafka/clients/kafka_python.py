"""kafka-python."""

from contextlib import closing
from itertools import islice

from kafka import (
    ConsumerRebalanceListener,
    KafkaAdminClient,
    KafkaConsumer,
    KafkaProducer,
    OffsetAndMetadata,
    TopicPartition,
)
from kafka.admin import ConfigResource
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
from kafka.errors import KafkaError

import tests.kafka.clients.kafka_python_corrections  # noqa: F401
from tests.kafka.clients.client import TIMEOUT_S, Client
from tests.kafka.clients.keywords import (
    READING,
    keywords,
    listener,
    member_keywords,
    note,
    record,
    send,
)
from tests.kafka.clients.members import ThreadMember


class KafkaPython(Client):
    name = "kafka-python"
    lacks = ("groups_of_kip_848",)
    error = KafkaError

    def _reader(self, topic, settings=None):
        given = keywords(self, settings) | READING
        return closing(KafkaConsumer(topic, consumer_timeout_ms=TIMEOUT_S * 1000, **given))

    def produce(self, topic, records, settings):
        with closing(KafkaProducer(**keywords(self, settings))) as producer:
            for future in [send(producer, topic, one) for one in records]:
                future.get(TIMEOUT_S)

    def consume(self, topic, count, isolation="read_uncommitted"):
        with self._reader(topic, {"isolation.level": isolation}) as consumer:
            return [record(message) for message in islice(consumer, count)]

    def offset_at(self, topic, timestamp_ms):
        partition = TopicPartition(topic, 0)
        with self._reader(topic) as consumer:
            return consumer.offsets_for_times({partition: timestamp_ms})[partition].offset

    def member(self, topic, group, protocol="classic", instance=None):
        given = member_keywords(self, group, instance)
        if protocol == "cooperative":
            given["partition_assignment_strategy"] = [CooperativeStickyAssignor]

        def run(member):
            with closing(KafkaConsumer(**given)) as consumer:
                consumer.subscribe([topic], listener=listener(ConsumerRebalanceListener, member))
                while not member.stopping.is_set():
                    note(member, consumer.poll(timeout_ms=200))

        return ThreadMember(run)

    def transaction(self, topic, values, commit=True, group=None, meanwhile=lambda: None):
        with closing(KafkaProducer(**keywords(self), transactional_id=topic)) as producer:
            producer.init_transactions()
            producer.begin_transaction()
            for future in [producer.send(topic, value) for value in values]:
                future.get(TIMEOUT_S)
            if group:
                offsets = {TopicPartition(topic, 0): OffsetAndMetadata(7, "", -1)}
                producer.send_offsets_to_transaction(offsets, group)
            meanwhile()
            (producer.commit_transaction if commit else producer.abort_transaction)()

    def _ask(self, method, *given):
        with KafkaAdminClient(**keywords(self)) as client:
            return getattr(client, method)(*given)

    def replicas(self, topic):
        (found,) = self._ask("describe_topics", [topic])
        return {
            one["partition_index"]: (one["leader_id"], one["replica_nodes"])
            for one in found["partitions"]
        }

    def create_topic(self, topic, partitions, replicas, configs):
        new = {"num_partitions": partitions, "replication_factor": replicas, "configs": configs}
        self._ask("create_topics", {topic: new})

    def grow_topic(self, topic, partitions):
        self._ask("create_partitions", {topic: partitions})

    def delete_topic(self, topic):
        self._ask("delete_topics", [topic])

    def config(self, topic, key):
        found = self._ask("describe_configs", [ConfigResource("topic", topic)])
        return found["topic"][topic][key]["value"]

    def set_config(self, topic, key, value):
        self._ask("alter_configs", [ConfigResource("topic", topic, {key: value})])

    def delete_records(self, topic, before):
        self._ask("delete_records", {TopicPartition(topic, 0): before})

    def groups(self):
        return [one["group_id"] for one in self._ask("list_groups")]

    def describe_group(self, group):
        members = self._ask("describe_groups", [group])[group]["members"]
        offsets = self._ask("list_group_offsets", group)[group]
        return len(members), {place.partition: one.offset for place, one in offsets.items()}

    def delete_group(self, group):
        self._ask("delete_groups", [group])
