"""A cluster whose node 1 coordinates and whose nodes 2 and 3 are brokers, with the topic "logs"."""

import pytest

from millstream import Admin
from millstream.testing import Cluster
from tests.fakes.kafka_transactions import KafkaTransactions


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=2, config={"num.partitions": 2}) as made:
        with Admin(bootstrap_servers=made.bootstrap_servers) as admin:
            admin.create_topics(["logs"])
        yield made


@pytest.fixture
def client(cluster, request):
    """A producer with a new transactional id, connected to its coordinator."""
    with KafkaTransactions.at_coordinator(cluster.kafka_bootstrap, request.node.name) as made:
        made.start()
        yield made


@pytest.fixture
def at_broker(cluster, client):
    """The same producer, connected to a broker."""
    with KafkaTransactions(cluster.kafka_bootstrap, client.id) as made:
        made.producer = client.producer
        yield made
