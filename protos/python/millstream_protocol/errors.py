"""The error that fails a request, and the table of its reasons.

Every layer raises ``ServiceError``, from the metadata state machine to the protocol adapters. An
adapter finds the status or error code of its protocol in the row of the error's ``Reason``.
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import Self

from google.rpc import code_pb2 as Grpc

from millstream.v1 import errors_pb2
from millstream_protocol.kafka_error_codes import ErrorCode as Kafka
from millstream_protocol.shortening import DETAIL_BYTES_MAX, shortened

_PREFIX = "ERROR_REASON_"
_NEVER = errors_pb2.RETRY_ADVICE_NEVER
_LATER = errors_pb2.RETRY_ADVICE_LATER
_AFTER_REFRESH = errors_pb2.RETRY_ADVICE_AFTER_REFRESH
_INDETERMINATE = True


class Reason(StrEnum):
    """Why a request failed. ``errors.proto`` describes each reason, and the value of a member is
    its name in that file without the prefix.

    If Kafka has no equivalent error, the row has a code that makes Kafka's clients react correctly.
    An adapter may choose a different code for a request that has its own code for the case.
    """

    grpc_code: int
    kafka_code: Kafka
    # Whether and when a client should retry.
    retry: errors_pb2.RetryAdvice.ValueType
    # True if the change may have taken effect although the request failed (invariant 39).
    indeterminate: bool
    # The value for the ``error`` field of a message.
    number: errors_pb2.ErrorReason.ValueType

    def __new__(
        cls,
        name: str,
        grpc_code: int = Grpc.UNKNOWN,
        kafka_code: Kafka = Kafka.UNKNOWN_SERVER_ERROR,
        retry: errors_pb2.RetryAdvice.ValueType = _NEVER,
        indeterminate: bool = False,
    ) -> Self:
        """Create the member for one row."""
        reason = str.__new__(cls, name)
        reason._value_ = name
        reason.grpc_code = grpc_code
        reason.kafka_code = kafka_code
        reason.retry = retry
        reason.indeterminate = indeterminate
        reason.number = getattr(errors_pb2, _PREFIX + name, errors_pb2.ERROR_REASON_INTERNAL)
        return reason

    # fmt: off
    INVALID_REQUEST = "INVALID_REQUEST", Grpc.INVALID_ARGUMENT, Kafka.INVALID_REQUEST, _NEVER
    UNKNOWN_TOPIC = "UNKNOWN_TOPIC", Grpc.NOT_FOUND, Kafka.UNKNOWN_TOPIC_OR_PARTITION, _AFTER_REFRESH
    UNKNOWN_PARTITION = "UNKNOWN_PARTITION", Grpc.NOT_FOUND, Kafka.UNKNOWN_TOPIC_OR_PARTITION, _AFTER_REFRESH
    TOPIC_ALREADY_EXISTS = "TOPIC_ALREADY_EXISTS", Grpc.ALREADY_EXISTS, Kafka.TOPIC_ALREADY_EXISTS, _NEVER
    INVALID_TOPIC_NAME = "INVALID_TOPIC_NAME", Grpc.INVALID_ARGUMENT, Kafka.INVALID_TOPIC_EXCEPTION, _NEVER
    INVALID_PARTITION_COUNT = "INVALID_PARTITION_COUNT", Grpc.INVALID_ARGUMENT, Kafka.INVALID_PARTITIONS, _NEVER
    INVALID_REPLICATION_FACTOR = "INVALID_REPLICATION_FACTOR", Grpc.INVALID_ARGUMENT, Kafka.INVALID_REPLICATION_FACTOR, _NEVER
    INVALID_CONFIG = "INVALID_CONFIG", Grpc.INVALID_ARGUMENT, Kafka.INVALID_CONFIG, _NEVER
    NOT_LEADER = "NOT_LEADER", Grpc.FAILED_PRECONDITION, Kafka.NOT_LEADER_OR_FOLLOWER, _AFTER_REFRESH
    LEADER_NOT_AVAILABLE = "LEADER_NOT_AVAILABLE", Grpc.UNAVAILABLE, Kafka.LEADER_NOT_AVAILABLE, _AFTER_REFRESH
    FENCED_LEADER_EPOCH = "FENCED_LEADER_EPOCH", Grpc.FAILED_PRECONDITION, Kafka.FENCED_LEADER_EPOCH, _AFTER_REFRESH
    UNKNOWN_LEADER_EPOCH = "UNKNOWN_LEADER_EPOCH", Grpc.FAILED_PRECONDITION, Kafka.UNKNOWN_LEADER_EPOCH, _AFTER_REFRESH
    NOT_ENOUGH_REPLICAS = "NOT_ENOUGH_REPLICAS", Grpc.UNAVAILABLE, Kafka.NOT_ENOUGH_REPLICAS, _LATER
    NOT_ENOUGH_REPLICAS_AFTER_APPEND = "NOT_ENOUGH_REPLICAS_AFTER_APPEND", Grpc.UNAVAILABLE, Kafka.NOT_ENOUGH_REPLICAS_AFTER_APPEND, _LATER, _INDETERMINATE
    RECORD_TOO_LARGE = "RECORD_TOO_LARGE", Grpc.INVALID_ARGUMENT, Kafka.MESSAGE_TOO_LARGE, _NEVER
    REQUEST_TOO_LARGE = "REQUEST_TOO_LARGE", Grpc.INVALID_ARGUMENT, Kafka.MESSAGE_TOO_LARGE, _NEVER
    CORRUPT_BATCH = "CORRUPT_BATCH", Grpc.INVALID_ARGUMENT, Kafka.CORRUPT_MESSAGE, _NEVER
    UNSUPPORTED_CODEC = "UNSUPPORTED_CODEC", Grpc.INVALID_ARGUMENT, Kafka.UNSUPPORTED_COMPRESSION_TYPE, _NEVER
    OFFSET_OUT_OF_RANGE = "OFFSET_OUT_OF_RANGE", Grpc.OUT_OF_RANGE, Kafka.OFFSET_OUT_OF_RANGE, _NEVER
    OFFSET_NOT_AVAILABLE = "OFFSET_NOT_AVAILABLE", Grpc.UNAVAILABLE, Kafka.OFFSET_NOT_AVAILABLE, _LATER
    LOG_TRUNCATED = "LOG_TRUNCATED", Grpc.DATA_LOSS, Kafka.UNKNOWN_SERVER_ERROR, _NEVER
    OUT_OF_ORDER_SEQUENCE = "OUT_OF_ORDER_SEQUENCE", Grpc.FAILED_PRECONDITION, Kafka.OUT_OF_ORDER_SEQUENCE_NUMBER, _NEVER
    DUPLICATE_SEQUENCE = "DUPLICATE_SEQUENCE", Grpc.ALREADY_EXISTS, Kafka.DUPLICATE_SEQUENCE_NUMBER, _NEVER
    UNKNOWN_PRODUCER = "UNKNOWN_PRODUCER", Grpc.FAILED_PRECONDITION, Kafka.UNKNOWN_PRODUCER_ID, _NEVER
    INVALID_PRODUCER_EPOCH = "INVALID_PRODUCER_EPOCH", Grpc.FAILED_PRECONDITION, Kafka.INVALID_PRODUCER_EPOCH, _NEVER
    THROTTLED = "THROTTLED", Grpc.RESOURCE_EXHAUSTED, Kafka.REQUEST_TIMED_OUT, _LATER
    TIMED_OUT = "TIMED_OUT", Grpc.DEADLINE_EXCEEDED, Kafka.REQUEST_TIMED_OUT, _LATER, _INDETERMINATE
    NODE_SHUTTING_DOWN = "NODE_SHUTTING_DOWN", Grpc.UNAVAILABLE, Kafka.NOT_LEADER_OR_FOLLOWER, _AFTER_REFRESH
    STORAGE_ERROR = "STORAGE_ERROR", Grpc.INTERNAL, Kafka.KAFKA_STORAGE_ERROR, _LATER, _INDETERMINATE
    DISK_FULL = "DISK_FULL", Grpc.RESOURCE_EXHAUSTED, Kafka.KAFKA_STORAGE_ERROR, _LATER
    LOG_DAMAGED = "LOG_DAMAGED", Grpc.DATA_LOSS, Kafka.KAFKA_STORAGE_ERROR, _NEVER
    NOT_CONTROLLER = "NOT_CONTROLLER", Grpc.FAILED_PRECONDITION, Kafka.NOT_CONTROLLER, _LATER
    QUORUM_UNAVAILABLE = "QUORUM_UNAVAILABLE", Grpc.UNAVAILABLE, Kafka.REQUEST_TIMED_OUT, _LATER, _INDETERMINATE
    UNKNOWN_SESSION = "UNKNOWN_SESSION", Grpc.FAILED_PRECONDITION, Kafka.UNKNOWN_SERVER_ERROR, _NEVER
    VERSION_CONFLICT = "VERSION_CONFLICT", Grpc.ABORTED, Kafka.UNKNOWN_SERVER_ERROR, _LATER
    STALE_NODE_EPOCH = "STALE_NODE_EPOCH", Grpc.FAILED_PRECONDITION, Kafka.UNKNOWN_SERVER_ERROR, _AFTER_REFRESH
    NODE_ID_IN_USE = "NODE_ID_IN_USE", Grpc.ALREADY_EXISTS, Kafka.UNKNOWN_SERVER_ERROR, _NEVER
    CLUSTER_MISMATCH = "CLUSTER_MISMATCH", Grpc.FAILED_PRECONDITION, Kafka.UNKNOWN_SERVER_ERROR, _NEVER
    NOT_COORDINATOR = "NOT_COORDINATOR", Grpc.FAILED_PRECONDITION, Kafka.NOT_COORDINATOR, _AFTER_REFRESH
    COORDINATOR_LOADING = "COORDINATOR_LOADING", Grpc.UNAVAILABLE, Kafka.COORDINATOR_LOAD_IN_PROGRESS, _LATER
    UNKNOWN_MEMBER = "UNKNOWN_MEMBER", Grpc.NOT_FOUND, Kafka.UNKNOWN_MEMBER_ID, _NEVER
    FENCED_MEMBER_EPOCH = "FENCED_MEMBER_EPOCH", Grpc.FAILED_PRECONDITION, Kafka.FENCED_MEMBER_EPOCH, _NEVER
    STALE_MEMBER_EPOCH = "STALE_MEMBER_EPOCH", Grpc.FAILED_PRECONDITION, Kafka.STALE_MEMBER_EPOCH, _LATER
    FENCED_INSTANCE = "FENCED_INSTANCE", Grpc.FAILED_PRECONDITION, Kafka.FENCED_INSTANCE_ID, _NEVER
    UNRELEASED_INSTANCE = "UNRELEASED_INSTANCE", Grpc.FAILED_PRECONDITION, Kafka.UNRELEASED_INSTANCE_ID, _LATER
    INVALID_GROUP_ID = "INVALID_GROUP_ID", Grpc.INVALID_ARGUMENT, Kafka.INVALID_GROUP_ID, _NEVER
    UNKNOWN_GROUP = "UNKNOWN_GROUP", Grpc.NOT_FOUND, Kafka.GROUP_ID_NOT_FOUND, _NEVER
    GROUP_NOT_EMPTY = "GROUP_NOT_EMPTY", Grpc.FAILED_PRECONDITION, Kafka.NON_EMPTY_GROUP, _NEVER
    GROUP_FULL = "GROUP_FULL", Grpc.RESOURCE_EXHAUSTED, Kafka.GROUP_MAX_SIZE_REACHED, _NEVER
    NO_COMMITTED_OFFSET = "NO_COMMITTED_OFFSET", Grpc.NOT_FOUND, Kafka.UNKNOWN_SERVER_ERROR, _NEVER
    UNSUPPORTED = "UNSUPPORTED", Grpc.UNIMPLEMENTED, Kafka.UNSUPPORTED_VERSION, _NEVER
    PERMISSION_DENIED = "PERMISSION_DENIED", Grpc.PERMISSION_DENIED, Kafka.CLUSTER_AUTHORIZATION_FAILED, _NEVER
    UNAVAILABLE = "UNAVAILABLE", Grpc.UNAVAILABLE, Kafka.REQUEST_TIMED_OUT, _LATER, _INDETERMINATE
    INTERNAL_TOPIC = "INTERNAL_TOPIC", Grpc.PERMISSION_DENIED, Kafka.INVALID_TOPIC_EXCEPTION, _NEVER
    UNSUPPORTED_ASSIGNOR = "UNSUPPORTED_ASSIGNOR", Grpc.INVALID_ARGUMENT, Kafka.UNSUPPORTED_ASSIGNOR, _NEVER
    INVALID_COMMIT_OFFSET = "INVALID_COMMIT_OFFSET", Grpc.INVALID_ARGUMENT, Kafka.UNKNOWN_SERVER_ERROR, _NEVER
    UNKNOWN_NODE = "UNKNOWN_NODE", Grpc.NOT_FOUND, Kafka.BROKER_ID_NOT_REGISTERED, _NEVER
    NODE_IN_USE = "NODE_IN_USE", Grpc.FAILED_PRECONDITION, Kafka.UNKNOWN_SERVER_ERROR, _NEVER
    ELECTION_NOT_NEEDED = "ELECTION_NOT_NEEDED", Grpc.FAILED_PRECONDITION, Kafka.ELECTION_NOT_NEEDED, _NEVER
    ELIGIBLE_LEADERS_NOT_AVAILABLE = "ELIGIBLE_LEADERS_NOT_AVAILABLE", Grpc.UNAVAILABLE, Kafka.ELIGIBLE_LEADERS_NOT_AVAILABLE, _LATER
    NO_REASSIGNMENT_IN_PROGRESS = "NO_REASSIGNMENT_IN_PROGRESS", Grpc.FAILED_PRECONDITION, Kafka.NO_REASSIGNMENT_IN_PROGRESS, _NEVER
    INVALID_REPLICA_ASSIGNMENT = "INVALID_REPLICA_ASSIGNMENT", Grpc.INVALID_ARGUMENT, Kafka.INVALID_REPLICA_ASSIGNMENT, _NEVER
    INTERNAL = "INTERNAL", Grpc.INTERNAL, Kafka.UNKNOWN_SERVER_ERROR, _NEVER, _INDETERMINATE
    UNAUTHENTICATED = "UNAUTHENTICATED", Grpc.UNAUTHENTICATED, Kafka.SASL_AUTHENTICATION_FAILED, _NEVER
    UNKNOWN_CREDENTIAL = "UNKNOWN_CREDENTIAL", Grpc.NOT_FOUND, Kafka.RESOURCE_NOT_FOUND, _NEVER
    # Only Kafka's requests can cause the following errors, so errors.proto does not list them.
    ILLEGAL_GENERATION = "ILLEGAL_GENERATION", Grpc.FAILED_PRECONDITION, Kafka.ILLEGAL_GENERATION, _NEVER
    INCONSISTENT_GROUP_PROTOCOL = "INCONSISTENT_GROUP_PROTOCOL", Grpc.INVALID_ARGUMENT, Kafka.INCONSISTENT_GROUP_PROTOCOL, _NEVER
    INVALID_REGULAR_EXPRESSION = "INVALID_REGULAR_EXPRESSION", Grpc.INVALID_ARGUMENT, Kafka.INVALID_REGULAR_EXPRESSION, _NEVER
    INVALID_SESSION_TIMEOUT = "INVALID_SESSION_TIMEOUT", Grpc.INVALID_ARGUMENT, Kafka.INVALID_SESSION_TIMEOUT, _NEVER
    REBALANCE_IN_PROGRESS = "REBALANCE_IN_PROGRESS", Grpc.ABORTED, Kafka.REBALANCE_IN_PROGRESS, _NEVER
    # fmt: on

    @staticmethod
    def of_number(number: int) -> "Reason":
        """The reason in an ``error`` field. A number from a newer version becomes INTERNAL."""
        return _BY_NUMBER.get(number, Reason.INTERNAL)


_BY_NUMBER: dict[int, Reason] = {
    reason.number: reason for reason in Reason if hasattr(errors_pb2, _PREFIX + reason)
}


class ServiceError(Exception):
    """A request failed, or one partition or entry of it did.

    gRPC clients receive ``metadata`` in ``google.rpc.ErrorInfo``, and ``errors.proto`` documents
    its keys. ``indeterminate`` overrides the reason's row if the code that raises the error knows
    whether the change may have taken effect.
    """

    def __init__(
        self,
        reason: Reason,
        message: str,
        metadata: Mapping[str, str] | None = None,
        *,
        indeterminate: bool | None = None,
        retry_after_ms: int = 0,
    ) -> None:
        message = shortened(message)
        super().__init__(message)
        self.reason = reason
        self.message = message
        self.metadata = {
            key: shortened(value, DETAIL_BYTES_MAX) for key, value in (metadata or {}).items()
        }
        self.indeterminate = reason.indeterminate if indeterminate is None else indeterminate
        self.retry_after_ms = retry_after_ms

    def __str__(self) -> str:
        return f"{self.reason}: {self.message}"
