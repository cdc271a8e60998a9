"""The clusters that all tests share, and the clients that each feature is run with."""

import uuid
from contextlib import closing

import pytest

from millstream_server.local_cluster import LocalCluster
from millstream_server.runtime.network.addresses import split_address
from tests.fakes.certificate_authority import Authority
from tests.fakes.varied_log import seal_topic, write_varied_log
from tests.kafka.native import Native
from tests.kafka.relay import Relay
from tests.kafka.single_node import single_node
from tests.kafka.table import clients_of
from tests.sealing import SEAL_AT_ONCE
from tests.suites import cases

_CONFIG = {
    "offsets.topic.num.partitions": 2,
    "group.heartbeat.interval.ms": 100,
    "log.cleaner.backoff.ms": 200,
    "log.preallocate.bytes": 0,
    **SEAL_AT_ONCE,
}


def pytest_generate_tests(metafunc):
    if "kind" in metafunc.fixturenames:
        clients = clients_of(metafunc.function)
        kinds = cases(clients, default=clients[:1])
        metafunc.parametrize("kind", kinds, ids=lambda one: one.__name__)


@pytest.fixture(scope="module")
def native(tmp_path_factory):
    """Three brokers and two coordinators."""
    folder = tmp_path_factory.mktemp("cluster")
    with LocalCluster.create(folder, metadata=1, config=_CONFIG) as cluster:
        cluster.start()
        with closing(Native(cluster.bootstrap_servers, cluster.kafka_bootstrap)) as native:
            yield native
        cluster.kill_all()


@pytest.fixture(scope="module")
def sealed_topic(native):
    """A topic, and its committed records as they were read before it was sealed."""
    topic = native.topic()
    write_varied_log(native.bootstrap, topic)
    records = native.consume(topic)
    seal_topic(native.bootstrap, topic)
    return topic, records


@pytest.fixture
def client(kind, native, tmp_path):
    return kind(native.kafka_bootstrap, tmp_path)


@pytest.fixture(scope="module")
def relay():
    with closing(Relay()) as relay:
        yield relay


@pytest.fixture(scope="module")
def relayed(relay, tmp_path_factory):
    """A node that Kafka's clients reach through the relay."""
    folder = tmp_path_factory.mktemp("relayed")
    with single_node(folder, kafka_advertised_listener=relay.address) as node:
        relay.target = split_address(node.kafka_bootstrap)
        with closing(Native(node.address, relay.address)) as native:
            yield native


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A node with mutual TLS."""
    folder, cluster_id = tmp_path_factory.mktemp("secured"), str(uuid.uuid4())
    authority = Authority(folder / "authority")
    with (
        single_node(folder, cluster_id=cluster_id, **authority.node(cluster_id, 1)) as node,
        closing(Native(node.address, node.kafka_bootstrap, authority.client())) as native,
    ):
        yield native
