"""One node for all tests of a file, and a new topic for each test."""

import itertools

import pytest

from millstream import Admin, NewTopic, OffsetSpec, TopicPartition
from millstream.testing import Cluster
from tests.fakes.kafka_client import KafkaClient
from tests.fakes.kafka_partitions import Requests

_numbers = itertools.count()


@pytest.fixture(scope="module")
def cluster():
    with Cluster(config={"flush.mode": "fsync"}) as cluster:
        yield cluster


@pytest.fixture
def admin(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield admin


@pytest.fixture
def new_topic(admin):
    def create(partitions=1, configs=None):
        [made] = admin.create_topics([NewTopic(f"t{next(_numbers)}", partitions, 0, configs)])
        # This returns once the leaders serve.
        admin.list_offsets(
            {TopicPartition(made.name, n): OffsetSpec.latest() for n in range(partitions)}
        )
        return Requests(made.name, made.topic_id)

    return create


@pytest.fixture
def topic(new_topic):
    return new_topic()


@pytest.fixture
def client(cluster):
    with KafkaClient(cluster.kafka_bootstrap) as client:
        yield client


@pytest.fixture
def other(cluster):
    with KafkaClient(cluster.kafka_bootstrap) as client:
        yield client
