"""`ResumeArchiving`: served here or forwarded to the leader of the partition."""

from typing import TYPE_CHECKING

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.forwarding.routing import Routing
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.cluster.node_calls import unless_fenced
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.forwarding import forward

if TYPE_CHECKING:
    from millstream_server.archive.broker.archiving.archiver import Archiver

_KEPT_ARCHIVE = (
    "The archive still has records of this cluster, so it was kept, and its marker was written "
    "again. `millstream health` reports missing objects as brokers find them."
)


class ResumeHandler:
    """Lets an operator continue the uploads of a partition whose archive contradicts its log."""

    def __init__(
        self, replicas: Replicas, routing: Routing, peers: Peers, archiver: "Archiver | None"
    ) -> None:
        """``archiver`` is None on a broker without an archive, which can still forward calls."""
        self._archiver = archiver
        self._replicas = replicas
        self._routing = routing
        self._peers = peers

    async def resume(
        self, request: pb.ResumeArchivingRequest, caller: Caller
    ) -> pb.ResumeArchivingResponse:
        """Resume the uploads if they have stopped. Raises ServiceError."""
        context = self._replicas.context
        routing = self._routing
        await routing.catch_up([(request.topic, [request.partition])])
        topic = routing.topic(request.topic)
        leader_id = routing.remote_leader(topic, request.partition, request.forwarded)
        if leader_id is not None:
            call = forward(
                self._peers.stub(routing.image, leader_id).ResumeArchiving,
                pb.ResumeArchivingRequest(
                    topic=topic.name,
                    partition=request.partition,
                    forwarded=True,
                    archive_is_lost=request.archive_is_lost,
                ),
                caller,
                context.config.forward_timeout_ms / 1000,
            )
            return await unless_fenced(call, leader_id, lambda: routing.image)
        if self._archiver is None:
            raise ServiceError(
                Reason.INVALID_CONFIG, f"the leader, broker {context.node_id}, has no archive.url"
            )
        await context.cluster.read_barrier()  # Another broker may have replaced the archive.
        replica = self._replicas.find(topic.topic_id, request.partition)
        replica.check_readable()
        is_kept = request.archive_is_lost and not await self._archiver.archive.replace_lost()
        outcome = await self._archiver.resume(replica.log.key)
        if is_kept:
            outcome = f"{_KEPT_ARCHIVE} {outcome}".rstrip()
        return pb.ResumeArchivingResponse(outcome=outcome)
