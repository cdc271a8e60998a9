"""A TLS cluster in which client certificates are optional, and are mapped to user names."""

import json
import socket
import ssl
import struct
from contextlib import ExitStack, closing, suppress
from http.client import HTTPSConnection

import confluent_kafka
import grpc
import pytest

from millstream.testing import Cluster
from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason
from tests.fakes.certificate_authority import Authority
from tests.security.secured import TIMEOUT_S, Client, acl, error_from
from tests.waiting import wait_until

RULES = r"RULE:^CN=(\w+),OU=apps,.*$/$1/L, RULE:^DNS:(.+)\.apps\.example$/$1/"
ADMIN_TOKEN, PASSWORD = "an-admin-token-for-tests-0123456789", "correct horse battery"
CONTROLLER, BROKERS = 1, (2, 3)
WHO = pb.DescribeCallerRequest()
PUBLISH = broker.PublishRequest(topic="logs", records=[broker.PublishRecord(value=b"line")])


class TlsCluster(Cluster):
    """Two brokers, each with its own certificate. The methods take the paths of a client's
    certificate and key, or an empty tuple for a client that has none."""

    def __init__(self, folder, stack):
        self.authority, self._stack = Authority(folder), stack
        (folder / "admin.token").write_text(ADMIN_TOKEN)
        config = {
            "authentication.mode": "required",
            "authorization.mode": "enforce",
            "admin.token.file": str(folder / "admin.token"),
            "tls.client.auth": "optional",
            "tls.principal.mapping.rules": RULES,
            "default.replication.factor": 2,
            "otlp.logs.topic": "logs",
        }
        super().__init__(2, config=config)

    def _start(self, node_id, roles, more=None):
        return super()._start(node_id, roles, self.authority.node("test", node_id) | (more or {}))

    def channel(self, files, node_id=BROKERS[0]):
        pem = [path.read_bytes() for path in (self.authority.ca, *reversed(files))]
        address = self._configs[node_id].listeners
        channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(*pem))
        return self._stack.enter_context(channel)

    def post(self, files, path, body, **headers):
        context = ssl.create_default_context(cafile=self.authority.ca)
        context.set_alpn_protocols(["http/1.1"])
        if files:
            context.load_cert_chain(*files)
        address = self.bootstrap_servers.split(",")[0]
        with closing(HTTPSConnection(address, timeout=TIMEOUT_S, context=context)) as connection:
            headers["content-type"] = "application/json"
            connection.request("POST", path, json.dumps(body), headers)
            assert connection.sock.selected_alpn_protocol() == "http/1.1"
            response = connection.getresponse()
            return response.status, json.loads(response.read())

    def export(self, files, **headers):
        logs = [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "line"}}]}]}]
        return self.post(files, "/v1/logs", {"resourceLogs": logs}, **headers)[0]

    def produce(self, files, settings):
        """Send a record with librdkafka, and return the error of its delivery."""
        paths = zip(("ssl.certificate.location", "ssl.key.location"), map(str, files), strict=False)
        common = {"bootstrap.servers": self.kafka_bootstrap, "ssl.ca.location": self.authority.ca}
        producer, errors = confluent_kafka.Producer(common | dict(paths) | settings), []
        producer.produce("logs", b"line", on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT_S)
        [error] = errors
        return error

    def kafka_serves(self, files):
        """Return True if the Kafka port responds to a Metadata request without SASL."""
        context = ssl.create_default_context(cafile=self.authority.ca)
        if files:
            context.load_cert_chain(*files)
        host, port = self.kafka_bootstrap.split(",")[0].split(":")
        plain = socket.create_connection((host, int(port)), TIMEOUT_S)
        with context.wrap_socket(plain, server_hostname=host) as connection:
            connection.sendall(struct.pack(">ihhihi", 14, 3, 1, 1, 0, 0))
            with suppress(ConnectionResetError, ssl.SSLError):
                return bool(connection.recv(4))
        return False


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with ExitStack() as stack:
        made = stack.enter_context(TlsCluster(tmp_path_factory.mktemp("tls"), stack))
        admin = Client(made.channel(()), ADMIN_TOKEN)
        acls = pb.CreateAclsRequest(acls=[acl("billing", "WRITE", "topic:logs")])
        wait_until(lambda: error_from(lambda: admin.security.CreateAcls(acls)) is None)
        admin.security.AlterUser(pb.AlterUserRequest(name="billing", password=PASSWORD))
        admin.metadata.CreateTopic(metadata.CreateTopicRequest(name="logs", partition_count=1))
        yield made


