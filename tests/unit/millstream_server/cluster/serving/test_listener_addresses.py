"""Clients of both protocols get the addresses of their own listener, or a clear error."""

import http.client
from contextlib import ExitStack, closing
from unittest.mock import Mock

import grpc
import pytest
from kio.schema.errors import ErrorCode

from millstream import Admin, Consumer, MillstreamError, Producer, TopicPartition
from millstream.testing import Cluster
from millstream.transport import Channel
from millstream.v1 import metadata_service_pb2 as metadata
from millstream_metadata.image import EMPTY_IMAGE
from millstream_protocol.errors import ServiceError
from millstream_server.cli.main import main
from millstream_server.cluster.serving.listener_addresses import quorum_for
from millstream_server.runtime.network.addresses import split_address
from millstream_server.runtime.network.ports import ReservedPorts
from millstream_server.runtime.rpc.callers import Caller, Callers
from millstream_server.runtime.rpc.forwarding import call_options, forward
from millstream_server.runtime.rpc.listener_policy import ListenerPolicy
from tests.fakes.kafka_admin import BROKER, KafkaAdmin
from tests.fakes.kafka_batches import Sent, kafka_batch
from tests.fakes.kafka_partitions import Requests, ask
from tests.fakes.reading import read
from tests.security.secured import Client, error_from
from tests.waiting import wait_until

TWO = "127.0.0.1:0,EXTERNAL://127.0.0.1:0"
COORDINATOR, FIRST_BROKER, SECOND_BROKER = 1, 2, 3
OUTSIDE = Caller("", "ipv4:10.0.0.9:5", listener=ListenerPolicy("EXTERNAL"))


class Mapped(Cluster):
    """Each node has a rack, and advertises a host of its own for EXTERNAL."""

    def _start(self, node_id, roles, more=None):
        own = {
            "broker.rack": f"rack{node_id}",
            "advertised.listeners": f"EXTERNAL://n{node_id}.example:1",
            "kafka.advertised.listener": f"EXTERNAL://n{node_id}.example:2",
        }
        return super()._start(node_id, roles, {**(more or {}), **own})


def create_on(cluster, name, *replicas):
    with KafkaAdmin(cluster.kafka_bootstrap) as client:
        assert not client.create(name, on=[replicas]).error_code
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.wait_for_topics([name])
        return Requests(name, admin.describe_topics([name])[0].topic_id)


def places(nodes):
    return sorted((node.host, node.port) for node in nodes)


def expected(port):
    return [(f"n{node_id}.example", port) for node_id in (1, 2, 3)]


@pytest.fixture(scope="module")
def mapped():
    with Mapped(2, listeners=TWO, kafka_listener=TWO, console_enable=True) as cluster:
        with grpc.insecure_channel(cluster.bootstrap_servers.split(",")[0]) as channel:
            request = metadata.DescribeClusterRequest(consistency={"linearizable": True})
            Client(channel).metadata.DescribeCluster(request)  # this broker now knows all listeners
        yield cluster


def test_grpc_responses_have_the_addresses_of_the_named_listener(mapped):
    with grpc.insecure_channel(mapped.bootstrap_servers_of("EXTERNAL").split(",")[0]) as channel:
        stub = Client(channel).metadata
        assert places(stub.DescribeCluster(metadata.DescribeClusterRequest()).nodes) == expected(1)
        assert places(next(stub.WatchCluster(metadata.WatchClusterRequest())).nodes) == expected(1)
        found = stub.FindCoordinator(metadata.FindCoordinatorRequest(group_id="g"))
        assert places([found.node]) == [("n1.example", 1)]
        (voter,) = stub.DescribeQuorum(metadata.DescribeQuorumRequest()).nodes
        assert voter.address == "n1.example:1"


def test_kafka_responses_have_the_addresses_of_the_listener_that_was_used(mapped):
    with (
        KafkaAdmin(mapped.kafka_bootstrap) as inside,
        KafkaAdmin(mapped.kafka_bootstrap_of("EXTERNAL")) as outside,
    ):
        for _ in range(2):  # the second responses come from the cache
            assert {one.host for one in inside.ask("metadata", topics=[]).brokers} == {"127.0.0.1"}
            assert places(outside.ask("metadata", topics=[]).brokers) == expected(2)
        assert places(outside.ask("describe_cluster").brokers) == expected(2)

        def coordinator():
            return places(outside.ask("find_coordinator", coordinator_keys=("g",)).coordinators)

        wait_until(lambda: coordinator() == [("n1.example", 2)])
        topics = [{"topic_name": "__cluster_metadata", "partitions": [{"partition_index": 0}]}]
        (voter,) = outside.ask("describe_quorum", topics=topics).nodes
        assert places(voter.listeners) == [("n1.example", 1)]
        settings = outside.configs(str(FIRST_BROKER), BROKER)
        assert settings["advertised.listeners"].value == "EXTERNAL://n2.example:2"
        assert "127.0.0.1" not in str([one.value for one in settings.values()])


def test_kafkas_leader_hints_have_the_address_of_the_named_listener(mapped):
    topic = create_on(mapped, "hinted", SECOND_BROKER)
    with KafkaAdmin(mapped.kafka_bootstrap_of("EXTERNAL")) as outside:
        wait_until(lambda: not outside.topic("hinted").error_code)
        for request in (topic.produce(kafka_batch([Sent()])), topic.fetch(0)):
            assert places(outside.call(request).node_endpoints) == [("n3.example", 2)]


