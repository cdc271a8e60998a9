"""Three nodes serve inside clients without credentials, and outside clients through port mappings
with TLS and passwords. Inside addresses have the host 127.0.0.1, and outside ones ``localhost``."""

import secrets
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import confluent_kafka
import pytest

from millstream import Admin, Consumer, NewTopic, Producer, search
from millstream.testing import Cluster
from millstream_metadata.metadata_version import OLDEST_VERSION
from millstream_server.runtime.network.ports import ReservedPorts
from tests.cluster import released
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.machines.network import run_story
from tests.cluster.port_mappings import PortMappings
from tests.fakes.certificate_authority import Authority
from tests.programs import installed
from tests.releases import LAST_RELEASE
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

NODE_IDS = (1, 2, 3)
TOPIC, PARTITIONS, PASSWORD = "orders", 3, "a long password"
TIMEOUT_S = 120


class ThreeNodes:
    """The nodes, and the settings of each kind of client."""

    def __init__(self, folder, stack):
        authority = Authority(folder / "authority")
        certificate, key = authority.issue("external", "localhost")
        self.mappings = stack.enter_context(closing(PortMappings(certificate, key, authority.ca)))
        ports = stack.enter_context(ReservedPorts())
        self.inside = {node_id: f"127.0.0.1:{ports.take()}" for node_id in NODE_IDS}
        self.inside_kafka = {node_id: f"127.0.0.1:{ports.take()}" for node_id in NODE_IDS}
        self.outside, self.outside_kafka, self.nodes = {}, {}, {}
        (folder / "secret").write_text(secrets.token_hex())
        for node_id in NODE_IDS:
            grpc_port, kafka_port = ports.take(), ports.take()
            self.outside[node_id] = f"localhost:{self.mappings.add(grpc_port)}"
            self.outside_kafka[node_id] = f"localhost:{self.mappings.add(kafka_port)}"
            settings = {
                "node.id": node_id,
                "cluster.id": "listeners",
                "controller.quorum.voters": ",".join(f"{n}@{at}" for n, at in self.inside.items()),
                "cluster.secret.file": str(folder / "secret"),
                "offsets.topic.num.partitions": 3,
                "listeners": f"{self.inside[node_id]},EXTERNAL://127.0.0.1:{grpc_port}",
                "advertised.listeners": f"EXTERNAL://{self.outside[node_id]}",
                "kafka.listener": f"{self.inside_kafka[node_id]},EXTERNAL://127.0.0.1:{kafka_port}",
                "kafka.advertised.listener": f"EXTERNAL://{self.outside_kafka[node_id]}",
                "listener.name.external.tls.certificate.file": str(certificate),
                "listener.name.external.tls.key.file": str(key),
                "listener.name.external.tls.client.auth": "optional",
                "listener.name.external.authentication.mode": "required",
            }
            self.nodes[node_id] = EmbeddedNode(folder / str(node_id), **settings)
            stack.callback(self.nodes[node_id].kill)
        self.sdk_inside = {"bootstrap.servers": ",".join(self.inside.values())}
        self.kafka_inside = {"bootstrap.servers": ",".join(self.inside_kafka.values())}
        login = {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(authority.ca),
            "sasl.username": "ada",
            "sasl.password": PASSWORD,
        }
        self.sdk_outside = {"bootstrap.servers": ",".join(self.outside.values()), **login}
        self.kafka_outside = {
            "bootstrap.servers": ",".join(self.outside_kafka.values()),
            "sasl.mechanism": "SCRAM-SHA-256",
            "broker.address.family": "v4",
            **login,
        }


def addresses(admin):
    return {node.node_id: node.address for node in admin.describe_cluster().nodes}


def kafka_addresses(producer):
    brokers = producer.list_topics(timeout=TIMEOUT_S).brokers
    return {node_id: f"{one.host}:{one.port}" for node_id, one in brokers.items()}


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


@pytest.fixture
def three(tmp_path, stack):
    made = ThreeNodes(tmp_path, stack)
    with ThreadPoolExecutor(len(NODE_IDS)) as pool:
        list(pool.map(EmbeddedNode.start, made.nodes.values()))
    with Admin.from_config(made.sdk_inside) as admin:
        admin.alter_user("ada", password=PASSWORD)
        admin.create_topics([NewTopic(TOPIC, partitions=PARTITIONS, replication_factor=3)])
    return made


