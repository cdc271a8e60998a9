"""The other side of each test: a cluster as Millstream's own SDK sees it."""

import uuid

from millstream import Admin, Consumer, NewTopic, OffsetSpec, Producer, TopicPartition
from tests.kafka.clients.client import Record
from tests.waiting import wait_until


def new_name():
    return f"test-{uuid.uuid4().hex[:8]}"


class Native:
    """``kafka_bootstrap`` is where Kafka's clients reach the same cluster."""

    def __init__(self, bootstrap, kafka_bootstrap, tls=None):
        self.bootstrap = bootstrap
        self.kafka_bootstrap = kafka_bootstrap
        self.tls = tls or {}
        self._config = {"bootstrap.servers": bootstrap, **self.tls}
        self.admin = Admin.from_config(self._config)

    def close(self):
        self.admin.close()

    def topic(self, partitions=1, configs=None):
        name = new_name()
        self.admin.create_topics([NewTopic(name, partitions, configs=configs or {})])
        self.admin.wait_for_topics([name])
        return name

    def produce(self, topic, records, settings=None, partitions=(0,)):
        with Producer.from_config(self._config | (settings or {})) as producer:
            for partition in partitions:
                for one in records:
                    producer.send(
                        topic, one.value, one.key, one.headers, partition, one.timestamp_ms
                    )

    def producer(self, transactional_id):
        return Producer.from_config(self._config | {"transactional.id": transactional_id})

    def settle(self, transactional_id):
        """Wait until the markers of the id's last transaction are written, and return its state."""

        def state():
            return self.admin.describe_transaction(transactional_id).state

        wait_until(lambda: state().startswith("complete"))
        return state()

    def offset(self, topic, spec):
        partition = TopicPartition(topic, 0)
        return self.admin.list_offsets({partition: spec})[partition].offset

    def end(self, topic):
        return self.offset(topic, OffsetSpec.latest())

    def consume(self, topic):
        """Return all committed records of the first partition, which has no open transaction."""
        end, partition, read = self.end(topic), TopicPartition(topic, 0), []
        with Consumer.from_config(self._config | {"auto.offset.reset": "earliest"}) as consumer:
            consumer.assign([partition])
            while consumer.position(partition) < end:
                read += consumer.getmany(timeout_ms=100).get(partition, [])
        return [
            Record(one.key, one.value, tuple(one.headers), one.timestamp_ms, one.offset)
            for one in read
        ]

    def stored_bytes(self, topic):
        """Of its largest replica."""
        folders = self.admin.describe_log_dirs(topics=[topic])
        return max(one.size_bytes for folder in folders for one in folder.partitions)

    def config(self, topic, key):
        return self.admin.describe_configs([topic])[topic][key].value

    def commit(self, group, topic, offset, partitions=(0,)):
        offsets = {TopicPartition(topic, number): offset for number in partitions}
        self.admin.alter_group_offsets(group, offsets)

    def committed(self, group):
        return {one.partition: one.offset for one in self.admin.list_group_offsets(group).values()}
