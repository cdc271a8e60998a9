"""The isolation levels of readers, and how each protocol names them."""

from enum import Enum

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError


class Isolation(Enum):
    """Which records of transactions a client reads. The values are Kafka's."""

    #: All records below the high watermark.
    READ_UNCOMMITTED = 0
    #: The records below the last stable offset, except those of aborted transactions.
    READ_COMMITTED = 1


READ_UNCOMMITTED = Isolation.READ_UNCOMMITTED
READ_COMMITTED = Isolation.READ_COMMITTED

_GRPC_LEVELS: dict[int, Isolation] = {
    pb.ISOLATION_LEVEL_UNSPECIFIED: READ_COMMITTED,
    pb.ISOLATION_LEVEL_READ_UNCOMMITTED: READ_UNCOMMITTED,
    pb.ISOLATION_LEVEL_READ_COMMITTED: READ_COMMITTED,
}
_KAFKA_LEVELS = {isolation.value: isolation for isolation in Isolation}


def grpc_isolation(level: int) -> Isolation:
    """Return the isolation level of a gRPC request. Raises ServiceError INVALID_REQUEST."""
    if level not in _GRPC_LEVELS:
        raise _unknown(level)
    return _GRPC_LEVELS[level]


def kafka_isolation(level: int) -> Isolation:
    """Return the isolation level of a Kafka request. Raises ServiceError INVALID_REQUEST."""
    if level not in _KAFKA_LEVELS:
        raise _unknown(level)
    return _KAFKA_LEVELS[level]


def _unknown(level: int) -> ServiceError:
    return ServiceError(Reason.INVALID_REQUEST, f"isolation_level: there is no level {level}")
