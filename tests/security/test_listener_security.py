"""Each listener applies its own security, and only the first one accepts nodes."""

import socket
import ssl
from contextlib import closing

import grpc
import pytest

from millstream import Admin, PermissionDeniedError
from millstream.testing import Cluster
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason
from millstream_protocol.v1 import controller_service_pb2, raft_pb2, replication_service_pb2
from millstream_server.node.node import NodeStartError
from millstream_server.runtime.network.addresses import split_address
from millstream_server.runtime.network.node_secret import NODE_PROOF, NodeSecret
from millstream_server.runtime.rpc.callers import LISTENER, PRINCIPAL
from tests.fakes.certificate_authority import LOOPBACK, Authority, node_name
from tests.fakes.kafka_admin import KafkaAdmin
from tests.security.kafka_clients import logged_in
from tests.security.secured import TIMEOUT_S, Client, acl, error_from, secured_cluster
from tests.waiting import wait_until

WHO = pb.DescribeCallerRequest()
TWO = {
    "listeners": "127.0.0.1:0,EXTERNAL://127.0.0.1:0",
    "kafka.listener": "127.0.0.1:0,EXTERNAL://127.0.0.1:0",
}
OWN = "listener.name.external."
INTERNAL_METHODS = [
    f"/{service.full_name}/{method.name}"
    for module in (controller_service_pb2, raft_pb2, replication_service_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
    for method in service.methods
]
FORWARDED = (("millstream-client", "ipv4:10.0.0.9:5"), (PRINCIPAL, b"millstream-admin"))


def assert_is_no_node(channel, headers=(), paths=INTERNAL_METHODS):
    for path in paths:
        call = channel.stream_stream(path)(iter([b""]), timeout=TIMEOUT_S, metadata=headers)
        error = error_from(lambda call=call: list(call))
        assert error.reason is Reason.PERMISSION_DENIED, path
        assert "first entry of listeners" in error.message


def tls_channel(address, ca, files=None):
    certificate, key = (path.read_bytes() for path in files) if files else (None, None)
    credentials = grpc.ssl_channel_credentials(ca.read_bytes(), key, certificate)
    return grpc.secure_channel(address, credentials, [("grpc.use_local_subchannel_pool", 1)])


def test_a_named_listener_accepts_no_node_even_if_the_first_trusts_every_caller():
    with (
        Cluster(config=TWO) as cluster,
        grpc.insecure_channel(cluster.bootstrap_servers_of("EXTERNAL")) as channel,
    ):
        assert_is_no_node(channel)
        # A client cannot select the addresses of another listener.
        request, headers = metadata.DescribeClusterRequest(), (*FORWARDED, (LISTENER, ""))
        (node,) = Client(channel).metadata.DescribeCluster(request, headers).nodes
        assert f"{node.host}:{node.port}" == cluster.bootstrap_servers_of("EXTERNAL")


def test_only_the_listener_with_authentication_needs_credentials():
    with (
        Cluster(config=TWO | {OWN + "authentication.mode": "required"}) as cluster,
        grpc.insecure_channel(cluster.bootstrap_servers) as inside,
        grpc.insecure_channel(cluster.bootstrap_servers_of("EXTERNAL")) as outside,
    ):
        token = Client(inside).security.CreateToken(pb.CreateTokenRequest(user="ada")).secret
        found = Client(outside, token).security.DescribeCaller(WHO)
        assert (found.principal, found.authentication_mode) == ("User:ada", "required")
        error = error_from(lambda: Client(outside).security.DescribeCaller(WHO))
        assert error.reason is Reason.UNAUTHENTICATED
        # An inside client is no longer taken for a node, so it cannot act for a user.
        found = Client(inside).security.DescribeCaller(WHO, FORWARDED)
        assert (found.principal, found.authentication_mode) == ("User:ANONYMOUS", "off")
        call = inside.stream_stream(INTERNAL_METHODS[0])(iter([b""]), timeout=TIMEOUT_S)
        assert error_from(lambda: list(call)).reason is Reason.PERMISSION_DENIED

        with KafkaAdmin(cluster.kafka_bootstrap) as client:
            assert client.ask("metadata", topics=[]).brokers
        external = cluster.kafka_bootstrap_of("EXTERNAL")
        logged_in(external, token).close()
        with KafkaAdmin(external) as client, pytest.raises(ConnectionError):
            client.ask("metadata", topics=[])


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """ACLs are enforced, and only the first listener admits anonymous clients."""
    folder = tmp_path_factory.mktemp("secrets")
    modes = {"authentication.mode": "optional", OWN + "authentication.mode": "required"}
    with secured_cluster(folder, brokers=2, config=TWO | modes) as made:
        made.secret = NodeSecret((folder / "cluster.secret").read_text())
        made.external = made.cluster.bootstrap_servers_of("EXTERNAL").split(",")
        yield made


def test_the_cluster_secret_is_worthless_on_a_named_listener(secured):
    proof = ((NODE_PROOF, secured.secret.proof(2)), *FORWARDED)
    assert secured.client().security.DescribeCaller(WHO, proof).super_user
    with grpc.insecure_channel(secured.external[0]) as channel:
        error = error_from(lambda: Client(channel).security.DescribeCaller(WHO, proof))
        assert error.reason is Reason.UNAUTHENTICATED
        found = Client(channel, secured.token("eve")).security.DescribeCaller(WHO, proof)
        assert found.principal == "User:eve"
        assert_is_no_node(channel, proof, [one for one in INTERNAL_METHODS if "Replicat" in one])


def test_a_forwarded_call_keeps_the_user_of_the_named_listener(secured):
    """One of the brokers must forward the call, and the leader checks the ACLs again."""
    secured.create_topic("orders")
    token = secured.token("ada", ("WRITE", "topic:orders"))
    request = broker.PublishRequest(topic="orders", records=[{"value": b"x"}])
    for address in secured.external:
        with grpc.insecure_channel(address) as channel:
            assert len(Client(channel, token).broker.Publish(request).records) == 1
    error = error_from(lambda: secured.client().broker.Publish(request))
    assert error.reason is Reason.PERMISSION_DENIED


def test_permissions_of_anonymous_clients_do_not_open_a_listener_that_requires_a_login(secured):
    secured.create_topic("open")
    secured.add_acls(acl("ANONYMOUS", "DESCRIBE", "topic:open"))
    request = metadata.DescribeTopicsRequest(names=["open"])
    assert secured.client().metadata.DescribeTopics(request).topics
    with grpc.insecure_channel(secured.external[0]) as channel:
        error = error_from(lambda: Client(channel).metadata.DescribeTopics(request))
    assert error.reason is Reason.UNAUTHENTICATED


def test_quotas_apply_on_a_named_listener_to_a_client_that_claims_to_be_a_node():
    quota = pb.AlterQuotasRequest(entity=pb.QuotaEntity(user=""), set={"connection_count": 1})
    options = [
        ("grpc.primary_user_agent", "millstream-node"),
        ("grpc.use_local_subchannel_pool", 1),
    ]
    request = metadata.ListTopicsRequest()
    with Cluster(config=TWO) as cluster:
        with grpc.insecure_channel(cluster.bootstrap_servers, options) as inside:
            Client(inside).security.AlterQuotas(quota)
            Client(inside).metadata.ListTopics(
                metadata.ListTopicsRequest(consistency={"linearizable": True})
            )
        address = cluster.bootstrap_servers_of("EXTERNAL")
        with grpc.insecure_channel(address, options) as second:
            with grpc.insecure_channel(address, options) as first:
                Client(first).metadata.ListTopics(request)
                error = error_from(lambda: Client(second).metadata.ListTopics(request))
                assert error.reason is Reason.THROTTLED
            wait_until(lambda: not error_from(lambda: Client(second).metadata.ListTopics(request)))


class TwoAuthorities:
    """A node whose listeners have certificates from different CAs, and trust only their own."""

    def __init__(self, folder):
        self.inner, self.outer = Authority(folder / "inner"), Authority(folder / "outer")
        self.node = self.inner.node("test", 1)
        external = self.outer.node_keys(*self.outer.issue("external", *LOOPBACK, days=30))
        self.settings = {
            "listeners": "127.0.0.1:0,EXTERNAL://127.0.0.1:0,SHARED://127.0.0.1:0",
            "kafka.listener": "EXTERNAL://127.0.0.1:0",
            **self.node,
            **{OWN + key: value for key, value in external.items()},
            "listener.name.shared.tls.client.auth": "optional",
        }


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    made = TwoAuthorities(tmp_path_factory.mktemp("tls"))
    with Cluster(config=made.settings) as made.cluster:
        yield made


def test_a_node_certificate_identifies_no_node_on_a_named_listener(tls):
    for name, authority in (("SHARED", tls.inner), ("EXTERNAL", tls.outer)):
        files = authority.issue("claimed", node_name("test", 1))
        with tls_channel(tls.cluster.bootstrap_servers_of(name), authority.ca, files) as channel:
            assert_is_no_node(channel)
            assert not Client(channel).security.DescribeCaller(WHO, FORWARDED).super_user


def test_a_listener_accepts_only_the_certificates_that_its_own_settings_allow(tls):
    def is_served(name, ca, files):
        with tls_channel(tls.cluster.bootstrap_servers_of(name), ca, files) as channel:
            return error_from(lambda: Client(channel).security.DescribeCaller(WHO)) is None

    clients = (tls.inner.issue("inside"), tls.outer.issue("outside"), None)
    assert [is_served("", tls.inner.ca, one) for one in clients] == [True, False, False]
    assert [is_served("EXTERNAL", tls.outer.ca, one) for one in clients] == [False, True, False]
    assert is_served("SHARED", tls.inner.ca, None)


def test_a_tls_session_without_a_certificate_cannot_be_resumed_on_a_stricter_listener(tls):
    context = ssl.create_default_context(cafile=tls.inner.ca)
    context.maximum_version = ssl.TLSVersion.TLSv1_2  # which completes with the session's ticket

    def session_of(name, session=None):
        host, port = split_address(tls.cluster.bootstrap_servers_of(name))
        with (
            closing(socket.create_connection((host, port), TIMEOUT_S)) as plain,
            context.wrap_socket(plain, server_hostname=host, session=session) as secure,
        ):
            return secure.session

    session = session_of("SHARED")
    with pytest.raises((ssl.SSLError, ConnectionError)):
        session_of("", session)


def test_both_ports_of_a_named_listener_present_its_renewed_certificate(tls):
    context = ssl.create_default_context(cafile=tls.outer.ca)
    context.load_cert_chain(*tls.outer.issue("client"))

    def is_renewed(address):
        host, port = split_address(address)
        with context.wrap_socket(
            socket.create_connection((host, port), TIMEOUT_S), server_hostname=host
        ) as secure:
            return ("DNS", "renewed.example") in secure.getpeercert()["subjectAltName"]

    grpc_address = tls.cluster.bootstrap_servers_of("EXTERNAL")
    assert not is_renewed(grpc_address)
    tls.outer.issue("external", *LOOPBACK, "renewed.example")
    wait_until(lambda: is_renewed(grpc_address))
    assert is_renewed(tls.cluster.kafka_bootstrap_of("EXTERNAL"))


@pytest.mark.parametrize(
    ("problem", "words"),
    [("expired", "certificate has expired"), ("key", "is not the key of"), ("gone", "cannot read")],
)
def test_a_node_does_not_start_with_an_unusable_certificate_of_a_listener(tmp_path, problem, words):
    authority = Authority(tmp_path)
    certificate, key = authority.issue("external", *LOOPBACK, expired=problem == "expired")
    key = {"key": authority.issue("other")[1], "gone": tmp_path / "gone"}.get(problem, key)
    own = {OWN + name: value for name, value in authority.node_keys(certificate, key).items()}
    with pytest.raises(NodeStartError, match=f"the listener EXTERNAL: .*{words}"):
        Cluster(config=TWO | own)


def test_a_client_of_a_named_listener_cannot_make_the_controller_connect_to_an_address():
    with (
        Cluster(config=TWO) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers_of("EXTERNAL")) as admin,
        pytest.raises(PermissionDeniedError, match="only on the listener that the nodes use"),
    ):
        admin.add_voter(9, cluster.bootstrap_servers)
