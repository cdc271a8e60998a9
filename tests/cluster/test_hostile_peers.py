"""Hostile input on the quorum's port is rejected and logged, and changes nothing.

The callers have the same access as a voter. With TLS they hold a voter's certificate, and without
TLS they need none.
"""

import contextlib
import socket
import threading
from collections.abc import Iterator, Sequence

import grpc
import pytest
from pysyncobj.poller import createPoller
from pysyncobj.tcp_connection import CONNECTION_STATE, TcpConnection

from millstream_metadata.decisions.version import own_report
from millstream_protocol.v1 import controller_service_pb2 as controller
from millstream_protocol.v1 import controller_service_pb2_grpc as controller_grpc
from millstream_protocol.v1 import raft_pb2 as wire
from millstream_server.local_cluster import NodePlan
from tests.cluster.quorum_target import CLUSTER_ID, QuorumTarget, refusal
from tests.fakes.certificate_authority import Authority
from tests.waiting import wait_until

MIB = 1024 * 1024
STREAM = "/millstream_server.v1.RaftService/SendMessages"
NO_HTTP2 = "the client does not speak HTTP/2"
REPLACED = ("ABORTED", "replaced by a newer stream")


@pytest.fixture(scope="module", params=["tls", "plaintext"])
def target(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[QuorumTarget]:
    folder = tmp_path_factory.mktemp(request.param)
    authority = Authority(folder / "ca") if request.param == "tls" else None
    with QuorumTarget(folder / "cluster", authority) as made:
        yield made


@pytest.fixture(autouse=True)
def nothing_changes(target: QuorumTarget) -> Iterator[None]:
    with target.unchanged():
        yield


def follower_of(target: QuorumTarget) -> int:
    """A voter that is not the leader, so its stream may be replaced briefly."""
    return 1 if target.leader().node_id != 1 else 2


def hello(from_node_id: int, to_node_id: int, cluster_id: str = CLUSTER_ID) -> bytes:
    greeting = wire.RaftHello(
        cluster_id=cluster_id,
        from_node_id=from_node_id,
        to_node_id=to_node_id,
        metadata_versions=own_report(0),
    )
    return wire.SendMessagesRequest(hello=greeting).SerializeToString()


def send(target: QuorumTarget, caller: int, frames: Sequence[bytes]) -> tuple[str, str]:
    """Send frames to the leader on a voter's stream, and return the stream's final status.

    The real voter reconnects after it loses its stream. If its new stream replaces this stream
    before the leader has read the frames, they are sent again.
    """

    def status_unless_replaced() -> tuple[str, str] | None:
        status = send_once(target, caller, frames)
        return None if status == REPLACED else status

    return wait_until(status_unless_replaced, "a stream that the real voter does not replace")


def send_once(target: QuorumTarget, caller: int, frames: Sequence[bytes]) -> tuple[str, str]:
    held = threading.Event()

    def requests() -> Iterator[bytes]:
        yield from frames
        held.wait(10)

    with target.as_node(target.leader(), caller) as channel:
        call = channel.stream_unary(STREAM)
        try:
            with pytest.raises(grpc.RpcError) as caught:
                call(requests(), timeout=10)
        finally:
            held.set()
    code, details = refusal(caught.value)
    return code.name, details


def entries(*commands: bytes) -> bytes:
    """A leader's message with these commands, in a term far ahead."""
    made = [
        wire.RaftEntry(index=1000 + position, term=900, command=command)
        for position, command in enumerate(commands)
    ]
    append = wire.AppendEntries(term=900, commit_index=1, entries=made)
    message = wire.RaftMessage(sender_term=900, append_entries=append)
    batch = wire.RaftMessages(messages=[message])
    return wire.SendMessagesRequest(messages=batch).SerializeToString()


@pytest.mark.parametrize("kind", [2, 3, 4, 0x80], ids=["membership", "version", "unknown", "high"])
def test_a_forged_kind_of_command(target: QuorumTarget, kind: int) -> None:
    leader, caller = target.leader(), follower_of(target)
    forged = bytes([kind]) + b"cos\nsystem\n(S'touch /tmp/owned'\ntR."
    with target.told(leader, "malformed message"):
        code, _ = send(target, caller, [hello(caller, leader.node_id), entries(forged)])
    assert code == "INVALID_ARGUMENT"


def test_bytes_that_are_no_message(target: QuorumTarget) -> None:
    leader, caller = target.leader(), follower_of(target)
    with target.told(leader, "the bytes are not a message"):
        code, _ = send(target, caller, [hello(caller, leader.node_id), b"\xff" * 64])
    assert code == "INVALID_ARGUMENT"


def test_messages_before_any_hello(target: QuorumTarget) -> None:
    with target.told(target.leader(), "a stream must begin with a hello"):
        code, _ = send(target, follower_of(target), [entries(b"\0")])
    assert code == "INVALID_ARGUMENT"


@pytest.mark.parametrize("wrong", ["cluster", "receiver", "no voter"])
def test_a_hello_to_or_from_somebody_else(target: QuorumTarget, wrong: str) -> None:
    leader, caller = target.leader(), follower_of(target)
    greeting = {
        "cluster": hello(caller, leader.node_id, "another"),
        "receiver": hello(caller, caller),
        "no voter": hello(4, leader.node_id),
    }[wrong]
    with target.told(leader, "peer rejected"):
        code, _ = send(target, caller, [greeting])
    assert code == "PERMISSION_DENIED"


def test_an_oversized_frame(target: QuorumTarget) -> None:
    leader, caller = target.leader(), follower_of(target)
    with target.told(leader, "at most 16777216 are accepted"):
        code, details = send(target, caller, [hello(caller, leader.node_id), bytes(17 * MIB)])
    assert code == "INVALID_ARGUMENT"
    assert str(17 * MIB) in details


def test_an_oversized_request_without_a_stream(target: QuorumTarget) -> None:
    with target.as_node(target.leader(), follower_of(target)) as channel:
        stub = controller_grpc.ControllerServiceStub(channel)
        assert stub.DescribeQuorum(controller.DescribeQuorumRequest(), timeout=10).last_index
        call = channel.unary_unary("/millstream_server.v1.ControllerService/DescribeQuorum")
        with pytest.raises(grpc.RpcError) as caught:
            call(bytes(17 * MIB), timeout=10)
    assert refusal(caught.value)[0] is grpc.StatusCode.INVALID_ARGUMENT


def test_stock_pysyncobj_gets_no_answer_and_is_disconnected(target: QuorumTarget) -> None:
    """Such a peer sends its address and then requests a vote, as zlib-compressed pickles."""
    poller = createPoller("auto")
    received: list[object] = []
    closed: list[bool] = []
    leader = target.leader()
    connection = TcpConnection(
        poller,
        onMessageReceived=received.append,
        onDisconnected=lambda: closed.append(True),
        timeout=10,
    )
    greeted = False
    with refusal_told(target, leader):
        assert connection.connect("127.0.0.1", leader.port)
        for _ in range(1000):
            poller.poll(0.05)
            if connection.state == CONNECTION_STATE.CONNECTED and not greeted:
                greeted = True
                connection.send(f"127.0.0.1:{leader.port + 1}")
                connection.send({"type": "request_vote", "term": 900, "last_log_index": 1 << 40})
            if closed:
                break
        connection.disconnect()
    assert greeted
    assert closed
    assert received == []


@pytest.mark.parametrize(
    ("said", "plain"),
    [
        (b"\xff" * 65_536, NO_HTTP2),
        (b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n", "which are sent with POST"),
        (b"\x80\x04\x95" + bytes(64), NO_HTTP2),
    ],
    ids=["noise", "HTTP/1.1", "pickle"],
)
def test_garbage(target: QuorumTarget, said: bytes, plain: str) -> None:
    leader = target.leader()
    with (
        refusal_told(target, leader, plain),
        socket.create_connection(("127.0.0.1", leader.port), timeout=10) as connection,
    ):
        try:
            connection.sendall(said)
            while connection.recv(65_536):
                pass
        except ConnectionError:
            pass


def refusal_told(
    target: QuorumTarget, node: NodePlan, plain: str = NO_HTTP2
) -> contextlib.AbstractContextManager[None]:
    """The node logs why it closes a connection that begins with neither TLS nor HTTP/2."""
    return target.told(node, '"reason": "TLS: ' if target.authority is not None else plain)
