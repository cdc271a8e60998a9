"""Group calls to any node are forwarded once, including member streams and client addresses."""

import asyncio
from collections.abc import AsyncIterator, Awaitable
from typing import Any

import grpc
import pytest
from msgspec.structs import replace

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream.v1 import group_coordinator_service_pb2_grpc as pb_grpc
from millstream_protocol.errors import ServiceError
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.groups.group_front import GroupFront
from millstream_server.runtime.rpc.callers import DIRECT, Caller, Callers
from millstream_server.runtime.rpc.errors import error_of
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.transport.forwarding import CLIENT
from millstream_server.runtime.transport.server import Server
from tests.fakes.cluster import FakeMetadata
from tests.fakes.coordinator_node import CoordinatorCluster, CoordinatorNode, Member

TOPIC = "logs"
ALL = {(TOPIC, number) for number in range(4)}


class RemoteClients(Callers):
    """Every caller is a client on another machine."""

    def identify(self, context: Any) -> Caller:
        return Caller("", "ipv4:10.0.0.9:5")


class Broker:
    """A node without a coordinator, which forwards members and calls."""

    def __init__(self, cluster: CoordinatorCluster, callers: Callers | None = None) -> None:
        self._callers = callers
        self.view = cluster.metadata.view(7)

    async def __aenter__(self) -> "Broker":
        self.server = Server()
        port = self.server.add_insecure_port("127.0.0.1:0")
        self.front = GroupFront(
            self.view, 7, ClusterConfig(coordinator_wait_ms=500), local=None, relays_max=2
        )
        self.front.register(CallTable(self.server, callers=self._callers))
        await self.server.start()
        self.address = f"127.0.0.1:{port}"
        self.channel = grpc.aio.insecure_channel(self.address)
        self.stub = pb_grpc.GroupCoordinatorServiceStub(self.channel)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.front.stop()
        await self.channel.close()
        await self.server.stop(0)


@pytest.fixture
async def cluster() -> CoordinatorCluster:
    made = CoordinatorCluster()
    made.metadata.create_topic(TOPIC, [99] * 4)
    return made


@pytest.fixture
async def broker(cluster: CoordinatorCluster) -> AsyncIterator[Broker]:
    async with Broker(cluster) as made:
        yield made


async def reason_of(call: Awaitable[Any]) -> ServiceError:
    with pytest.raises(grpc.RpcError) as refused:
        await call
    return error_of(refused.value)


def commit(offset: int, group_id: str = "g") -> pb.CommitOffsetsRequest:
    return pb.CommitOffsetsRequest(
        group_id=group_id, offsets=[pb.OffsetCommit(topic=TOPIC, partition=0, offset=offset)]
    )


async def test_unary_calls_reach_the_coordinator_and_its_errors_come_back(
    cluster: CoordinatorCluster, broker: Broker
) -> None:
    async with CoordinatorNode(cluster):
        committed = await broker.stub.CommitOffsets(commit(5))
        assert [result.error for result in committed.results] == [0]
        fetched = await broker.stub.FetchOffsets(pb.FetchOffsetsRequest(group_id="g"))
        assert [entry.offset for entry in fetched.offsets] == [5]
        nobody = broker.stub.DescribeGroup(pb.DescribeGroupRequest(group_id="nobody"))
        assert (await reason_of(nobody)).reason == "UNKNOWN_GROUP"
        unnamed = broker.stub.DescribeGroup(pb.DescribeGroupRequest())
        assert (await reason_of(unnamed)).reason == "INVALID_GROUP_ID"


async def test_a_member_works_through_a_node_that_is_no_coordinator(
    cluster: CoordinatorCluster, broker: Broker
) -> None:
    async with CoordinatorNode(cluster) as coordinator:
        member = Member(broker, "g", [TOPIC])  # type: ignore[arg-type]
        await member.join()
        await member.wait_for(lambda one: one.owned == ALL)
        results = await member.commit({(TOPIC, 1): 7})
        assert results, member.error
        assert not results[0].error
        described = await coordinator.ask("DescribeGroup", pb.DescribeGroupRequest(group_id="g"))
        assert described.members[0].client_host == "127.0.0.1"
        await member.leave()
        await member.wait_for(lambda one: one._task.done())
        assert not member.error
        emptied = await coordinator.ask("DescribeGroup", pb.DescribeGroupRequest(group_id="g"))
        assert not emptied.members


async def test_members_get_an_error_when_the_forwarding_node_stops(
    cluster: CoordinatorCluster,
) -> None:
    async with CoordinatorNode(cluster), Broker(cluster) as between:
        member = Member(between, "g", [TOPIC])  # type: ignore[arg-type]
        await member.join()
        await between.front.stop()
        await member.wait_for(lambda one: one.error)
        assert member.error == "NODE_SHUTTING_DOWN"


async def test_a_call_waits_for_a_coordinator_that_is_not_there_yet(
    cluster: CoordinatorCluster, broker: Broker
) -> None:
    waiting = asyncio.ensure_future(broker.stub.CommitOffsets(commit(1)))
    await asyncio.sleep(0)
    async with CoordinatorNode(cluster):
        assert not (await waiting).results[0].error
    late = await reason_of(broker.stub.CommitOffsets(commit(2)))
    assert late.reason in ("COORDINATOR_LOADING", "NOT_COORDINATOR", "UNAVAILABLE")


