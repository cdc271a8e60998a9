"""The leader of a partition and the controller see the client for which a node forwards a call."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from millstream.v1 import broker_service_pb2 as pb
from millstream.v1 import metadata_service_pb2 as public
from millstream.v1.metadata_service_pb2_grpc import MetadataServiceStub
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_server.runtime.rpc.callers import Caller, Callers
from millstream_server.runtime.rpc.refused_peers import RefusedPeers
from tests.fakes.broker_node import BrokerNode
from tests.fakes.cluster import FakeMetadata
from tests.fakes.metadata_cluster import running_cluster

ADA = Caller("ada.example", "ipv4:10.0.0.9:5")


class EveryCallerIsAda(Callers):
    """The port that the client calls."""

    def identify(self, context: Any) -> Caller:
        return ADA


class EveryPeerIsANode(Callers):
    """A port with certificates, which only nodes call. Records the clients of forwarded calls."""

    def __init__(self) -> None:
        super().__init__("test")
        self.clients: set[Caller] = set()

    def verified_node_id(self, context: Any) -> int:
        return 1

    def identify(self, context: Any) -> Caller:
        caller = super().identify(context)
        if caller.forwarded:
            self.clients.add(Caller(caller.principal, caller.address))
        return caller


@pytest.fixture
def receiver() -> EveryPeerIsANode:
    return EveryPeerIsANode()


@pytest.fixture
async def other_broker(receiver: EveryPeerIsANode, tmp_path: Path) -> AsyncIterator[BrokerNode]:
    """A broker that does not lead the only partition of the topic "logs"."""
    metadata = FakeMetadata()
    leader = BrokerNode(metadata, tmp_path / "2", node_id=2, callers=receiver)
    other = BrokerNode(metadata, tmp_path / "1", node_id=1, callers=EveryCallerIsAda())
    await leader.start()
    await other.start()
    metadata.create_topic("logs", [2])
    await leader.until_leading("logs", 1)
    yield other
    await other.stop()
    await leader.stop()


LATEST = pb.Position(latest=True)
REQUESTS = {
    "Publish": pb.PublishRequest(topic="logs", records=[pb.PublishRecord(value=b"v")]),
    "ListOffsets": pb.ListOffsetsRequest(queries=[pb.OffsetQuery(topic="logs", position=LATEST)]),
    "DeleteRecords": pb.DeleteRecordsRequest(deletions=[pb.RecordDeletion(topic="logs")]),
    "Subscribe": pb.SubscribeRequest(topic="logs", start=LATEST, stop=LATEST),
}


@pytest.mark.parametrize("method", REQUESTS)
async def test_the_leader_sees_the_client_of_a_forwarded_call(
    other_broker: BrokerNode, receiver: EveryPeerIsANode, method: str
) -> None:
    call = getattr(other_broker.stub, method)(REQUESTS[method], timeout=10)
    if method == "Subscribe":
        assert [response async for response in call] == []
    assert await call.code() is grpc.StatusCode.OK
    assert receiver.clients == {ADA}


@pytest.mark.parametrize(
    ("method", "request_message"),
    [
        ("CreateTopic", public.CreateTopicRequest(name="logs", replication_factor=1)),
        ("DescribeTopics", public.DescribeTopicsRequest(names=["logs"], create_missing=True)),
    ],
)
async def test_the_controller_sees_the_client_of_a_metadata_write(
    receiver: EveryPeerIsANode, method: str, request_message: Any
) -> None:
    defaults = ClusterDefaults(replication_factor=1, auto_create_topics=True)
    async with running_cluster(defaults=defaults, callers=receiver) as cluster:
        node = await cluster.node(1, callers=EveryCallerIsAda())
        await node.view.wait_registered()
        assert not receiver.clients
        async with grpc.aio.insecure_channel(node.identity.address) as channel:
            await getattr(MetadataServiceStub(channel), method)(request_message, timeout=10)
    assert receiver.clients == {ADA}


async def test_the_controller_does_not_report_a_peer_for_its_clients_mistake(
    receiver: EveryPeerIsANode, monkeypatch: pytest.MonkeyPatch
) -> None:
    reported = []
    monkeypatch.setattr(
        RefusedPeers, "note_call", lambda *call, from_node: reported.append(call[3])
    )
    request = public.CreateTopicRequest(name="logs", configs={"retention.ms": "abc"})
    async with running_cluster(callers=receiver) as cluster:
        node = await cluster.node(1, callers=EveryCallerIsAda())
        await node.view.wait_registered()
        async with grpc.aio.insecure_channel(node.identity.address) as channel:
            call = MetadataServiceStub(channel).CreateTopic(request, timeout=10)
            assert await call.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert receiver.clients == {ADA}
    assert grpc.StatusCode.INVALID_ARGUMENT not in reported
