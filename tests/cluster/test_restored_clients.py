"""Clients that keep running while their cluster is restored skip no record silently."""

from contextlib import ExitStack, closing

import confluent_kafka
import pytest

from millstream import Consumer, Producer, ProducerFencedError
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.restored import command, committed_values
from tests.waiting import wait_until

pytestmark = pytest.mark.full
OLD, LOST, NEW = ([b"%b-%d" % (kind, n) for n in range(5)] for kind in (b"old", b"lost", b"new"))
# The restored log grows beyond the consumers' positions before they can fetch from it.
NEW += [b"beyond"]


def kafka_consumer(node, name):
    config = {
        "bootstrap.servers": node.kafka_bootstrap,
        "group.id": name,
        "group.protocol": "consumer" if name == "consumer" else "classic",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "reconnect.backoff.max.ms": 200,
    }
    consumer = confluent_kafka.Consumer(config)
    if name == "assigned":
        consumer.assign([confluent_kafka.TopicPartition("events", 0, 0)])
    else:
        consumer.subscribe(["events"])
    return consumer


def read_until_all(consumers, values):
    missing = {name: set(values) for name in consumers}

    def has_all():
        for name, consumer in consumers.items():
            for record in consumer.consume(100, timeout=0.02):
                missing[name].discard(record.value if name == "sdk" else record.value())
        return not any(missing.values())

    wait_until(has_all, lambda: str(missing))


def test_running_clients_continue_where_the_restored_log_ends(tmp_path):
    (backup := tmp_path / "backup").mkdir()
    config = {"offsets.topic.num.partitions": 1}
    with ExitStack() as stack:
        nodes = [original := EmbeddedNode(tmp_path / "original", **config)]
        stack.callback(lambda: nodes[-1].kill())
        original.start()
        client = {"bootstrap_servers": original.address}
        producer = stack.enter_context(Producer(**client))
        transactional = stack.enter_context(Producer(**client, transactional_id="t"))
        producer.send_and_wait("events", "first")
        consumers = {
            name: stack.enter_context(closing(kafka_consumer(original, name)))
            for name in ("classic", "consumer", "assigned")
        }
        sdk = Consumer("events", **client, group_id="sdk", auto_offset_reset="earliest")
        consumers["sdk"] = stack.enter_context(sdk)
        idempotent = confluent_kafka.Producer(
            {
                "bootstrap.servers": original.kafka_bootstrap,
                "enable.idempotence": True,
                "reconnect.backoff.max.ms": 200,
            }
        )
        for values in (OLD, LOST):
            idempotent.produce("kafka", values[0])
            assert idempotent.flush(60) == 0
            producer.send_many("events", values)
            read_until_all(consumers, values)
            for consumer in consumers.values():
                consumer.commit(asynchronous=False)
            if values is OLD:
                transactional.init_transactions()
                transactional.begin_transaction()
                transactional.send_and_wait("orders", "open")
                command(original.address, "backup", backup.as_uri())
        original.kill()

        config["restore.from"] = backup.as_uri()
        nodes.append(elsewhere := EmbeddedNode(tmp_path / "restored", **config))
        elsewhere.start()
        with Producer(bootstrap_servers=elsewhere.address) as early:
            early.send_many("events", NEW)
        elsewhere.stop()
        config |= {"listeners": original.address, "kafka.listener": original.kafka_bootstrap}
        nodes.append(EmbeddedNode(tmp_path / "restored", **config))
        nodes[-1].start()

        producer.send_and_wait("events", "last")
        read_until_all(consumers, [*NEW, b"last"])
        idempotent.produce("kafka", b"last")
        with pytest.raises(confluent_kafka.KafkaException, match="sequence"):
            wait_until(lambda: idempotent.poll(0.05) < 0)
        assert [*committed_values("kafka", **client).values()] == OLD[:1]
        with pytest.raises(ProducerFencedError):
            transactional.commit_transaction()
        assert committed_values("orders", **client) == {}
        assert [*committed_values("events", **client).values()] == [b"first", *OLD, *NEW, b"last"]
