"""Serves one `Replicate` stream, which is one lane of a follower's session."""

import asyncio
import contextlib

import grpc

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.replication.follower_session import FollowerSession
from millstream_server.broker.replication.leader import Hello, Leader
from millstream_server.broker.replication.leader_wire import welcome_message
from millstream_server.broker.replication.transfers import Lane
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import Stream

_HELLO_TIMEOUT_S = 5.0
# The leader stops reading from a follower while this many errors and divergences are waiting to be
# sent to it. Credit does not limit these entries.
_BACKLOG_MAX = 10_000


class ReplicateStream:
    """Passes the follower's requests to its session, and writes the session's messages. At most one
    write to gRPC is in progress at any time."""

    def __init__(self, leader: Leader, caller: Caller) -> None:
        self._leader = leader
        self._caller = caller
        self._written = asyncio.Event()

    async def run(self, stream: Stream) -> None:
        """Serve until the session ends. Raises ServiceError."""
        try:
            async with asyncio.timeout(_HELLO_TIMEOUT_S):
                first = await _read(stream)
        except TimeoutError:
            raise ServiceError(
                Reason.INVALID_REQUEST, "hello: timed out waiting for the first message"
            ) from None
        if first is None:
            return
        hello = _hello(first)
        self._caller.check_is_node(hello.follower_id)
        session = self._leader.open(hello)
        reason = ServiceError(Reason.UNAVAILABLE, "one of the session's two streams was closed")
        try:
            await stream.write(welcome_message(self._leader.node_epoch))
            session.handle(hello.lane, first)
            await self._serve(stream, session, hello.lane)
        except ServiceError as error:
            reason = error
            raise
        finally:
            self._leader.close(session, reason)

    async def _serve(self, stream: Stream, session: FollowerSession, lane: Lane) -> None:
        reading = asyncio.get_running_loop().create_task(self._read_all(stream, session, lane))
        reading.add_done_callback(lambda _: session.wake[lane].set())
        wake = session.wake[lane]
        try:
            while True:
                if session.ended is not None:
                    raise session.ended
                if reading.done():
                    reading.result()  # raises the error that stopped the reader, if any
                    return
                message = session.next_message(lane)
                if message is not None:
                    await stream.write(message)
                    self._written.set()
                    continue
                await wake.wait()
                wake.clear()
        finally:
            reading.cancel()
            with contextlib.suppress(BaseException):
                await reading

    async def _read_all(self, stream: Stream, session: FollowerSession, lane: Lane) -> None:
        while (request := await _read(stream)) is not None:
            session.handle(lane, request)
            while session.backlog >= _BACKLOG_MAX:
                self._written.clear()
                await self._written.wait()


async def _read(stream: Stream) -> pb.ReplicateRequest | None:
    request = await stream.read()
    if request is grpc.aio.EOF:
        return None
    assert isinstance(request, pb.ReplicateRequest)
    return request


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
