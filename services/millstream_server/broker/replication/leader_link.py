"""A follower's connection to one leader. It reconnects while any partition follows that leader."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

import grpc
import structlog

from millstream.shared.backoff import Backoff
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import replication_service_pb2 as pb
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replication.followed_partition import FollowedPartition
from millstream_server.broker.replication.follower_lane import FollowerLane
from millstream_server.runtime.rpc.errors import error_of
from millstream_server.runtime.rpc.outlet import Outlet

if TYPE_CHECKING:
    from millstream_protocol.v1 import replication_service_pb2_grpc as pb_grpc

_log = structlog.get_logger()
_FIRST_RETRY_MS = 20
_RETRY_MS_MAX = 1_000
# The most positions per message, which keeps a message far below the size limit.
_POSITIONS_MAX = 2_000
# The reasons with which a node rejects a hello that is meant for another node.
_WRONG_NODE = frozenset({Reason.INVALID_REQUEST, Reason.CLUSTER_MISMATCH})

Connect = Callable[[int], "pb_grpc.ReplicationServiceAsyncStub"]
Disconnect = Callable[[int], None]


class LeaderLink:
    """Runs the two streams of a replication session, and implements ``LeaderSession``. All methods
    run on the event loop."""

    def __init__(
        self,
        leader_id: int,
        context: BrokerContext,
        cluster_id: str,
        connect: Connect,
        disconnect: Disconnect,
        random: Random,
    ) -> None:
        """``connect`` returns a node's stub, or raises ServiceError if its address is unknown.
        ``disconnect`` closes the connection that the node's stubs use."""
        self.leader_id = leader_id
        self._context = context
        self._cluster_id = cluster_id
        self._connect = connect
        self._close_connection = disconnect
        self._random = random
        self._followed: dict[tuple[bytes, int], FollowedPartition] = {}
        self._connected = False
        self._rounds = 0
        # Partitions with something to report, oldest first.
        self._dirty: OrderedDict[FollowedPartition, None] = OrderedDict()
        self._left: list[pb.FollowerPosition] = []
        # The lanes of the current session. A write that finishes after its session has ended
        # returns its credit to that session's lane, not to these.
        self._tail, self._catch_up = self._new_lanes()
        # This broker's node epoch when the session was opened.
        self._node_epoch = 0
        self._task: asyncio.Task[None] | None = None

    @property
    def idle(self) -> bool:
        """True if no partition is replicated from this leader."""
        return not self._followed

    # Partitions

    def follow(self, followed: FollowedPartition) -> None:
        """Replicate a partition. This replaces its replication in an earlier leader epoch."""
        self._followed[followed.key] = followed
        if self._task is None:
            self._task = asyncio.create_task(self._run(), name=f"follow-node-{self.leader_id}")
        elif self._connected:
            followed.attach(self)

    def leave(self, followed: FollowedPartition) -> None:
        """Stop replicating a partition."""
        if self._followed.get(followed.key) is not followed:
            return
        del self._followed[followed.key]
        self.stop_pushes(followed)
        followed.detach()

    def stop_pushes(self, followed: FollowedPartition) -> None:
        """Ask the leader to send no records of a partition until its next round."""
        self._dirty.pop(followed, None)
        if self._connected:
            topic_id, number = followed.key
            self._left.append(
                pb.FollowerPosition(
                    topic_id=topic_id,
                    partition=number,
                    leader_epoch=followed.leader_epoch,
                    leave=True,
                )
            )
            self._tail.wake()

    def check_node_epoch(self) -> None:
        """Open a new session if this broker has registered again, with a new node epoch."""
        if self._connected and self._node_epoch != self._context.cluster.node_epoch:
            self._restart()

    def _restart(self) -> None:
        if self._task is not None:
            self._task.cancel()
        self._disconnect()
        self._task = asyncio.create_task(self._run(), name=f"follow-node-{self.leader_id}")

    async def close(self) -> None:
        """Close the session."""
        task = self._task
        self._task = None
        self._disconnect()
        if task is not None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    # Session

    def next_round(self) -> int:
        """Return a round number that is unique within the session."""
        self._rounds += 1
        return self._rounds

    def report_soon(self, followed: FollowedPartition) -> None:
        """Include the partition's position in the next message to the leader."""
        self._dirty[followed] = None
        self._tail.wake()

    def _new_lanes(self) -> tuple[FollowerLane, FollowerLane]:
        config = self._context.config
        return (
            FollowerLane(config.replica_tail_credit_bytes),
            FollowerLane(config.replica_catch_up_credit_bytes, bulk=True),
        )

    # Streams

    async def _run(self) -> None:
        backoff = Backoff(_FIRST_RETRY_MS, _RETRY_MS_MAX)
        while True:
            try:
                await self._hold_session()
                reason = "the leader closed the session"
            except (grpc.aio.AioRpcError, ServiceError) as error:
                failure = error if isinstance(error, ServiceError) else error_of(error)
                reason = str(failure)
                if not self._connected and failure.reason in _WRONG_NODE:
                    # An outdated DNS record can lead to the node that now has the leader's former
                    # IP address. Only a new connection resolves the name again.
                    self._close_connection(self.leader_id)
            except Exception as error:  # noqa: BLE001 - a bad response must not stop replication
                _log.exception("replication from a leader failed", leader_id=self.leader_id)
                reason = type(error).__name__
            if self._connected:
                backoff.reset()
                _log.info("connection to a leader closed", leader_id=self.leader_id, reason=reason)
            else:
                _log.debug("leader is unreachable", leader_id=self.leader_id, reason=reason)
            self._disconnect()
            await asyncio.sleep(backoff.next_s() * (0.5 + self._random.random()))

    def _disconnect(self) -> None:
        self._connected = False
        self._dirty.clear()
        self._left.clear()
        for followed in self._followed.values():
            followed.detach()

    async def _hold_session(self) -> None:
        """Open both streams and run them until one of them closes. Raises the error that closed
        it."""
        stub = self._connect(self.leader_id)
        self._node_epoch = self._context.cluster.node_epoch
        session_id = self._random.getrandbits(63)
        self._tail, self._catch_up = self._new_lanes()
        calls = {lane: stub.Replicate() for lane in (self._tail, self._catch_up)}
        tasks: list[asyncio.Task[None]] = []
        try:
            for lane, call in calls.items():
                await self._handshake(call, lane, session_id)
            self._connected = True
            for followed in tuple(self._followed.values()):
                followed.attach(self)
            for lane, call in calls.items():
                tasks.append(asyncio.create_task(self._serve(call, lane)))
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                if task.done():
                    task.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            for call in calls.values():
                call.cancel()

    async def _handshake(self, call: Any, lane: FollowerLane, session_id: int) -> None:
        hello = pb.ReplicationHello(
            cluster_id=self._cluster_id,
            follower_id=self._context.node_id,
            follower_epoch=self._node_epoch,
            leader_id=self.leader_id,
            session_id=session_id,
            lane=pb.REPLICATION_LANE_CATCH_UP if lane.bulk else pb.REPLICATION_LANE_TAIL,
        )
        with suppress(asyncio.InvalidStateError):  # the call has ended, and reading raises why
            await call.write(pb.ReplicateRequest(hello=hello, credit_bytes=lane.credit_bytes))
        welcome = await call.read()
        if welcome is grpc.aio.EOF:
            raise ServiceError(
                Reason.UNAVAILABLE, f"node {self.leader_id} closed the session during the handshake"
            )
        if not welcome.HasField("welcome"):
            raise ServiceError(
                Reason.INTERNAL, "the leader did not respond to the hello with a welcome"
            )

    async def _serve(self, call: Any, lane: FollowerLane) -> None:
        outlet = Outlet(call, self._context.soon, partial(self._next_request, lane))
        lane.wake = outlet.wake
        async with outlet.open():
            await call.read_each(partial(self._context.soon.after, partial(self._take, lane)))
        raise ServiceError(Reason.UNAVAILABLE, f"node {self.leader_id} closed the session")

    def _take(self, lane: FollowerLane, response: pb.ReplicateResponse) -> None:
        for push in response.partitions[:]:  # a list is cheaper to iterate
            followed = self._followed.get((push.topic_id, push.partition))
            if followed is None:
                lane.give_back(len(push.frames))
            else:
                followed.take(push, lane)

    def _next_request(self, lane: FollowerLane) -> pb.ReplicateRequest | None:
        credit_bytes = lane.take_credit()
        request = pb.ReplicateRequest(credit_bytes=credit_bytes)
        positions = request.positions
        if lane is self._tail:
            if self._left:
                positions.extend(self._left)
                self._left = []
            while self._dirty and len(positions) < _POSITIONS_MAX:
                self._dirty.popitem(last=False)[0].add_position(positions)
            if self._dirty:
                lane.wake()
        return request if credit_bytes or positions else None