@pytest.mark.parametrize("source", ["subject", "alternative name"])
def test_a_certificate_has_the_same_principal_on_every_protocol(cluster, source):
    if source == "subject":
        subject = {"common_name": "Billing", "organization_unit_name": "apps"}
        files = cluster.authority.issue("subject", "other.example", subject=subject)
    else:
        files = cluster.authority.issue("san", "other.example", "billing.apps.example")
    for node_id in BROKERS:  # one of them forwards to the leader, which checks the ACLs too
        client = Client(cluster.channel(files, node_id))
        found = client.security.DescribeCaller(WHO)
        assert (found.principal, found.method) == ("User:billing", "certificate")
        assert client.broker.Publish(PUBLISH).records
    _, found = cluster.post(files, "/millstream.v1.SecurityService/DescribeCaller", {})
    assert found["principal"] == "User:billing"
    assert cluster.export(files) == 200
    assert cluster.kafka_serves(files)
    assert cluster.produce(files, {"security.protocol": "SSL"}) is None


def test_acls_deny_a_certificate_under_its_mapped_name(cluster):
    files = cluster.authority.issue("shop", "shop.apps.example")
    error = error_from(lambda: Client(cluster.channel(files)).broker.Publish(PUBLISH))
    assert (error.reason, error.message[:10]) == (Reason.PERMISSION_DENIED, "User:shop ")
    assert cluster.export(files) == 403


@pytest.mark.parametrize(
    ("name", "problem"),
    [
        ("billing", "no rule in tls.principal.mapping.rules matches"),
        ("millstream-admin.apps.example", "'millstream-admin' is reserved"),
        (None, "authentication.mode=required"),
    ],
)
def test_a_client_without_a_usable_certificate_needs_other_credentials(cluster, name, problem):
    files = cluster.authority.issue("unusable", name) if name else ()
    channel = cluster.channel(files)
    error = error_from(lambda: Client(channel).security.DescribeCaller(WHO))
    assert error.reason is Reason.UNAUTHENTICATED
    assert problem in error.message
    assert cluster.export(files) == 401
    assert not cluster.kafka_serves(files)
    assert Client(channel, ADMIN_TOKEN).security.DescribeCaller(WHO).super_user
    assert cluster.export(files, authorization=f"Bearer {ADMIN_TOKEN}") == 200


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-512"])
def test_a_kafka_client_logs_in_with_sasl_ssl_and_no_certificate(cluster, mechanism):
    login = {"sasl.mechanism": mechanism, "sasl.username": "billing", "sasl.password": PASSWORD}
    assert cluster.produce((), {"security.protocol": "SASL_SSL", **login}) is None


def test_a_tls_client_without_a_certificate_is_not_a_node(cluster):
    """CVE-2018-1288: neither a super user's token nor metadata makes a client a node."""
    channel = cluster.channel((), CONTROLLER)
    internal = channel.unary_unary("/millstream_server.v1.ControllerService/DescribeQuorum")
    token = [("authorization", f"Bearer {ADMIN_TOKEN}")]
    error = error_from(lambda: internal(b"", metadata=token, timeout=TIMEOUT_S))
    assert error.reason is Reason.PERMISSION_DENIED
    posing = [("millstream-client", "ipv4:127.0.0.1:5"), ("millstream-principal-bin", b"billing")]
    error = error_from(lambda: Client(cluster.channel(())).broker.Publish(PUBLISH, posing))
    assert error.reason is Reason.UNAUTHENTICATED


def test_an_optional_certificate_must_still_come_from_the_trusted_ca(cluster, tmp_path):
    files = Authority(tmp_path).issue("foreign", "billing.apps.example")
    with pytest.raises(OSError):
        cluster.export(files)
