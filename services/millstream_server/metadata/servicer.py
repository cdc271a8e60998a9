"""The internal services of a metadata node: ``ControllerService`` and ``RaftService``."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import aclosing
from typing import Any

import grpc

from millstream.v1 import metadata_service_pb2 as public
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import raft_pb2
from millstream_raft.consensus import Consensus, ConsensusStatus
from millstream_raft.membership.members import Membership, membership_message
from millstream_raft.network.transport import RaftServicer
from millstream_server.cluster.serving.public_messages import hydrate_reply
from millstream_server.cluster.session.known_history import check_history
from millstream_server.metadata.controller import Controller
from millstream_server.metadata.image_watchers import ImageWatchers
from millstream_server.metadata.node_liveness import NodeLiveness, NodeSessionStream
from millstream_server.metadata.quorum_changes import QuorumChanges
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.requests import PUBLIC_PACKAGE, unknown_field
from millstream_server.runtime.rpc.rows import MethodRow, RequestStream, ServiceRows


class ControllerServicer:
    """The gRPC service that every metadata node serves."""

    def __init__(
        self,
        controller: Controller,
        liveness: NodeLiveness,
        watchers: ImageWatchers,
        consensus: Consensus,
        changes: QuorumChanges,
        identity: NodeIdentity,
        versions: Callable[[], Mapping[int, str]],
    ) -> None:
        """``versions`` returns the known software versions of the metadata nodes."""
        self._controller = controller
        self._liveness = liveness
        self._watchers = watchers
        self._consensus = consensus
        self._changes = changes
        self._identity = identity
        self._versions = versions

    async def node_session(self, stream: RequestStream, caller: Caller) -> None:
        """Register a node, and acknowledge its heartbeats until its session ends."""
        session: NodeSessionStream | None = None
        ended_here = False
        try:
            first = await stream.read()
            if first is grpc.aio.EOF or first.WhichOneof("kind") != "registration":
                raise ServiceError(
                    Reason.INVALID_REQUEST, "the first message is not a registration"
                )
            caller.check_is_node(first.registration.node_id)
            if self._controller.is_active:  # Only the majority's history stops a node.
                self._check_history(first.registration)
            session, registered = await self._liveness.register(first.registration)
            registered.history_id = self._consensus.status().history_id or 0
            await stream.write(pb.NodeSessionResponse(registered=registered))
            while (request := await _next_request(stream, session)) is not grpc.aio.EOF:
                if request.WhichOneof("kind") != "heartbeat":
                    raise ServiceError(Reason.INVALID_REQUEST, "a later message is not a heartbeat")
                ack = await self._liveness.heartbeat(session, request.heartbeat)
                await stream.write(pb.NodeSessionResponse(heartbeat_ack=ack))
        except ServiceError, GeneratorExit:  # the latter if the event loop is closed
            ended_here = True
            raise
        finally:
            if session is not None:
                self._liveness.closed(session, by_node=not ended_here)

    async def watch_image(
        self, request: pb.WatchImageRequest, caller: Caller
    ) -> AsyncIterator[pb.WatchImageResponse]:
        """Yield a snapshot of the metadata, and then each change of it or of the membership."""
        cluster_id = self._controller.image.cluster_id
        if request.cluster_id and cluster_id and request.cluster_id != cluster_id:
            raise ServiceError(
                Reason.CLUSTER_MISMATCH, f"this is the metadata of cluster {cluster_id}"
            )
        consensus = self._consensus
        sent = None
        async with aclosing(self._watchers.watch(lambda: self._controller.image)) as responses:
            async for response in responses:
                committed = consensus.committed_membership
                if consensus.node_id not in consensus.membership.voters:
                    # This node's image may never change again, but it can point to the voters.
                    yield pb.WatchImageResponse(membership=membership_message(committed))
                    raise ServiceError(Reason.UNAVAILABLE, "the metadata node is not a voter")
                self._check_history(request)
                if committed != sent:
                    response.membership.CopyFrom(membership_message(sent := committed))
                yield response

    def _check_history(self, request: pb.Registration | pb.WatchImageRequest) -> None:
        if request.HasField("history_id"):
            status = self._consensus.status()
            check_history(request.node_id, request.history_id, status.node_id, status.history_id)

    async def read_barrier(
        self, request: pb.ReadBarrierRequest, caller: Caller
    ) -> pb.ReadBarrierResponse:
        """Return a metadata version that includes every acknowledged write."""
        return pb.ReadBarrierResponse(version=await self._controller.read_barrier())

    async def execute(self, request: pb.ExecuteRequest, caller: Caller) -> pb.ExecuteResponse:
        """Execute a metadata write."""
        _check_sender(request, caller)
        _check_known(request)
        response = await self._controller.execute(request)
        hydrate_reply(response, self._controller.image)
        return response

    async def describe_quorum(
        self, request: pb.DescribeQuorumRequest, caller: Caller
    ) -> pb.DescribeQuorumResponse:
        """Return this node's view of the quorum."""
        consensus = self._consensus
        status = consensus.status()
        membership = consensus.membership
        quorum = _quorum_message(status, membership, self._versions())
        quorum.metadata_version = self._controller.image.metadata_version
        quorum.metadata_version_held_back_by.extend(map(str, self._controller.version_limits()))
        return pb.DescribeQuorumResponse(
            quorum=quorum,
            cluster_id=self._identity.cluster_id,
            last_index=status.last_index,
            unheard_node_ids=sorted(status.unseen),
            membership=membership_message(membership),
            initial_voter_ids=sorted(consensus.initial_voter_ids),
            node_id=status.node_id,
            advertised_address=self._identity.reachable_address,
            is_blank=status.history_id is None,
            raises_version_at_start=True,
        )

    async def alter_quorum(
        self, request: pb.AlterQuorumRequest, caller: Caller
    ) -> pb.AlterQuorumResponse:
        """Add, remove or move a member of the quorum."""
        if sentence := unknown_field(request.change):
            raise ServiceError(Reason.UNSUPPORTED, sentence)
        return pb.AlterQuorumResponse(result=await self._changes.alter(request.change))

    async def supersede_folder(
        self, request: pb.SupersedeFolderRequest, caller: Caller
    ) -> pb.SupersedeFolderResponse:
        """Make the quorum reject the present folder of a voter whose disk will be replaced."""
        caller.check_is_node(request.node_id)
        await self._changes.supersede_folder(request.node_id)
        return pb.SupersedeFolderResponse()


