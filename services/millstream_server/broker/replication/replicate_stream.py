"""Serves one `Replicate` stream, which is one lane of a follower's session."""

import asyncio
from functools import partial

import grpc

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.replication.leader import Hello, Leader
from millstream_server.broker.replication.leader_wire import welcome_message
from millstream_server.broker.replication.transfers import Lane
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.outlet import Outlet
from millstream_server.runtime.rpc.rows import RequestStream
from millstream_server.runtime.system.soon import Soon

_HELLO_TIMEOUT_S = 5.0


async def serve_lane(leader: Leader, stream: RequestStream, caller: Caller, soon: Soon) -> None:
    """Pass a follower's requests to its session, and send the session's messages, until the session
    ends. Raises ServiceError."""
    try:
        async with asyncio.timeout(_HELLO_TIMEOUT_S):
            first = await stream.read()
    except TimeoutError:
        raise ServiceError(
            Reason.INVALID_REQUEST, "hello: timed out waiting for the first message"
        ) from None
    if first is grpc.aio.EOF:
        return
    hello = _hello(first)
    caller.check_is_node(hello.follower_id)
    session = leader.open(hello)
    lane = hello.lane
    outlet = Outlet(stream, soon, partial(session.next_message, lane))
    reason = ServiceError(Reason.UNAVAILABLE, "one of the session's two streams was closed")
    try:
        async with outlet.open():
            stream.write_now(welcome_message(leader.node_epoch))
            session.connect(lane, outlet.wake, outlet.fail)
            session.handle(lane, first)
            while await stream.read_each(partial(soon.after, partial(session.handle, lane))):
                await outlet.until(lambda: not session.is_backed_up)
    except ServiceError as error:
        reason = error
        raise
    finally:
        leader.close(session, reason)


def _hello(request: pb.ReplicateRequest) -> Hello:
    if not request.HasField("hello"):
        raise ServiceError(Reason.INVALID_REQUEST, "hello: required in the first message")
    hello = request.hello
    try:
        lane = Lane(hello.lane)
    except ValueError:
        raise ServiceError(Reason.INVALID_REQUEST, f"lane: unknown value {hello.lane}") from None
    return Hello(
        cluster_id=hello.cluster_id,
        follower_id=hello.follower_id,
        follower_epoch=hello.follower_epoch,
        leader_id=hello.leader_id,
        session_id=hello.session_id,
        lane=lane,
    )
