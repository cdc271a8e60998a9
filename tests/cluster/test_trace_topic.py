"""A new cluster stores spans, and other clusters reject them until the operator sets a topic."""

import time

import grpc
import httpx
import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2_grpc import TraceServiceStub

import millstream
from millstream import Admin, Policy, Producer
from millstream.testing import Cluster
from millstream.v1.search_service_pb2 import SearchRequest
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.restored import command
from tests.compatibility.release import unpack
from tests.compatibility.stored_archive import archive_settings
from tests.security.secured import error_from, secured_cluster
from tests.waiting import LIMIT_S, wait_until

# The defaults of `millstream serve`. A test cluster would otherwise create every topic.
PRODUCTION = {"auto.create.topics.enable": False, "auto.create.log.topics.enable": True}
RELEASE_0_5 = "17baa92"


def new_export():
    request = ExportTraceServiceRequest()
    resource_spans = request.resource_spans.add()
    resource_spans.resource.attributes.add(key="service.name").value.string_value = "shop"
    now_ns = time.time_ns()
    resource_spans.scope_spans.add().spans.add(
        name="checkout",
        trace_id=b"t" * 16,
        span_id=b"s" * 8,
        start_time_unix_nano=now_ns,
        end_time_unix_nano=now_ns,
    )
    return request


def rejection(address, path="/v1/traces", headers=()):
    """Export a span with an exporter's retries. Return the permanent error, or an empty string."""
    responses = []

    def is_final():
        response = httpx.post(
            f"http://{address}{path}",
            content=new_export().SerializeToString(),
            headers=[("content-type", "application/x-protobuf"), *headers],
            trust_env=False,
            timeout=LIMIT_S,
        )
        responses.append(response)
        return response.status_code != 503

    wait_until(is_final)
    return "" if responses[-1].is_success else responses[-1].content.decode(errors="replace")


def topics_with_spans(address):
    return [hit.topic for hit in millstream.search("@logs", "checkout", bootstrap_servers=address)]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(config=PRODUCTION) as running:
        yield running


def test_every_broker_of_a_new_cluster_stores_spans_also_after_a_restart():
    with Cluster(brokers=3, config=PRODUCTION) as cluster:
        addresses = cluster.bootstrap_servers.split(",")
        assert list(map(rejection, addresses)) == [""] * 3
        cluster.stop(2)
        cluster.restart(2)
        assert not rejection(addresses[0])
        assert topics_with_spans(addresses[0]) == ["otlp-traces"] * 4


def test_a_cluster_of_0_5_0_keeps_its_own_otlp_traces_until_the_topic_is_set(tmp_path):
    folder = tmp_path / "node"
    unpack(RELEASE_0_5, folder)
    archive = archive_settings(folder)
    node = EmbeddedNode(folder, **archive)
    node.start()
    try:
        with Producer(bootstrap_servers=node.address) as producer:
            producer.send_and_wait("otlp-traces", "checkout")
        assert "upgraded from an earlier release" in rejection(node.address)
        assert topics_with_spans(node.address) == []
    finally:
        node.stop()
    node = EmbeddedNode(folder, otlp_traces_topic="otlp-traces", **archive)
    node.start()
    try:
        assert not rejection(node.address)
        assert topics_with_spans(node.address) == ["otlp-traces"] * 2
    finally:
        node.stop()


def test_routed_logs_need_a_topic_for_spans(tmp_path):
    config = {**PRODUCTION, "otlp.logs.topic": "app.{service.name}"}
    with Cluster(folder=tmp_path, config=config) as cluster:
        assert "set otlp.traces.topic=app.{service.name}" in rejection(cluster.bootstrap_servers)
    with Cluster(folder=tmp_path, config=config, otlp_traces_topic="spans.{service.name}") as again:
        assert not rejection(again.bootstrap_servers)
        assert topics_with_spans(again.bootstrap_servers) == ["spans.shop"]


def test_the_spans_of_a_tenant_do_not_reach_the_shared_topic(cluster):
    address, tenant = cluster.bootstrap_servers, [("x-scope-orgid", "team-a")]
    assert "X-Scope-OrgID" in rejection(address, headers=tenant)
    assert "does not exist" in rejection(address, "/otlp/v1/traces", tenant)
    with grpc.insecure_channel(address) as channel, pytest.raises(grpc.RpcError, match="OrgID"):
        TraceServiceStub(channel).Export(new_export(), metadata=tenant, timeout=LIMIT_S)


def test_a_cluster_that_is_restored_from_a_new_cluster_stores_spans(cluster, tmp_path):
    assert not rejection(cluster.bootstrap_servers)
    command(cluster.bootstrap_servers, "backup", tmp_path.as_uri())
    with Cluster(config=PRODUCTION, restore_from=tmp_path.as_uri()) as restored:
        assert not rejection(restored.bootstrap_servers)


def test_health_notes_a_mask_that_covers_otlp_logs_but_not_spans(cluster):
    assert not rejection(cluster.bootstrap_servers)
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:

        def notes():
            findings = admin.describe_health().findings
            return [finding.text for finding in findings if finding.code == "SPANS_UNMASKED"]

        admin.create_policy(Policy("all", "@logs", mask="email"))
        admin.create_policy(Policy("routers", "syslog", mask="email"))
        admin.create_policy(Policy("noise", "otlp-logs", where="noise", drop=True))
        assert notes() == []
        admin.create_policy(Policy("cards", "otlp-logs", mask="card-number"))
        [note] = notes()
        assert "1 mask applies to OpenTelemetry logs, but not to the spans in otlp-traces" in note


def test_an_acl_for_logs_covers_otlp_traces_in_a_new_cluster(tmp_path):
    with secured_cluster(tmp_path) as secured:
        reader = secured.client(secured.token("reader", ("READ", "topic:@logs")))
        secured.create_topic("otlp-traces")
        request = SearchRequest(topics=["otlp-traces"])
        assert error_from(lambda: list(reader.search.Search(request))) is None
