"""A request that its client may have retried elsewhere has no effect."""

import asyncio
from types import SimpleNamespace

import grpc
import pytest
from kio.schema.errors import ErrorCode

from millstream.testing import Cluster
from millstream.v1 import group_coordinator_service_pb2 as group_pb
from millstream.v1 import transaction_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.session.view import ClusterView
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.kafka.transactions.local_coordinator import LocalCoordinator
from tests.fakes.frozen import frozen
from tests.fakes.kafka_admin import KafkaAdmin
from tests.fakes.kafka_groups import KafkaGroup
from tests.waiting import wait_until

LOGS = ("logs", 0)


@pytest.fixture
def thawed(client, monkeypatch):
    """The nodes have no session, as after a freeze. The open transaction must survive the test."""
    assert client.add(LOGS) == [ErrorCode.none]
    monkeypatch.setattr(ClusterView, "in_touch", lambda _: False)
    yield
    monkeypatch.undo()
    assert client.listed()[client.id] == "Ongoing"


def test_a_node_without_a_session_changes_no_transaction(thawed, client, at_broker):
    codes = {client.end(commit=True), client.init(), client.add_group("g"), *client.add(LOGS)}
    assert codes == {ErrorCode.not_coordinator}
    assert at_broker.write_marker(*LOGS) == ErrorCode.not_leader_or_follower


def test_a_node_without_a_session_changes_no_group(thawed, client):
    host, port = client.socket.getpeername()
    with KafkaGroup(f"{host}:{port}", "readers") as group:
        codes = {group.commit(0), group.delete(), group.delete_offsets("logs").error_code}
    assert codes == {ErrorCode.not_coordinator}


def test_a_broker_without_a_session_deletes_no_records(thawed, at_broker):
    partitions = [{"partition_index": number, "offset": -1} for number in (0, 1)]
    response = at_broker.ask("delete_records", topics=[{"name": "logs", "partitions": partitions}])
    codes = {result.error_code for result in response.topics[0].partitions}
    assert codes == {ErrorCode.not_leader_or_follower}


def test_a_node_without_a_session_forwards_no_destructive_grpc_call(thawed, cluster, client):
    requests = [
        pb.InitTransactionsRequest(transactional_id=client.id, timeout_ms=60_000),
        pb.AbortTransactionRequest(transactional_id=client.id),
        group_pb.ResetOffsetsRequest(group_id="readers"),
        group_pb.DeleteOffsetsRequest(group_id="readers"),
        group_pb.DeleteGroupRequest(group_id="readers"),
    ]
    with grpc.insecure_channel(cluster.bootstrap_servers.split(",")[0]) as channel:
        for request in requests:
            (service,) = request.DESCRIPTOR.file.services_by_name.values()
            method = request.DESCRIPTOR.name.removesuffix("Request")
            call = channel.unary_unary(f"/{service.full_name}/{method}")
            with pytest.raises(grpc.RpcError, match="try another node"):
                call(request.SerializeToString(), timeout=30)


def test_a_fenced_node_closes_its_kafka_connections():
    with Cluster(brokers=2) as cluster, KafkaAdmin(cluster.kafka_bootstrap) as old:
        old.topic("logs")
        with frozen(cluster, 2):
            wait_until(lambda: cluster._nodes[1]._node._view.image.nodes[2].fenced)
        with pytest.raises(ConnectionError):
            old.receive_frame()


async def test_a_request_that_waits_for_its_shard_is_not_overtaken_by_its_retry():
    served, loading = [], asyncio.Event()

    async def answer(method, request):
        if not loading.is_set():
            loading.set()
            raise ServiceError(Reason.COORDINATOR_LOADING, "for a moment")
        served.append(request)

    node, shards = SimpleNamespace(node_id=1, answer=answer), [SimpleNamespace(owner_id=1)]
    image = SimpleNamespace(
        shards=shards, transaction_shards=shards, shard_of_group=lambda _: 0, node=lambda _: node
    )
    coordinator = LocalCoordinator(SimpleNamespace(image=image, in_touch=lambda: True), None, node)
    await asyncio.gather(*(coordinator.call("End", "t", name) for name in ("first", "retry")))
    assert served == ["first", "retry"]


def test_a_forced_abort_does_not_hit_the_next_transaction(client, at_broker, monkeypatch):
    def begin_the_next():
        assert not client.end(commit=True)
        wait_until(lambda: client.add(LOGS) == [ErrorCode.none])

    async def list_slowly(coordinators, request):
        monkeypatch.undo()
        listed = await coordinators.list(request)
        await asyncio.to_thread(begin_the_next)
        return listed

    client.add(LOGS)
    monkeypatch.setattr(TransactionCoordinators, "list", list_slowly)
    assert at_broker.write_marker(*LOGS) == ErrorCode.invalid_txn_state
    assert not client.end(commit=True)