def _check_sender(request: pb.ExecuteRequest, caller: Caller) -> None:
    """Raises ServiceError if a request acts for a node other than its sender. A field of the
    message does not prove which node sent it (CVE-2018-1288)."""
    kind = request.WhichOneof("kind")
    if kind in (
        "alter_partitions",
        "report_recovered_logs",
        "report_damaged_logs",
        "report_handovers",
        "report_trims",
        "commit_archive_pointers",
    ):
        caller.check_is_node(getattr(request, kind).node_id)


def _check_known(request: pb.ExecuteRequest) -> None:
    """Raises ServiceError if a newer node accepted a client's request with a field unknown here."""
    for write in request.topic_batch.writes:
        _check_known(write)
    kind = request.WhichOneof("kind")
    asked = getattr(request, kind) if kind else None
    if asked is not None and asked.DESCRIPTOR.file.package == PUBLIC_PACKAGE:
        sentence = unknown_field(asked)
        if sentence:
            raise ServiceError(Reason.UNSUPPORTED, sentence)


async def _next_request(stream: RequestStream, session: NodeSessionStream) -> Any:
    """Read the next message. Raises ServiceError if the controller ends the session first."""
    reading = asyncio.get_running_loop().create_task(stream.read())
    try:
        waited: set[asyncio.Future[Any]] = {reading, session.ended}
        await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
        if session.ended.done():
            raise session.ended.result()
        return reading.result()
    finally:
        reading.cancel()


def _internal(method: str, handler: Callable[[Any, Any, Caller], Any]) -> MethodRow:
    return MethodRow(method, handler, Operation.CLUSTER_ACTION, always(CLUSTER))


def _quorum_message(
    status: ConsensusStatus, membership: Membership, versions: Mapping[int, str]
) -> public.DescribeQuorumResponse:
    """The leader, and the progress of each member. ``versions`` has their software versions."""

    def described(members: Mapping[int, str]) -> Iterator[public.QuorumNode]:
        for node_id, address in sorted(members.items()):
            node = public.QuorumNode(
                node_id=node_id, address=address, version=versions.get(node_id, "")
            )
            other = status.voters.get(node_id) or status.learners.get(node_id)
            node.connected = node_id == status.node_id or (other is not None and other.is_up)
            if node_id == status.node_id:
                node.last_index = status.last_index
            elif other is not None and status.is_leader and other.match_index:
                # A new leader starts each match index at 0, until the member confirms an entry.
                node.last_index = other.match_index
            if status.is_leader and node.HasField("last_index"):
                node.lag = max(0, status.last_index - node.last_index)
            yield node

    return public.DescribeQuorumResponse(
        leader_id=status.leader_id,
        term=status.term,
        commit_index=status.commit_index,
        nodes=described(membership.voters),
        learners=described(membership.learners),
    )


CONTROLLER_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["ControllerService"],
    _internal("NodeSession", ControllerServicer.node_session),
    _internal("WatchImage", ControllerServicer.watch_image),
    _internal("ReadBarrier", ControllerServicer.read_barrier),
    _internal("Execute", ControllerServicer.execute),
    _internal("DescribeQuorum", ControllerServicer.describe_quorum),
    _internal("AlterQuorum", ControllerServicer.alter_quorum),
    _internal("SupersedeFolder", ControllerServicer.supersede_folder),
)
RAFT_SERVICE = ServiceRows(
    raft_pb2.DESCRIPTOR.services_by_name["RaftService"],
    _internal("SendMessages", RaftServicer.send_messages),
)
