"""Results that do not fit into a sender's memory are read from their topic again."""

import uuid

import pytest
from kombu import Producer, Queue

from millstream import Admin, TopicPartition
from millstream.celery._backlog import RECORD_BYTES_MAX
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow
COUNT = 40
PADDING = bytes(500_000)


@pytest.fixture
def site(deploy):
    return deploy()


@pytest.fixture
def results(site):
    """The queue of an ``rpc://`` client with unread results, between those of another client."""
    name, other = (str(uuid.uuid3(uuid.NAMESPACE_OID, text)) for text in ("own", "other"))
    with site.app.connection() as connection:
        queue = connection.SimpleQueue(Queue(name, auto_delete=True), no_ack=True)
        producer = Producer(connection.default_channel)
        for number in range(COUNT):
            producer.publish(PADDING, routing_key=name, headers={"number": number})
            producer.publish(b"other", routing_key=other)
        wait_until(lambda: queue.qsize() == COUNT)
        backlog = connection.transport.mailboxes.find(name).backlog
        assert backlog.record_bytes <= RECORD_BYTES_MAX < COUNT * len(PADDING)
        yield queue


@pytest.mark.parametrize("is_polled", [False, True])
def test_every_result_arrives_in_order(results, is_polled):
    messages = [results.get(not is_polled, LIMIT_S) for _ in range(COUNT)]
    assert [message.headers["number"] for message in messages] == list(range(COUNT))
    assert results.qsize() == 0


def test_results_that_retention_has_deleted_are_reported(site, results, caplog):
    with Admin(bootstrap_servers=site.servers) as admin:
        admin.delete_records({TopicPartition(f"{site.namespace}-results", 0): 20})
    assert results.get(timeout=LIMIT_S).headers["number"] == 10
    assert "10 messages of the temporary queue" in caplog.text


def test_a_result_of_almost_the_largest_size_arrives(results):
    large = bytes(15_000_000)
    for _ in range(2):
        results.producer.publish(large, routing_key=results.queue.name)
    bodies = [results.get(timeout=LIMIT_S).body for _ in range(COUNT + 2)]
    assert list(map(len, bodies[-2:])) == [len(large)] * 2
