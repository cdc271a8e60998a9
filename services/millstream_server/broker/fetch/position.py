"""Validates a consumer's fetch position (KIP-320, and invariant 18, visibility)."""

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.replica import Replica


class TruncatedLog(ServiceError):
    """Records that the consumer has read are no longer in this log. It diverges at ``offset``."""

    def __init__(self, offset: int, position: pb.FetchPosition) -> None:
        super().__init__(
            Reason.LOG_TRUNCATED,
            f"the log was truncated at offset {offset}, below the fetch offset {position.offset}",
        )
        self.offset = offset


def check_position(replica: Replica, position: pb.FetchPosition) -> None:
    """Raise ServiceError if this replica cannot serve the position, because the epoch is wrong, the
    log was truncated, or the offset is out of range."""
    replica.check_fetchable(position.leader_epoch if position.HasField("leader_epoch") else None)
    if position.HasField("last_epoch"):
        truncated = replica.truncated_offset(position.last_epoch, position.offset)
        if truncated is not None:
            raise TruncatedLog(truncated, position)
    replica.check_offset(position.offset)