def test_the_console_is_served_at_the_advertised_host_only_on_its_own_listener(mapped):
    def status(listener):
        host, port = split_address(mapped.bootstrap_servers_of(listener).split(",")[0])
        with closing(http.client.HTTPConnection(host, port, timeout=60)) as connection:
            connection.request("GET", "/", headers={"Host": "n2.example:1"})
            return connection.getresponse().status

    assert (status("EXTERNAL"), status("")) == (200, 403)


class Growing(Cluster):
    """Starts with one listener, and adds EXTERNAL to one node at a time."""

    def _start(self, node_id, roles, more=None):
        return super()._start(node_id, roles, {**(more or {}), "broker.rack": f"rack{node_id}"})

    def add_listener(self, node_id):
        """Restart a node with the listener, and return its gRPC address and its Kafka address."""
        config = self._configs[node_id]
        added = [f"127.0.0.1:{self._reserve('127.0.0.1', 0)}" for _ in range(2)]
        update = {
            "listeners": f"{config.listeners},EXTERNAL://{added[0]}",
            "kafka_listener": f"{config.kafka_listener},EXTERNAL://{added[1]}",
        }
        self._configs[node_id] = config.model_copy(update=update)
        self.restart(node_id)
        return added


def test_a_node_that_lacks_the_listener_causes_clear_errors_until_it_restarts_with_it():
    with Growing(2) as cluster, ExitStack() as stack:
        create_on(cluster, "far", SECOND_BROKER)
        address, kafka_address = cluster.add_listener(FIRST_BROKER)
        near = create_on(cluster, "near", FIRST_BROKER, SECOND_BROKER)
        stub = Client(stack.enter_context(grpc.insecure_channel(address))).metadata
        kafka = stack.enter_context(KafkaAdmin(kafka_address))
        admin = stack.enter_context(Admin(bootstrap_servers=address))

        def coordinator_error():
            request = metadata.FindCoordinatorRequest(group_id="g")
            return error_from(lambda: stub.FindCoordinator(request))

        wait_until(lambda: [node.address for node in admin.describe_cluster().nodes][1] == address)
        missing = admin.describe_cluster().nodes[2].address
        assert missing == "node-3.has-no-listener.external.invalid:0"
        wait_until(lambda: "node 1, has no listener EXTERNAL" in coordinator_error().message)
        with (
            Admin(bootstrap_servers=address, retries=0) as impatient,
            pytest.raises(MillstreamError, match=r"node-3\.has-no-listener\.external"),
        ):
            impatient.describe_log_dirs([SECOND_BROKER])
        assert places(kafka.ask("metadata", topics=[]).brokers) == [split_address(kafka_address)]
        wait_until(
            lambda: kafka.topic("far").partitions[0].error_code is ErrorCode.listener_not_found
        )
        (found,) = kafka.ask("find_coordinator", coordinator_keys=("g",)).coordinators
        assert (found.port, found.error_code) == (-1, ErrorCode.coordinator_not_available)
        assert "has no listener EXTERNAL" in found.error_message
        wait_until(lambda: not ask(kafka, near.fetch(0)).error_code)
        assert ask(kafka, near.fetch(0, rack_id="rack3")).preferred_read_replica == -1

        producer = stack.enter_context(Producer(bootstrap_servers=address))
        producer.send("near", b"from the leader").result(120)
        with Consumer(
            bootstrap_servers=address, client_rack="rack3", auto_offset_reset="earliest"
        ) as consumer:
            consumer.assign([TopicPartition("near", 0)])
            assert read(consumer, 1) == ["from the leader"]
        waiting_record = producer.send("far", b"x")
        cluster.add_listener(SECOND_BROKER)
        assert waiting_record.result(120).offset == 0
        cluster.add_listener(COORDINATOR)
        wait_until(lambda: coordinator_error() is None)


def test_the_health_check_names_the_nodes_that_lack_a_listener_inside_and_outside(capsys):
    with Growing(2) as cluster:
        outside, _ = cluster.add_listener(FIRST_BROKER)

        def is_reported(address):
            code = main(["cluster", "health", "-b", address, "--format", "json"])
            text = "nodes 1 and 3 are missing the listener EXTERNAL"
            return text in capsys.readouterr().out and code == 0

        wait_until(lambda: is_reported(cluster.bootstrap_servers))
        wait_until(lambda: is_reported(outside))


@pytest.mark.parametrize(
    ("caller", "is_shown"), [(OUTSIDE, False), (None, False), (Caller("", ""), True)]
)
async def test_only_inside_clients_learn_the_address_of_a_node_that_is_down(caller, is_shown):
    with ReservedPorts() as ports:
        address = f"127.0.0.1:{ports.take()}"
        async with Channel(address) as channel:
            with pytest.raises(ServiceError) as caught:
                await forward(channel.unary_unary("/a.B/C"), b"", caller, 60)
    assert ("127.0.0.1" in caught.value.message) == is_shown
    assert address in str(caught.value), "the log needs the address"


def test_members_of_the_quorum_that_do_not_register_have_no_address_on_a_named_listener():
    quorum = metadata.DescribeQuorumResponse(
        nodes=[{"node_id": 1, "address": "inside:1"}],
        learners=[{"node_id": 2, "address": "inside:2"}],
    )
    assert "inside" not in str(quorum_for(quorum, EMPTY_IMAGE, "EXTERNAL"))
    assert str(quorum_for(quorum, EMPTY_IMAGE, "")).count("inside") == 2


def test_a_forwarded_call_keeps_the_name_of_its_listener():
    headers = call_options(OUTSIDE, None)["metadata"]
    context = Mock(invocation_metadata=lambda: headers, time_remaining=lambda: None)
    assert Callers().identify(context).listener.name == "EXTERNAL"
