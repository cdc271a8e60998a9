"""Transactions beyond the table of features: `kafka-transactions`, recovery, and rejections."""

import pytest
from confluent_kafka import KafkaException, Producer

from tests.fakes.kafka_transactions import KafkaTransactions
from tests.kafka.clients.client import TIMEOUT_S, Record
from tests.kafka.clients.java_tools import JavaTools
from tests.kafka.native import new_name

HOUR_MS = 3_600_000


@pytest.fixture
def tool(native, tmp_path):
    """Run a command of `kafka-transactions`, and return the rows of its table."""

    def run(line):
        said = JavaTools(native.kafka_bootstrap, tmp_path).tool(f"transactions {line}")
        cells = [[cell.strip() for cell in row.split("\t")] for row in said.splitlines()]
        return [dict(zip(cells[0], row, strict=True)) for row in cells[1:]]

    return run


def open_transaction(native, topic):
    """Return a producer that has written one record. Its transactional id is the topic's name."""
    settings = {"transactional.id": topic, "transaction.timeout.ms": HOUR_MS}
    producer = Producer({"bootstrap.servers": native.kafka_bootstrap, **settings})
    producer.init_transactions(TIMEOUT_S)
    producer.list_topics(topic, TIMEOUT_S)
    producer.begin_transaction()
    producer.produce(topic, b"value")
    assert producer.flush(TIMEOUT_S) == 0
    return producer


@pytest.mark.full
def test_the_tool_lists_each_id_of_both_coordinators_once(tool, native):
    coordinators = {}
    while len(set(coordinators.values())) < 2:
        with KafkaTransactions.at_coordinator(native.kafka_bootstrap, new_name()) as client:
            client.start()
            coordinators[client.id] = str(client.find().node_id)
        assert len(coordinators) < 100, "one coordinator owns both shards"
    rows = [one for one in tool("list") if one["TransactionalId"] in coordinators]
    found = [(one["TransactionalId"], one["Coordinator"], one["TransactionState"]) for one in rows]
    assert sorted(found) == sorted((*one, "Empty") for one in coordinators.items())
    (described,) = tool(f"describe --transactional-id {client.id}")
    assert described["CurrentTransactionStartTimeMs"] == "None"


@pytest.mark.full
def test_the_tool_describes_and_aborts_an_open_transaction(tool, native):
    topic = native.topic()
    native.produce(topic, [Record(None, b"plain")] * 5)
    producer, place = open_transaction(native, topic), f"--topic {topic} --partition 0"
    (described,) = tool(f"describe --transactional-id {topic}")
    assert described["TransactionState"] == "Ongoing"
    assert described["TopicPartitions"] == f"{topic}-0"
    producers = tool(f"describe-producers {place}")
    found = {(one["LastSequence"], one["CurrentTransactionStartOffset"]) for one in producers}
    assert found == {("4", "None"), ("0", "5")}
    assert tool(f"find-hanging {place} --max-transaction-timeout 0") == []
    tool(f"abort {place} --start-offset 5")
    assert native.settle(topic) == "complete_abort"
    with pytest.raises(KafkaException, match="FENCED"):
        producer.commit_transaction(TIMEOUT_S)
    assert [one.value for one in native.consume(topic)] == [b"plain"] * 5


@pytest.mark.full
def test_the_tool_terminates_a_transaction_by_its_id(tool, native):
    topic = native.topic()
    producer = open_transaction(native, topic)
    tool(f"forceTerminateTransaction --transactionalId {topic}")
    with pytest.raises(KafkaException, match="FENCED"):
        producer.commit_transaction(TIMEOUT_S)
    assert (native.end(topic), native.consume(topic)) == (2, [])


def test_another_client_commits_twice_with_the_saved_id_and_epoch(native):
    """Flink does this when it restores a checkpoint."""
    topic = native.topic()
    open_transaction(native, topic)
    saved = native.admin.describe_transaction(topic)
    assert (saved.producer_epoch, saved.timeout_ms) == (0, HOUR_MS)
    for _ in range(2):
        with KafkaTransactions.at_coordinator(native.kafka_bootstrap, topic) as restored:
            restored.producer = saved.producer_id, saved.producer_epoch
            assert not restored.end(commit=True)
        assert native.settle(topic) == "complete_commit"
    assert (native.end(topic), [one.value for one in native.consume(topic)]) == (2, [b"value"])
