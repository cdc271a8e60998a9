"""Connections that are open when their certificate expires."""

import socket
import ssl
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import grpc
import pytest

import millstream
from millstream.testing import Cluster
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1 import metadata_service_pb2_grpc as metadata_grpc
from tests.fakes.certificate_authority import Authority, node_name
from tests.fakes.first_attempt import await_first_attempt
from tests.security.secured import TIMEOUT_S
from tests.waiting import wait_until

LIFETIME_DAYS = 7 / 86_400
# Less than the lifetime plus the 30 seconds after which an unanswered TLS shutdown times out.
STREAM_S = 35
HTTP_REQUEST = (
    b"POST /millstream.v1.SecurityService/DescribeCaller HTTP/1.1\r\nhost: localhost\r\n"
    b"content-type: application/json\r\ncontent-length: 2\r\n\r\n{}"
)
KAFKA_REQUEST = struct.pack(">ihhihi", 14, 3, 1, 1, 0, 0)


class Peer:
    """A TLS connection that repeats one request."""

    def __init__(self, address, request, context, session=None):
        self._arguments = address, request, context
        host, port = address.split(":")
        plain = socket.create_connection((host, int(port)), TIMEOUT_S)
        self._socket = context.wrap_socket(plain, server_hostname=host, session=session)
        self._session = None

    def is_served(self):
        # A failed write can stay in its thread's OpenSSL error queue, and fail another socket.
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(self._exchange).result()

    def _exchange(self):
        with suppress(ConnectionError, ssl.SSLError):
            self._socket.sendall(self._arguments[1])
            if self._socket.recv(65536):
                self._session = self._socket.session
                return True
        return False

    def resumed(self):
        """Open another connection without a full handshake."""
        peer = Peer(*self._arguments, self._session)
        assert peer._socket.session_reused
        return peer

    def close(self):
        self._socket.close()


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def node_tls(authority):
    return authority.node("test", 1)


@pytest.fixture(scope="module")
def cluster(node_tls):
    with Cluster(config={"authentication.mode": "required"} | node_tls) as made:
        yield made


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


def peers(stack, cluster, authority, files):
    """Return a connection to the gRPC port with HTTP/1.1, and one to the Kafka port."""
    context = ssl.create_default_context(cafile=authority.ca)
    context.load_cert_chain(*files)
    ports = (cluster.bootstrap_servers, HTTP_REQUEST), (cluster.kafka_bootstrap, KAFKA_REQUEST)
    made = [stack.enter_context(closing(Peer(*port, context))) for port in ports]
    assert all(peer.is_served() for peer in made)
    return made


def watch(stack, cluster, authority, files):
    """Open a gRPC stream, and read its first response."""
    pem = [path.read_bytes() for path in (authority.ca, *reversed(files))]
    channel = grpc.secure_channel(cluster.bootstrap_servers, grpc.ssl_channel_credentials(*pem))
    stub = metadata_grpc.MetadataServiceStub(stack.enter_context(channel))
    stream = stub.WatchCluster(metadata.WatchClusterRequest(), timeout=STREAM_S)
    next(stream)
    return stream


def settings(cluster, authority, files):
    return {
        "bootstrap_servers": cluster.bootstrap_servers,
        "security_protocol": "SSL",
        "ssl_ca_location": str(authority.ca),
        "ssl_certificate_location": str(files[0]),
        "ssl_key_location": str(files[1]),
    }


def test_expiry_closes_only_the_connections_of_clients_and_only_with_authentication(
    stack, cluster, authority, node_tls, monkeypatch
):
    await_first_attempt(monkeypatch)
    unsecured = stack.enter_context(Cluster(config=node_tls))
    node_files = authority.issue("other", node_name("test", 9), days=LIFETIME_DAYS)
    files = authority.issue("brief", days=LIFETIME_DAYS)
    kept = [watch(stack, cluster, authority, node_files), watch(stack, unsecured, authority, files)]
    _, kept_kafka = peers(stack, unsecured, authority, files)
    closed = peers(stack, cluster, authority, files)
    stream = watch(stack, cluster, authority, files)
    options = settings(cluster, authority, files)
    admin = stack.enter_context(millstream.Admin(**options, default_api_timeout_ms=2000))

    with pytest.raises(grpc.RpcError) as raised:
        list(stream)
    assert raised.value.code() is grpc.StatusCode.UNAVAILABLE
    for peer in closed:
        wait_until(lambda peer=peer: not peer.is_served())
        assert not stack.enter_context(closing(peer.resumed())).is_served()
    with pytest.raises(millstream.MillstreamError, match=r"brief\.pem has not expired"):
        admin.describe_quorum()
    assert [one.details() for one in kept if one.done()] == []
    assert kept_kafka.is_served()


@pytest.mark.full
def test_clients_continue_with_a_renewed_certificate_and_lose_nothing(stack, cluster, authority):
    files = authority.issue("renewed", days=LIFETIME_DAYS)
    options = settings(cluster, authority, files)
    stream = watch(stack, cluster, authority, files)
    producer = stack.enter_context(millstream.Producer(**options))
    producer.send_and_wait("renewal", b"0")
    reading = {"group_id": "readers", "auto_offset_reset": "earliest"}
    consumer = stack.enter_context(millstream.Consumer("renewal", **options, **reading))
    authority.issue("renewed")
    count, more = 1, 20
    while more:
        producer.send("renewal", b"%d" % count)
        count, more = count + 1, more - stream.done()
        time.sleep(0.05)
    producer.flush()
    assert [int(consumer.getone().value) for _ in range(count)] == list(range(count))
    consumer.commit()
