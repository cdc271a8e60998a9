"""DescribeProducers on one node."""

from millstream import Producer
from tests.fakes.kafka_admin import KafkaAdmin
from tests.fakes.kafka_batches import Sent, kafka_batch
from tests.fakes.kafka_partitions import ask


def describe(cluster, name, *numbers):
    with KafkaAdmin(cluster.kafka_bootstrap) as admin:
        asked = [{"name": name, "partition_indexes": numbers}]
        return admin.ask("describe_producers", topics=asked).topics[0].partitions


def test_idempotent_producers_of_both_protocols_are_described(cluster, client, topic):
    ask(client, topic.produce(kafka_batch([Sent()])))
    assert describe(cluster, topic.name, 0)[0].active_producers == ()
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send(topic.name, b"value")
    batch = kafka_batch([Sent()] * 3, producer_id=77, sequence=10)
    ask(client, topic.produce(batch))
    (result,) = describe(cluster, topic.name, 0, 0)
    found = {one.producer_id: one for one in result.active_producers}
    kafka = found.pop(77)
    assert (kafka.producer_epoch, kafka.last_sequence) == (0, 12)
    assert (kafka.coordinator_epoch, kafka.current_txn_start_offset) == (-1, -1)
    (native,) = found.values()
    assert native.last_sequence == 0
    assert 0 < native.last_timestamp <= kafka.last_timestamp


def test_unknown_partitions_get_an_error_each(cluster, topic):
    results = (*describe(cluster, topic.name, -1, 1), *describe(cluster, "unknown", 0))
    assert [one.error_code.name for one in results] == ["unknown_topic_or_partition"] * 3
