"""Kafka's Produce in a transaction, with a real transaction coordinator."""

from datetime import timedelta

import pytest
from kio.schema.errors import ErrorCode

from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from tests.fakes.kafka_admin import KafkaAdmin
from tests.fakes.kafka_batches import Sent, changed, kafka_batch, kafka_batches_in
from tests.fakes.kafka_partitions import ask
from tests.waiting import wait_until


class Transactional:
    """A producer that writes to the first partition of a topic, and has the topic's name as id."""

    def __init__(self, client, topic):
        self._client, self.topic = client, topic
        wait_until(lambda: not self.find_coordinator().error_code)
        self.producer_id = self.init()

    def find_coordinator(self):
        return self._client.ask("find_coordinator", 2, key=self.topic.name, key_type=1)

    def _succeed(self, api, **fields):
        responses = []

        def succeeds():
            responses.append(self._client.ask(api, 2, transactional_id=self.topic.name, **fields))
            return not responses[-1].error_code

        wait_until(succeeds)
        return responses[-1]

    def init(self):
        timeout = timedelta(minutes=10)
        return self._succeed("init_producer_id", transaction_timeout=timeout).producer_id

    def add_partition(self):
        response = self._client.ask(
            "add_partitions_to_txn",
            2,
            v3_and_below_transactional_id=self.topic.name,
            v3_and_below_producer_id=self.producer_id,
            v3_and_below_topics=[{"name": self.topic.name, "partitions": (0,)}],
        )
        [topic] = response.results_by_topic_v3_and_below
        assert not topic.results_by_partition[0].partition_error_code

    def send(self, sequence):
        plain = kafka_batch([Sent()], producer_id=self.producer_id, sequence=sequence)
        batch = changed(plain, attributes=ATTRIBUTE_TRANSACTIONAL)
        request = self.topic.produce(batch, transactional_id=self.topic.name)
        return ask(self._client, request).error_code

    def abort(self):
        self._succeed("end_txn", producer_id=self.producer_id, committed=False)

    def start_offset(self):
        """Return the start of the open transaction, according to DescribeProducers."""
        asked = [{"name": self.topic.name, "partition_indexes": (0,)}]
        [partition] = self._client.ask("describe_producers", topics=asked).topics[0].partitions
        [state] = partition.active_producers
        assert state.producer_id == self.producer_id
        return state.current_txn_start_offset


@pytest.fixture
def producer(cluster, new_topic):
    with KafkaAdmin(cluster.kafka_bootstrap) as client:
        yield Transactional(client, new_topic(configs={"compression.type": "gzip"}))


def test_a_batch_is_appended_only_while_its_partition_is_in_the_transaction(producer):
    assert producer.send(0) == ErrorCode.invalid_txn_state
    producer.add_partition()
    assert producer.send(0) == ErrorCode.none
    assert producer.start_offset() == 0
    producer.abort()
    wait_until(lambda: producer.start_offset() == -1)
    wait_until(lambda: producer.send(1) == ErrorCode.invalid_txn_state)
    assert producer.start_offset() == -1


def test_a_replaced_producer_cannot_continue_its_transaction(producer):
    producer.add_partition()
    assert producer.send(0) == ErrorCode.none
    producer.init()
    assert producer.send(1) == ErrorCode.invalid_producer_epoch
    assert producer.start_offset() == -1


def test_recompression_keeps_the_producer_and_the_transactional_attribute(producer, client):
    producer.add_partition()
    assert producer.send(0) == ErrorCode.none
    [batch] = kafka_batches_in([ask(client, producer.topic.fetch(0, wait_s=20)).records])
    assert batch.compression_type == batch.CODEC_GZIP
    assert (batch.producer_id, batch.is_transactional) == (producer.producer_id, True)


def test_a_rejected_batch_does_not_fail_the_next_transaction(producer):
    assert producer.send(0) == ErrorCode.invalid_txn_state
    producer.add_partition()
    assert producer.send(1) == ErrorCode.none