class Traffic:
    """A producer and a group member of each protocol, on each side of the port mappings."""

    def __init__(self, three, stack):
        self.sent = set()
        self.producers, self.kafka_producers, self._consumers = [], [], []
        for settings in (three.sdk_inside, three.sdk_outside):
            self.producers.append(stack.enter_context(Producer.from_config(settings)))
            self._subscribe(stack.enter_context(Consumer.from_config(settings | self._group())))
        for settings in (three.kafka_inside, three.kafka_outside):
            self.kafka_producers.append(confluent_kafka.Producer(settings))
            consumer = confluent_kafka.Consumer(settings | self._group())
            self._subscribe(stack.enter_context(closing(consumer)))

    def _group(self):
        return {"group.id": f"group-{len(self._consumers)}", "auto.offset.reset": "earliest"}

    def _subscribe(self, consumer):
        consumer.subscribe([TOPIC])
        self._consumers.append((consumer, set()))

    def exchange(self):
        """Write to every partition with every producer, and read everything with every group."""
        for partition in range(PARTITIONS):
            for producer in self.producers:
                producer.send(TOPIC, self._next_value(), partition=partition).result(TIMEOUT_S)
            for producer in self.kafka_producers:
                producer.produce(TOPIC, self._next_value(), partition=partition)
        for producer in self.kafka_producers:
            assert producer.flush(TIMEOUT_S) == 0
        for consumer, values in self._consumers:
            wait_until(
                lambda consumer=consumer, values=values: self._has_read_all(consumer, values)
            )

    def _next_value(self):
        self.sent.add(value := b"order %d" % len(self.sent))
        return value

    def _has_read_all(self, consumer, values):
        for record in consumer.consume(100, 0.1):
            values.add(bytes(record.value() if callable(record.value) else record.value))
        return values >= self.sent


def test_inside_and_outside_clients_get_their_own_addresses_across_a_failover(three, stack):
    inside = stack.enter_context(Admin.from_config(three.sdk_inside))
    outside = stack.enter_context(Admin.from_config(three.sdk_outside))
    traffic = Traffic(three, stack)
    traffic.exchange()
    assert (inside.describe_caller().principal, outside.describe_caller().principal) == (
        "User:ANONYMOUS",
        "User:ada",
    )
    wait_until(lambda: (addresses(inside), addresses(outside)) == (three.inside, three.outside))
    expected = [three.inside_kafka, three.outside_kafka]
    wait_until(lambda: list(map(kafka_addresses, traffic.kafka_producers)) == expected)
    assert {one.node_id: one.address for one in outside.describe_quorum().nodes} == three.outside

    (topic,) = inside.describe_topics([TOPIC])
    three.nodes[topic.partitions[0].leader_id].kill()
    outside.describe_health()  # the responding broker may fail to connect to the killed one
    outside.describe_broker_usage()
    traffic.exchange()
    settings = {key.replace(".", "_"): value for key, value in three.sdk_outside.items()}
    wait_until(
        lambda: {bytes(hit.value) for hit in search(TOPIC, "order", **settings)} == traffic.sent
    )

    received = b"\n".join(map(bytes, three.mappings.received))
    assert b"localhost" in received
    assert b"127.0.0.1" not in received


@pytest.mark.full
def test_the_manual_leads_to_a_first_user_who_logs_in_from_another_machine(tmp_path):
    installed("openssl", "openssl")
    run_story("first_user", str(tmp_path))


@pytest.mark.full
def test_the_sdk_of_the_last_release_works_through_a_named_listener(tmp_path):
    release = released.unpack_release(tmp_path, LAST_RELEASE)
    # That SDK cannot place keys in the topics of a later metadata version.
    settings = {"num_partitions": 2, "metadata_version_max": OLDEST_VERSION}
    with Cluster(2, listeners="127.0.0.1:0,EXTERNAL://127.0.0.1:0", **settings) as cluster:
        servers = cluster.bootstrap_servers_of("EXTERNAL")
        with (
            released.program(release, servers, TOPIC) as found,
            Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        ):
            wait_until(lambda: TOPIC in [topic.name for topic in admin.list_topics()])
    assert found["acknowledged"] > 0
    assert (found["failed"], found["unread"]) == ([], 0)
