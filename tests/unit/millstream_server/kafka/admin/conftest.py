"""A cluster whose node 1 coordinates and whose nodes 2, 3 and 4 are brokers."""

import pytest

from millstream.testing import Cluster
from tests.fakes.kafka_admin import KafkaAdmin


@pytest.fixture(scope="module")
def cluster():
    with Cluster(brokers=3, config={"num.partitions": 2}) as made:
        yield made


@pytest.fixture
def admin(cluster):
    """Connected to node 2."""
    with KafkaAdmin(cluster.kafka_bootstrap) as client:
        yield client


@pytest.fixture
def coordinator(admin):
    """Connected to node 1."""
    node = admin.ask("metadata").brokers[0]
    with KafkaAdmin(f"{node.host}:{node.port}") as client:
        yield client
