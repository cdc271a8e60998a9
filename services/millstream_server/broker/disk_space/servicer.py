"""`DiskService`: a leader acts for a replica whose broker is short of disk space."""

import structlog

from millstream_metadata.topics.topic_config import TopicSettings
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import disk_service_pb2 as pb
from millstream_server.broker.admin.offsets import Offsets
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows

_log = structlog.get_logger()


def is_limited(context: BrokerContext, replica: Replica) -> bool:
    """Return True if a disk limit may delete this replica's records."""
    return not replica.internal and is_limited_topic(context, replica.state.topic, replica.settings)


def is_limited_topic(context: BrokerContext, name: str, settings: TopicSettings) -> bool:
    """Return True if a disk limit may delete the records of a user's topic. Those of a tiered topic
    are evicted instead, once they are archived."""
    is_kept = settings.cleanup_compact or settings.tiering or settings.protecting_queues
    return not is_kept and context.config.log_topics.includes(name)


class DiskServicer:
    """Serves the requests of followers, and those of this broker's own disk limit."""

    def __init__(self, replicas: Replicas, offsets: Offsets) -> None:
        self._offsets = offsets
        self._replicas = replicas
        self._context = replicas.context

    async def reject_topics(
        self, request: pb.RejectTopicsRequest, caller: Caller
    ) -> pb.RejectTopicsResponse:
        """Reject the topics that fill a follower's disk."""
        self._context.disk.note_follower(request.node_id, frozenset(request.topic_ids))
        return pb.RejectTopicsResponse()

    async def delete_oldest(
        self, request: pb.DeleteOldestRequest, caller: Caller | None
    ) -> pb.DeleteOldestResponse:
        """Delete the oldest records of a partition that this broker leads."""
        context = self._context
        context.check_session()
        replica = self._replicas.find(request.topic_id, request.partition)
        state = replica.state
        state.check_epoch(request.leader_epoch)
        if request.node_id not in state.replicas or not is_limited(context, replica):
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"the partition is not in a log topic with a replica on broker {request.node_id}",
            )
        before = min(request.before_offset, state.high_watermark)
        if (count := before - replica.log.start_offset) > 0:
            _log.warning(
                "deleting the oldest records, because a broker exceeds its disk limit",
                topic=state.topic,
                partition=state.number,
                broker_id=request.node_id,
                start_offset=before,
                record_count=count,
            )
            await self._offsets.delete_in_isr(replica, before)
        return pb.DeleteOldestResponse()


DISK_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["DiskService"],
    MethodRow(
        "RejectTopics", DiskServicer.reject_topics, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow(
        "DeleteOldest", DiskServicer.delete_oldest, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
)
