"""One node with the topics "logs" and "jobs", and a group for each test."""

import pytest
import structlog

from millstream import Admin
from millstream.testing import Cluster
from tests.fakes.kafka_groups import KafkaGroup


@pytest.fixture(scope="module")
def cluster():
    with Cluster(config={"num.partitions": 2}) as made:
        yield made


@pytest.fixture(scope="module")
def admin(cluster):
    """Speaks gRPC."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as client:
        client.create_topics(["logs", "jobs"])
        yield client


@pytest.fixture
def group(cluster, admin, request):
    with KafkaGroup(cluster.kafka_bootstrap, request.node.name) as client:
        assert not client.find().error_code
        yield client


@pytest.fixture
def log_lines(cluster):
    """Of all levels; a cluster for tests logs only errors by itself."""
    before = structlog.get_config()["wrapper_class"]
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(0))
    with structlog.testing.capture_logs() as lines:
        yield lines
    structlog.configure(wrapper_class=before)
