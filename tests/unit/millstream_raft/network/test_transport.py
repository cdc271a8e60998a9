"""Streams between voters on loopback: order, rejections and reconnection."""

import asyncio

import grpc
import pytest
from structlog.testing import capture_logs

from millstream.transport import Channel
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import raft_pb2 as wire
from millstream_protocol.v1 import raft_pb2_grpc
from millstream_raft.network.transport import (
    Link,
    PeerQueue,
    RaftServicer,
)
from millstream_raft.raft_config import RaftConfig
from millstream_raft.raft_messages import (
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    LogEntry,
    RaftEnvelope,
    RaftPosition,
    SnapshotPart,
)
from millstream_server.metadata.servicer import RAFT_SERVICE
from millstream_server.runtime.network.ports import ReservedPorts
from millstream_server.runtime.rpc.callers import Callers
from millstream_server.runtime.rpc.table import CallTable
from tests.waiting import until

CLUSTER = "cluster"


class Heard:
    """Collects the events."""

    def __init__(self) -> None:
        self.messages: asyncio.Queue[tuple[int, RaftEnvelope]] = asyncio.Queue()
        self.connections: asyncio.Queue[tuple[int, bool]] = asyncio.Queue()

    def check_caller(self, hello: wire.RaftHello) -> None:
        if hello.from_node_id not in (2, 3):
            raise ServiceError(Reason.PERMISSION_DENIED, "not a member")

    def callers_changed(self) -> None:
        pass

    def message_arrived(self, sender: int, envelope: RaftEnvelope) -> None:
        self.messages.put_nowait((sender, envelope))

    def peer_connected(self, peer: int) -> None:
        self.connections.put_nowait((peer, True))

    def peer_disconnected(self, peer: int) -> None:
        self.connections.put_nowait((peer, False))

    async def next_message(self) -> tuple[int, RaftEnvelope]:
        return await asyncio.wait_for(self.messages.get(), 10)

    async def next_connection(self) -> tuple[int, bool]:
        return await asyncio.wait_for(self.connections.get(), 10)


class OnlyNodeThree(Callers):
    """Every caller has the certificate of node 3."""

    def verified_node_id(self, context) -> int:
        return 3


class Receiver:
    """Node 1; the other voters are 2 and 3."""

    def __init__(self, callers: Callers | None = None, port: int = 0) -> None:
        self.heard = Heard()
        self.server = grpc.aio.server()
        self.servicer = RaftServicer(CLUSTER, 1, self.heard)
        CallTable(self.server, callers=callers).add(RAFT_SERVICE, self.servicer)
        self.port = self.server.add_insecure_port(f"127.0.0.1:{port}")
        self.address = f"127.0.0.1:{self.port}"


@pytest.fixture
async def receiver():
    receiver = Receiver()
    await receiver.server.start()
    yield receiver
    await receiver.server.stop(0)


def hello(**changes) -> wire.SendMessagesRequest:
    fields = {"cluster_id": CLUSTER, "from_node_id": 2, "to_node_id": 1, **changes}
    return wire.SendMessagesRequest(hello=wire.RaftHello(**fields))


def messages(*some: wire.RaftMessage) -> wire.SendMessagesRequest:
    return wire.SendMessagesRequest(messages=wire.RaftMessages(messages=some))


async def status_of(address: str, *requests: wire.SendMessagesRequest) -> grpc.StatusCode:
    async with Channel(address) as channel:
        call = raft_pb2_grpc.RaftServiceStub(channel).SendMessages(iter(requests))
        return await asyncio.wait_for(call.code(), 10)


def reply(number: int) -> RaftEnvelope:
    return RaftEnvelope(3, AppendReply(number, success=True, reset=False))


@pytest.mark.parametrize(
    ("requests", "status"),
    [
        ([messages()], grpc.StatusCode.INVALID_ARGUMENT),
        ([wire.SendMessagesRequest()], grpc.StatusCode.INVALID_ARGUMENT),
        ([hello(cluster_id="other")], grpc.StatusCode.PERMISSION_DENIED),
        ([hello(to_node_id=3)], grpc.StatusCode.PERMISSION_DENIED),
        ([hello(from_node_id=1)], grpc.StatusCode.PERMISSION_DENIED),
        ([hello(from_node_id=9)], grpc.StatusCode.PERMISSION_DENIED),
        ([hello(), hello()], grpc.StatusCode.INVALID_ARGUMENT),
        ([hello(), messages(wire.RaftMessage())], grpc.StatusCode.INVALID_ARGUMENT),
    ],
)
async def test_stream_of_a_node_that_is_not_a_voter_is_refused(receiver, requests, status):
    assert await status_of(receiver.address, *requests) == status
    assert receiver.heard.messages.empty()


async def test_bytes_that_are_not_a_message_are_refused(receiver):
    async with Channel(receiver.address) as channel:
        call = channel.stream_unary("/millstream_server.v1.RaftService/SendMessages")(
            iter([b"\x80\x02pickle"])
        )
        assert await asyncio.wait_for(call.code(), 10) is not grpc.StatusCode.OK
    assert receiver.heard.messages.empty()