async def test_clients_that_find_coordinators_themselves_are_not_forwarded(
    cluster: CoordinatorCluster, broker: Broker
) -> None:
    async with CoordinatorNode(cluster):
        before = broker.stub.CommitOffsets(commit(1), metadata=((DIRECT, "1"),))
        assert (await reason_of(before)).reason == "NOT_COORDINATOR"
        agent = [("grpc.primary_user_agent", "me millstream-python")]
        async with grpc.aio.insecure_channel(broker.address, options=agent) as channel:
            sdk = pb_grpc.GroupCoordinatorServiceStub(channel)
            assert (await reason_of(sdk.CommitOffsets(commit(1)))).reason == "NOT_COORDINATOR"


async def test_all_groups_are_listed_anywhere(cluster: CoordinatorCluster, broker: Broker) -> None:
    async with CoordinatorNode(cluster, 1) as first:
        await first.stub.CommitOffsets(commit(1, "a"))
        async with CoordinatorNode(cluster, 2) as second:  # takes over all shards
            await second.stub.CommitOffsets(commit(1, "b"))
            for node in (broker, first, second):
                answer = await node.stub.ListGroups(pb.ListGroupsRequest())
                assert [group.group_id for group in answer.groups] == ["a", "b"]
                page = await node.stub.ListGroups(pb.ListGroupsRequest(page_size=1))
                assert [group.group_id for group in page.groups] == ["a"]
                request = pb.ListGroupsRequest(page_size=1, page_token=page.next_page_token)
                last = await node.stub.ListGroups(request)
                assert [group.group_id for group in last.groups] == ["b"]
                assert not last.next_page_token
            own = await first.ask("ListGroups", pb.ListGroupsRequest(), direct=True)
            assert not own.groups


async def test_reading_does_not_create_the_topic_of_the_coordinators() -> None:
    cluster = CoordinatorCluster(metadata=FakeMetadata())
    async with Broker(cluster) as broker:
        fetched = await broker.stub.FetchOffsets(pb.FetchOffsetsRequest(group_id="g"))
        assert not fetched.offsets
        described = broker.stub.DescribeGroup(pb.DescribeGroupRequest(group_id="g"))
        assert (await reason_of(described)).reason == "UNKNOWN_GROUP"
        assert not (await broker.stub.ListGroups(pb.ListGroupsRequest())).groups


async def test_a_forwarded_member_has_the_address_of_its_client(
    cluster: CoordinatorCluster,
) -> None:
    async with CoordinatorNode(cluster) as coordinator, Broker(cluster, RemoteClients()) as broker:
        member = Member(broker, "g", [TOPIC])  # type: ignore[arg-type]
        await member.join()
        request = pb.DescribeGroupRequest(group_id="g")
        described = await coordinator.ask("DescribeGroup", request)
        assert described.members[0].client_host == "10.0.0.9"
        await member.close()


@pytest.mark.parametrize(("from_node", "host"), [(True, "10.0.0.9"), (False, "127.0.0.1")])
async def test_a_forwarded_client_address_is_believed_only_from_nodes(
    cluster: CoordinatorCluster, from_node: bool, host: str
) -> None:
    callers = Callers() if from_node else Callers("a-cluster-with-certificates")
    async with CoordinatorNode(cluster, callers=callers) as coordinator:
        call = coordinator.stub.Session(metadata=((DIRECT, "1"), (CLIENT, "ipv4:10.0.0.9:5")))
        await call.write(pb.SessionRequest(join=pb.Join(group_id="g", topics=[TOPIC])))
        await call.read()
        described = await coordinator.ask("DescribeGroup", pb.DescribeGroupRequest(group_id="g"))
        assert described.members[0].client_host == host
        call.cancel()


async def test_forwarded_members_are_limited_before_they_join(
    cluster: CoordinatorCluster, broker: Broker
) -> None:
    async with CoordinatorNode(cluster) as coordinator:
        members = [Member(broker, "g", [TOPIC]) for _ in range(3)]  # type: ignore[arg-type]
        for member in members:
            await member.join()
        assert [member.error for member in members] == ["", "", "THROTTLED"]
        described = await coordinator.ask("DescribeGroup", pb.DescribeGroupRequest(group_id="g"))
        assert len(described.members) == 2
        await members[0].leave()
        await members[0].wait_for(lambda one: one._task.done())
        await members[2].join()
        assert members[2].member_id
        for member in members:
            await member.close()


@pytest.mark.parametrize("method", ["DescribeGroup", "DeleteGroup"])
async def test_a_coordinator_that_has_just_started_does_not_deny_a_group(
    cluster: CoordinatorCluster, broker: Broker, method: str
) -> None:
    async with CoordinatorNode(cluster) as node:
        await node.ask("CommitOffsets", commit(5))
        node.view.behind = replace(cluster.metadata.image, shards=())  # as right after its start
        request = getattr(pb, f"{method}Request")(group_id="g")
        await getattr(broker.stub, method)(request)  # which forwards it


async def test_groups_that_are_being_loaded_are_not_left_out_of_the_list(
    cluster: CoordinatorCluster, broker: Broker
) -> None:
    async with CoordinatorNode(cluster) as node:
        await node.ask("CommitOffsets", commit(5))
        for log in cluster.logs.logs:
            log.stop()
        cluster.lease(node.node_id)  # a new epoch, so it reloads the shards
        listing = asyncio.ensure_future(broker.stub.ListGroups(pb.ListGroupsRequest()))
        await asyncio.sleep(0.1)
        for log in cluster.logs.logs:
            log.restart()
        answer = await listing
        assert [one.group_id for one in answer.groups] == ["g"]
