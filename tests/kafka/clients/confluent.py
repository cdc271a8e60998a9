"""confluent-kafka, which wraps librdkafka."""

from contextlib import closing
from functools import cached_property

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaException,
    Producer,
    TopicPartition,
    admin,
)

from tests.kafka.clients.client import TIMEOUT_S, Client, Record
from tests.kafka.clients.members import HEARTBEAT_MS, ThreadMember


def member_settings(protocol, instance):
    """Of librdkafka."""
    settings = {"auto.offset.reset": "earliest", "fetch.wait.max.ms": 100}
    if protocol == "consumer":
        settings["group.protocol"] = protocol
    else:
        settings["heartbeat.interval.ms"] = HEARTBEAT_MS
    if protocol == "cooperative":
        settings["partition.assignment.strategy"] = "cooperative-sticky"
    if instance:
        settings["group.instance.id"] = instance
    return settings


def _result(futures):
    (future,) = futures.values()
    return future.result(TIMEOUT_S)


def _record(message):
    if message.error():
        raise KafkaException(message.error())
    headers, (_, timestamp_ms) = tuple(message.headers() or ()), message.timestamp()
    return Record(message.key(), message.value(), headers, timestamp_ms, message.offset())


class Confluent(Client):
    name = "confluent-kafka"
    error = KafkaException

    def _config(self, settings):
        return {"bootstrap.servers": self.bootstrap, **self.tls, **settings}

    def _reader(self, more=None):
        settings = {"group.id": "unused", "enable.auto.commit": False, "check.crcs": True}
        return closing(Consumer(self._config(settings | (more or {}))))

    def produce(self, topic, records, settings):
        producer, errors = Producer(self._config(settings)), []
        for one in records:
            producer.produce(
                topic,
                one.value,
                one.key,
                partition=0,
                headers=list(one.headers),
                timestamp=one.timestamp_ms or 0,
                on_delivery=lambda error, _: errors.append(error),
            )
        producer.flush(TIMEOUT_S)
        assert errors == [None] * len(records)

    def consume(self, topic, count, isolation="read_uncommitted"):
        with self._reader({"isolation.level": isolation}) as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            return [_record(message) for message in consumer.consume(count, TIMEOUT_S)]

    def offset_at(self, topic, timestamp_ms):
        with self._reader() as consumer:
            asked = [TopicPartition(topic, 0, timestamp_ms)]
            return consumer.offsets_for_times(asked, TIMEOUT_S)[0].offset

    def member(self, topic, group, protocol="classic", instance=None):
        config = self._config({"group.id": group, **member_settings(protocol, instance)})

        def run(member):
            with closing(Consumer(config)) as consumer:
                consumer.subscribe(
                    [topic],
                    on_assign=lambda _, some: member.gain(one.partition for one in some),
                    on_revoke=lambda _, some: member.lose(one.partition for one in some),
                )
                while not member.stopping.is_set():
                    if (message := consumer.poll(0.05)) is not None:
                        member.read.append((message.partition(), _record(message).offset))

        return ThreadMember(run)

    def transaction(self, topic, values, commit=True, group=None, meanwhile=lambda: None):
        producer = Producer(self._config({"transactional.id": topic}))
        producer.init_transactions(TIMEOUT_S)
        producer.list_topics(topic, TIMEOUT_S)  # Otherwise it looks for the topic a second later.
        producer.begin_transaction()
        for value in values:
            producer.produce(topic, value)
        assert producer.flush(TIMEOUT_S) == 0
        if group:
            with self._reader({"group.id": group}) as consumer:
                offsets, member = [TopicPartition(topic, 0, 7)], consumer.consumer_group_metadata()
                producer.send_offsets_to_transaction(offsets, member, TIMEOUT_S)
        meanwhile()
        (producer.commit_transaction if commit else producer.abort_transaction)(TIMEOUT_S)

    @cached_property
    def _admin(self):
        return admin.AdminClient(self._config({}))

    def replicas(self, topic):
        partitions = self._admin.list_topics(topic, TIMEOUT_S).topics[topic].partitions
        return {number: (one.leader, one.replicas) for number, one in partitions.items()}

    def create_topic(self, topic, partitions, replicas, configs):
        new = admin.NewTopic(topic, partitions, replicas, config=configs)
        _result(self._admin.create_topics([new]))

    def grow_topic(self, topic, partitions):
        _result(self._admin.create_partitions([admin.NewPartitions(topic, partitions)]))

    def delete_topic(self, topic):
        _result(self._admin.delete_topics([topic]))

    def config(self, topic, key):
        resource = admin.ConfigResource("topic", topic)
        return _result(self._admin.describe_configs([resource]))[key].value

    def set_config(self, topic, key, value):
        entry = admin.ConfigEntry(key, value, incremental_operation=admin.AlterConfigOpType.SET)
        resource = admin.ConfigResource("topic", topic, incremental_configs=[entry])
        _result(self._admin.incremental_alter_configs([resource]))

    def delete_records(self, topic, before):
        _result(self._admin.delete_records([TopicPartition(topic, 0, before)]))

    def groups(self):
        listed = self._admin.list_consumer_groups().result(TIMEOUT_S)
        assert not listed.errors
        return [one.group_id for one in listed.valid]

    def describe_group(self, group):
        members = _result(self._admin.describe_consumer_groups([group])).members
        asked = [ConsumerGroupTopicPartitions(group)]
        offsets = _result(self._admin.list_consumer_group_offsets(asked)).topic_partitions
        return len(members), {one.partition: one.offset for one in offsets}

    def delete_group(self, group):
        _result(self._admin.delete_consumer_groups([group]))