async def test_peer_with_another_id_in_its_certificate_is_refused():
    receiver = Receiver(OnlyNodeThree())
    await receiver.server.start()
    try:
        code = await status_of(receiver.address, hello(from_node_id=2))
        assert code == grpc.StatusCode.PERMISSION_DENIED
        assert await status_of(receiver.address, hello(from_node_id=3)) == grpc.StatusCode.OK
    finally:
        await receiver.server.stop(0)


async def test_stopped_node_accepts_no_messages(receiver):
    receiver.servicer.stop()
    assert await status_of(receiver.address, hello()) == grpc.StatusCode.UNAVAILABLE


def make_link(address: str, heard: Heard, **changes) -> Link:
    greeting = hello(**changes).hello
    config = RaftConfig(reconnect_pause_ms=10)
    return Link(1, [address], lambda: greeting, heard, config, lambda _, address: Channel(address))


async def test_link_delivers_in_order(receiver):
    heard = Heard()
    link = make_link(receiver.address, heard)
    link.send(reply(2))  # not connected, so it is dropped and never sent
    link.start()
    assert await heard.next_connection() == (1, True)
    for number in range(3, 200):
        link.send(reply(number))
    for number in range(3, 200):
        assert await receiver.heard.next_message() == (2, reply(number))
    await link.stop()
    assert await heard.next_connection() == (1, False)


async def test_link_connects_again_after_a_restart_of_the_peer(receiver):
    heard = Heard()
    link = make_link(receiver.address, heard)
    link.start()
    assert await heard.next_connection() == (1, True)
    await receiver.server.stop(0)
    assert await heard.next_connection() == (1, False)
    link.send(reply(2))
    restarted = Receiver(port=receiver.port)
    await restarted.server.start()
    assert await heard.next_connection() == (1, True)
    link.send(reply(3))
    assert await restarted.heard.next_message() == (2, reply(3)), "nothing from before"
    await link.stop()
    await restarted.server.stop(0)


async def test_stopped_node_ends_idle_streams(receiver):
    heard = Heard()
    link = make_link(receiver.address, heard)
    link.start()
    assert await heard.next_connection() == (1, True)
    receiver.servicer.stop()
    assert await heard.next_connection() == (1, False)
    # Far below the grace period, which the server must not wait for.
    async with asyncio.timeout(30):
        await receiver.server.stop(600)
    await link.stop()


async def test_newer_stream_of_a_voter_replaces_the_older_one(receiver):
    first, second = Heard(), Heard()
    older, newer = make_link(receiver.address, first), make_link(receiver.address, second)
    older.start()
    assert await first.next_connection() == (1, True)
    newer.start()
    assert await second.next_connection() == (1, True)
    older.send(reply(2))
    assert await first.next_connection() == (1, False)
    await older.stop()
    await newer.stop()


async def test_refused_link_is_never_connected_and_says_why_once(receiver):
    heard = Heard()
    link = make_link(receiver.address, heard, cluster_id="other")
    with capture_logs() as lines:
        link.start()
        await until(lambda: bool(reasons(lines)))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(heard.connections.get(), 0.5)
        await link.stop()
    assert reasons(lines) == [f"this is node 1 of cluster {CLUSTER}"]


async def test_a_restarting_voter_causes_no_warning():
    with ReservedPorts() as ports, capture_logs() as lines:
        link = make_link(f"127.0.0.1:{ports.take()}", Heard())
        link.start()
        await until(lambda: bool(lines))
        await link.stop()
    assert [line["log_level"] for line in lines] == ["info"]


def reasons(lines):
    return [line["reason"] for line in lines if line["event"] == "cannot connect to metadata node"]


def test_queue_drops_messages_above_its_number_limit():
    queue = PeerQueue(RaftConfig(queue_messages_max=3))
    assert [queue.put(reply(number)) for number in range(2, 6)] == [True, True, True, False]
    assert [each.message.next_index for each in queue.take()] == [2, 3, 4]
    assert queue.put(reply(9))


def test_queue_drops_messages_above_its_size_limit_but_keeps_a_snapshot_whole():
    config = RaftConfig(queue_bytes_max=10_000, snapshot_bytes_max=100_000)
    queue = PeerQueue(config)
    entry = LogEntry(b"\0" + bytes(6_000), 2, 1)
    append = RaftEnvelope(1, AppendEntries(1, 1, RaftPosition(1, 0), (entry,)))
    assert queue.put(append)
    assert not queue.put(append)
    part = SnapshotPart(RaftPosition(9, 1), 0, bytes(6_000), False)
    assert all(queue.put(RaftEnvelope(1, InstallSnapshot(1, 0, part))) for _ in range(10))
    assert not queue.put(append)


def test_queue_returns_batches_that_fit_into_a_message():
    queue = PeerQueue(RaftConfig())
    part = SnapshotPart(RaftPosition(9, 1), 0, bytes(400_000), False)
    for _ in range(5):
        queue.put(RaftEnvelope(1, InstallSnapshot(1, 0, part)))
    assert [len(queue.take()) for _ in range(4)] == [2, 2, 1, 0]
    queue.put(reply(2))
    queue.clear()
    assert len(queue) == 0
