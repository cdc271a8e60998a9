"""Clusters and drivers for the scenarios."""

import time
import uuid
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from millstream import Admin, NewTopic, Producer
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.embedded_node import EmbeddedNode
from tests.fakes.certificate_authority import Authority
from tests.programs import skip_or_fail
from tests.sdks import raw_log
from tests.sdks.driver import PATIENCE_S, DriverPool
from tests.sdks.languages import LANGUAGES, missing
from tests.sdks.outages import cut_a_log, freeze_a_broker
from tests.sdks.relay import Relay
from tests.sdks.restores import empty_the_cluster, restore_a_backup
from tests.sealing import SEAL_AT_ONCE
from tests.suites import cases


@pytest.fixture(params=cases(LANGUAGES, default=["python"]))
def language(request):
    if reason := missing(request.param):
        skip_or_fail(reason)
    return request.param


@pytest.fixture(scope="module")
def pool(request):
    with closing(DriverPool(request.session)) as pool:
        yield pool


class Stage:
    """A cluster, and the drivers that one test uses with it."""

    def __init__(self, pool, address, language=None):
        self.address = address
        self.admin = Admin(bootstrap_servers=address)
        self._language = language
        self._pool = pool
        self._drivers = ExitStack()

    def driver(self, language=None):
        lent = self._pool.lend(language or self._language, self.address)
        return self._drivers.enter_context(lent)

    def driver_of_each_language(self):
        return {one: self.driver(one) for one in LANGUAGES if not missing(one)}

    def topic(self, partitions=1, configs=None, name=None, replicas=0):
        name = name or f"topic-{uuid.uuid4().hex[:8]}"
        self.admin.create_topics([NewTopic(name, partitions, replicas, configs or {})])
        self.admin.wait_for_topics([name])
        return name

    def describe(self, topic):
        return self.admin.describe_topics([topic])[0]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.admin.close()
        self._drivers.close()


@pytest.fixture(scope="module")
def relay(tmp_path_factory):
    relay = Relay()
    node = EmbeddedNode(
        tmp_path_factory.mktemp("node"),
        advertised_listeners=relay.address,
        auto_create_topics_enable=False,
        offsets_topic_num_partitions=1,
        log_cleaner_backoff_ms=100,
        log_retention_check_interval_ms=100,
        **SEAL_AT_ONCE,
    )
    relay.start(node.address)
    node.start()
    yield relay
    node.stop()
    relay.stop()


@pytest.fixture
def stage(pool, relay, language):
    """One node behind the relay."""
    with Stage(pool, relay.address, language) as stage:
        yield stage
    relay.on_request.clear()
    relay.on_response.clear()


@pytest.fixture(scope="module")
def compacted_topic(pool, relay):
    """Offset 0 holds a record. Compaction has removed those of offsets 1 and 2, the last ones."""
    configs = {
        "cleanup.policy": "compact",
        "segment.ms": "1000",
        "delete.retention.ms": "100",
        "min.cleanable.dirty.ratio": "0",
    }
    with Stage(pool, relay.address) as stage:
        topic = stage.topic(configs=configs)
    with Producer(bootstrap_servers=relay.address) as producer:
        for key, value in (("kept", "1"), ("deleted", "2"), ("deleted", None)):
            producer.send_and_wait(topic, value, key=key)
    deadline_s = time.monotonic() + PATIENCE_S
    while raw_log.count(relay.address, topic) > 1:
        assert time.monotonic() < deadline_s, "the topic was not compacted"
        time.sleep(0.1)
    return topic


@contextmanager
def _after(replace_data, pool, folder):
    """Runs a node of its own through a fault. Yields the clients by language, and an Admin."""
    node = EmbeddedNode(folder, offsets_topic_num_partitions=1)
    with ExitStack() as stack:
        node.start()
        stack.callback(node.kill)
        stage = stack.enter_context(Stage(pool, node.address))
        yield replace_data(node, stage, [one for one in LANGUAGES if not missing(one)]), stage.admin


@pytest.fixture(scope="class")
def restored(pool, tmp_path_factory):
    with _after(restore_a_backup, pool, tmp_path_factory.mktemp("restored")) as result:
        yield result


@pytest.fixture(scope="class")
def emptied(pool, tmp_path_factory):
    with _after(empty_the_cluster, pool, tmp_path_factory.mktemp("emptied")) as result:
        yield result


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder, config = tmp_path_factory.mktemp("cluster"), {"offsets.topic.num.partitions": 2}
    with LocalCluster.create(folder, metadata=1, config=config) as cluster:
        cluster.start()
        yield cluster


def _mend(cluster):
    for name in cluster.ended():
        cluster.restart(name)
    cluster.wait_ready()


@pytest.fixture
def cluster_stage(pool, cluster, language):
    """Three brokers and two coordinators, which a test may kill."""
    _mend(cluster)
    with Stage(pool, cluster.bootstrap_servers, language) as stage:
        yield stage


@pytest.fixture(scope="module")
def cut_log(pool, cluster):
    _mend(cluster)
    with Stage(pool, cluster.bootstrap_servers) as stage:
        drivers = stage.driver_of_each_language()
        yield drivers, cut_a_log(cluster, stage, drivers)


@pytest.fixture(scope="module")
def frozen_broker(pool, cluster):
    _mend(cluster)
    with (
        Stage(pool, cluster.bootstrap_servers.split(",")[-1]) as stage,
        freeze_a_broker(cluster, stage, stage.driver_of_each_language()) as cases,
    ):
        yield cases, stage.admin


@pytest.fixture(scope="module")
def tls_node(tmp_path_factory):
    """The address of a node with mutual TLS, and the keys of a client that it accepts. Both trust
    only an intermediate CA."""
    root = Authority(tmp_path_factory.mktemp("root"))
    authority = Authority(tmp_path_factory.mktemp("authority"), root)
    keys = authority.client()
    path = Path(keys["ssl.key.location"])  # Java reads only PKCS #8
    key = load_pem_private_key(path.read_bytes(), None)
    path.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    node = EmbeddedNode(
        tmp_path_factory.mktemp("tls"), cluster_id="tls", **authority.node("tls", 1)
    )
    node.start()
    yield node.address, keys
    node.kill()


@pytest.fixture
def tls_driver(pool, tls_node, language):
    with pool.lend(language, tls_node[0]) as driver:
        yield driver
