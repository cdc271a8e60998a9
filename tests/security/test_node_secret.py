"""The proofs with which the nodes of a plaintext cluster identify themselves."""

import secrets

import grpc
import pytest

from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason
from millstream_server.runtime.network.node_secret import NODE_PROOF, NodeSecret
from tests.fakes.broker_node import batch_of, produce_request
from tests.security.secured import TIMEOUT_S, error_from, secured_cluster
from tests.waiting import wait_until

FORWARDED = (
    ("millstream-client", "ipv4:10.0.0.9:5"),
    ("millstream-principal-bin", b"millstream-admin"),
)
without_the_secret = pytest.mark.parametrize(
    "proof", [(), ((NODE_PROOF, NodeSecret("theirs").proof(1)),)], ids=["no proof", "wrong proof"]
)


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("nodes")) as running:
        running.create_topic("logs")
        yield running


def test_only_a_proof_of_the_same_secret_and_id_identifies_a_node():
    secret = NodeSecret("ours")
    proof = secret.proof(1)
    assert secret.node_id(proof) == 1
    for wrong in ("", "1", "é", "2" + proof[1:], NodeSecret("theirs").proof(1)):
        assert secret.node_id(wrong) is None


@without_the_secret
def test_even_a_super_user_cannot_call_an_internal_method(secured, proof):
    """CVE-2018-1288: a client acted as a broker by claiming to be one. In the NATS advisories
    2026-16 and 2026-18 and GHSA-9983, a peer without a login took the path of cluster routes."""
    sent = (("authorization", f"Bearer {secured.admin_token}"), *FORWARDED, *proof)
    with grpc.insecure_channel(secured.addresses[0]) as channel:
        call = channel.unary_unary("/millstream_server.v1.ControllerService/DescribeQuorum")
        error = error_from(lambda: call(b"", metadata=sent, timeout=TIMEOUT_S))
    assert error.reason is Reason.PERMISSION_DENIED
    assert "only nodes" in error.message


@without_the_secret
def test_even_a_super_user_cannot_write_to_an_internal_topic(secured, proof):
    # The first search for a coordinator creates the topic.
    find = metadata.FindCoordinatorRequest(group_id="g")
    wait_until(lambda: error_from(lambda: secured.admin.metadata.FindCoordinator(find)) is None)
    request = metadata.DescribeTopicsRequest(names=["__consumer_offsets"])

    def is_rejected():
        [found] = secured.admin.metadata.DescribeTopics(request).topics
        requests = iter([produce_request(found.topic_id, batch_of(b"v"))])
        [result] = next(secured.admin.broker.Produce(requests, proof)).results
        assert result.error
        return "only nodes may write" in result.message

    wait_until(is_rejected)


@without_the_secret
def test_a_client_cannot_pose_as_a_forwarded_caller(secured, proof):
    """CVE-2017-12610: a client chose the principal under which it was served."""
    sent, client = (*FORWARDED, *proof), secured.client(secured.token("eve"))
    assert client.security.DescribeCaller(pb.DescribeCallerRequest(), sent).principal == "User:eve"
    records = [broker.PublishRecord(value=b"line")]
    request = broker.PublishRequest(topic="logs", records=records, forwarded=True)
    error = error_from(lambda: client.broker.Publish(request, sent))
    assert error.reason is Reason.PERMISSION_DENIED
    error = error_from(lambda: secured.client().broker.Publish(request, sent))
    assert error.reason is Reason.UNAUTHENTICATED


def test_guesses_of_the_secret_are_limited_while_the_cluster_keeps_working(tmp_path):
    with (
        secured_cluster(tmp_path) as secured,
        grpc.insecure_channel(secured.addresses[0]) as channel,
    ):
        secured.create_topic("before")
        call = channel.unary_unary("/millstream_server.v1.ControllerService/DescribeQuorum")

        def is_limited():
            guess = [(NODE_PROOF, NodeSecret(secrets.token_hex()).proof(1))]
            error = error_from(lambda: call(b"", metadata=guess, timeout=TIMEOUT_S))
            return error.reason is Reason.UNAVAILABLE and "too many logins" in error.message

        assert any(is_limited() for _ in range(1000))
        secured.create_topic("after")
