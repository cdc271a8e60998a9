"""All errors that the SDK raises: one class per reason of ``errors.proto``, and the client's own.

In brackets: r retriable (the same call may succeed later), m it may succeed with newer metadata,
i indeterminate (the change may have happened), f fatal (this client can no longer be used),
a abortable (abort the transaction, and then continue)::

    MillstreamError
    +- RequestError
    |    InvalidRequestError, TopicAlreadyExistsError, InvalidTopicNameError,
    |    InvalidPartitionCountError, InvalidReplicationFactorError, InvalidConfigError,
    |    RecordTooLargeError, RequestTooLargeError, CorruptBatchError, UnsupportedCodecError,
    |    UnsupportedError, PermissionDeniedError, UnauthenticatedError, InternalTopicError,
    |    UnknownSessionError, VersionConflictError[r], UnknownNodeError, NodeInUseError,
    |    ElectionNotNeededError, EligibleLeadersNotAvailableError[r],
    |    NoReassignmentInProgressError, InvalidReplicaAssignmentError, QuerySyntaxError,
    |    UnknownCredentialError, UnknownResourceError, ResourceAlreadyExistsError,
    |    InvalidSchemaError, IncompatibleSchemaError,
    |    RejectedRecordError
    +- PlacementError
    |    UnknownTopicError[mr], UnknownPartitionError[mr], NotLeaderError[mr],
    |    LeaderNotAvailableError[mr], FencedLeaderEpochError[mr], UnknownLeaderEpochError[mr],
    |    NotEnoughReplicasError[r], NotEnoughReplicasAfterAppendError[ir],
    |    StaleNodeEpochError[mr], NodeIdInUseError, ClusterMismatchError[f]
    +- ServerError
    |    InternalServerError[i], ThrottledError[r], TimedOutError[ir],
    |    NodeShuttingDownError[mr], StorageError[ir], DiskFullError[r], LogDamagedError,
    |    NotControllerError[r], QuorumUnavailableError[ir], UnavailableError[ir],
    |    IncompleteReadError, IncompleteSearchError, DeadLetterError
    +- OffsetError
    |    OffsetOutOfRangeError, OffsetNotAvailableError[r], LogTruncatedError,
    |    NoCommittedOffsetError, InvalidCommitOffsetError
    +- ProducerStateError
    |    OutOfOrderSequenceError, DuplicateSequenceError, UnknownProducerError,
    |    InvalidProducerEpochError[f]
    +- GroupError
    |    NotCoordinatorError[mr], CoordinatorLoadingError[r], UnknownMemberError,
    |    FencedMemberEpochError, StaleMemberEpochError[r], FencedInstanceError[f],
    |    UnreleasedInstanceError[r], InvalidGroupIdError, UnknownGroupError, GroupNotEmptyError,
    |    GroupFullError, UnsupportedAssignorError
    +- TransactionError
    |    ProducerFencedError[f], TransactionAbortedError[a], InvalidTransactionStateError,
    |    ConcurrentTransactionsError[r], InvalidTransactionTimeoutError,
    |    UnknownTransactionalIdError, InvalidProducerIdMappingError, UnstableOffsetCommitError[r]
    +- ClientError
    |    ClientClosedError, ForkedError[f], BufferFullError[r], PurgedError

Check the class or ``error.code``, never the text, which may change.
"""

from millstream._errors.base import MillstreamError
from millstream._errors.log import (
    CoordinatorLoadingError,
    DuplicateSequenceError,
    FencedInstanceError,
    FencedMemberEpochError,
    GroupError,
    GroupFullError,
    GroupNotEmptyError,
    InvalidCommitOffsetError,
    InvalidGroupIdError,
    InvalidProducerEpochError,
    LogTruncatedError,
    NoCommittedOffsetError,
    NotCoordinatorError,
    OffsetError,
    OffsetNotAvailableError,
    OffsetOutOfRangeError,
    OutOfOrderSequenceError,
    ProducerStateError,
    StaleMemberEpochError,
    UnknownGroupError,
    UnknownMemberError,
    UnknownProducerError,
    UnreleasedInstanceError,
    UnsupportedAssignorError,
)
from millstream._errors.request import (
    CorruptBatchError,
    ElectionNotNeededError,
    EligibleLeadersNotAvailableError,
    IncompatibleSchemaError,
    InternalTopicError,
    InvalidConfigError,
    InvalidPartitionCountError,
    InvalidReplicaAssignmentError,
    InvalidReplicationFactorError,
    InvalidRequestError,
    InvalidSchemaError,
    InvalidTopicNameError,
    NodeInUseError,
    NoReassignmentInProgressError,
    PermissionDeniedError,
    QuerySyntaxError,
    RecordTooLargeError,
    RejectedRecordError,
    RequestError,
    RequestTooLargeError,
    ResourceAlreadyExistsError,
    TopicAlreadyExistsError,
    UnauthenticatedError,
    UnknownCredentialError,
    UnknownNodeError,
    UnknownResourceError,
    UnknownSessionError,
    UnsupportedCodecError,
    UnsupportedError,
    VersionConflictError,
)
from millstream._errors.transaction import (
    ConcurrentTransactionsError,
    InvalidProducerIdMappingError,
    InvalidTransactionStateError,
    InvalidTransactionTimeoutError,
    ProducerFencedError,
    TransactionAbortedError,
    TransactionError,
    UnknownTransactionalIdError,
    UnstableOffsetCommitError,
)

__all__ = [
    "BufferFullError",
    "ClientClosedError",
    "ClientError",
    "ClusterMismatchError",
    "ConcurrentTransactionsError",
    "CoordinatorLoadingError",
    "CorruptBatchError",
    "DeadLetterError",
    "DiskFullError",
    "DuplicateSequenceError",
    "ElectionNotNeededError",
    "EligibleLeadersNotAvailableError",
    "FencedInstanceError",
    "FencedLeaderEpochError",
    "FencedMemberEpochError",
    "ForkedError",
    "GroupError",
    "GroupFullError",
    "GroupNotEmptyError",
    "IncompatibleSchemaError",
    "IncompleteReadError",
    "IncompleteSearchError",
    "InternalServerError",
    "InternalTopicError",
    "InvalidCommitOffsetError",
    "InvalidConfigError",
    "InvalidGroupIdError",
    "InvalidPartitionCountError",
    "InvalidProducerEpochError",
    "InvalidProducerIdMappingError",
    "InvalidReplicaAssignmentError",
    "InvalidReplicationFactorError",
    "InvalidRequestError",
    "InvalidSchemaError",
    "InvalidTopicNameError",
    "InvalidTransactionStateError",
    "InvalidTransactionTimeoutError",
    "LeaderNotAvailableError",
    "LogDamagedError",
    "LogTruncatedError",
    "MillstreamError",
    "NoCommittedOffsetError",
    "NoReassignmentInProgressError",
    "NodeIdInUseError",
    "NodeInUseError",
    "NodeShuttingDownError",
    "NotControllerError",
    "NotCoordinatorError",
    "NotEnoughReplicasAfterAppendError",
    "NotEnoughReplicasError",
    "NotLeaderError",
    "OffsetError",
    "OffsetNotAvailableError",
    "OffsetOutOfRangeError",
    "OutOfOrderSequenceError",
    "PermissionDeniedError",
    "PlacementError",
    "ProducerFencedError",
    "ProducerStateError",
    "PurgedError",
    "QuerySyntaxError",
    "QuorumUnavailableError",
    "RecordTooLargeError",
    "RejectedRecordError",
    "RequestError",
    "RequestTooLargeError",
    "ResourceAlreadyExistsError",
    "ServerError",
    "StaleMemberEpochError",
    "StaleNodeEpochError",
    "StorageError",
    "ThrottledError",
    "TimedOutError",
    "TopicAlreadyExistsError",
    "TransactionAbortedError",
    "TransactionError",
    "UnauthenticatedError",
    "UnavailableError",
    "UnknownCredentialError",
    "UnknownGroupError",
    "UnknownLeaderEpochError",
    "UnknownMemberError",
    "UnknownNodeError",
    "UnknownPartitionError",
    "UnknownProducerError",
    "UnknownResourceError",
    "UnknownSessionError",
    "UnknownTopicError",
    "UnknownTransactionalIdError",
    "UnreleasedInstanceError",
    "UnstableOffsetCommitError",
    "UnsupportedAssignorError",
    "UnsupportedCodecError",
    "UnsupportedError",
    "VersionConflictError",
]  # fmt: skip


class PlacementError(MillstreamError):
    """The client's metadata is out of date, or the partition is temporarily unavailable."""


class UnknownTopicError(PlacementError):
    """No topic has this name or id."""

    code = "UNKNOWN_TOPIC"
    retriable = True
    refresh_metadata = True


class UnknownPartitionError(PlacementError):
    """The topic has no partition with this number."""

    code = "UNKNOWN_PARTITION"
    retriable = True
    refresh_metadata = True


class NotLeaderError(PlacementError):
    """This broker is not the partition's leader, or no longer is."""

    code = "NOT_LEADER"
    retriable = True
    refresh_metadata = True


class LeaderNotAvailableError(PlacementError):
    """The partition currently has no leader."""

    code = "LEADER_NOT_AVAILABLE"
    retriable = True
    refresh_metadata = True


class FencedLeaderEpochError(PlacementError):
    """The request's leader epoch is older than the broker's."""

    code = "FENCED_LEADER_EPOCH"
    retriable = True
    refresh_metadata = True


class UnknownLeaderEpochError(PlacementError):
    """The request's leader epoch is newer than the broker's."""

    code = "UNKNOWN_LEADER_EPOCH"
    retriable = True
    refresh_metadata = True


class NotEnoughReplicasError(PlacementError):
    """The ISR is smaller than min.insync.replicas, so nothing was appended."""

    code = "NOT_ENOUGH_REPLICAS"
    retriable = True


class NotEnoughReplicasAfterAppendError(PlacementError):
    """The ISR shrank below min.insync.replicas after the batch was appended."""

    code = "NOT_ENOUGH_REPLICAS_AFTER_APPEND"
    retriable = True
    indeterminate = True


class StaleNodeEpochError(PlacementError):
    """The node's registration is out of date: it has registered again, or its session expired."""

    code = "STALE_NODE_EPOCH"
    retriable = True
    refresh_metadata = True


class NodeIdInUseError(PlacementError):
    """Another running node has the same node.id."""

    code = "NODE_ID_IN_USE"


class ClusterMismatchError(PlacementError):
    """The node belongs to another cluster."""

    code = "CLUSTER_MISMATCH"
    fatal = True


class ServerError(MillstreamError):
    """The server, its disk or the connection to it has failed."""


class InternalServerError(ServerError):
    """A bug or an unexpected condition in the server."""

    code = "INTERNAL"
    indeterminate = True


class ThrottledError(ServerError):
    """The server has reached a limit; `retry_after_ms` says how long to wait."""

    code = "THROTTLED"
    retriable = True


class TimedOutError(ServerError, TimeoutError):
    """The call did not complete within its timeout."""

    code = "TIMED_OUT"
    retriable = True
    indeterminate = True


class NodeShuttingDownError(ServerError):
    """The node is starting or stopping."""

    code = "NODE_SHUTTING_DOWN"
    retriable = True
    refresh_metadata = True


class StorageError(ServerError):
    """A write or sync failed on the server's disk."""

    code = "STORAGE_ERROR"
    retriable = True
    indeterminate = True


class DiskFullError(ServerError):
    """No space is left on the server's disk."""

    code = "DISK_FULL"
    retriable = True


class LogDamagedError(ServerError):
    """The log is corrupt and has no intact replica. An operator must elect a leader."""

    code = "LOG_DAMAGED"


class NotControllerError(ServerError):
    """The metadata node is not the active controller."""

    code = "NOT_CONTROLLER"
    retriable = True


class QuorumUnavailableError(ServerError):
    """The metadata quorum could not be reached in time."""

    code = "QUORUM_UNAVAILABLE"
    retriable = True
    indeterminate = True


class UnavailableError(ServerError):
    """The node could not be reached."""

    code = "UNAVAILABLE"
    retriable = True
    indeterminate = True


class IncompleteReadError(ServerError):
    """An open transaction hides finished records from a read to the end; the message names it."""

    code = "INCOMPLETE_READ"


class IncompleteSearchError(ServerError):
    """Some partitions could not be searched, so hits may be missing; `failures` lists them."""

    code = "INCOMPLETE_SEARCH"


class DeadLetterError(ServerError):
    """Dead letters could not be read, or one could not be sent again; `details` has the place."""

    code = "DEAD_LETTER"


class ClientError(MillstreamError):
    """The client itself cannot carry out the call."""


class ClientClosedError(ClientError):
    """The client is closed, or was never started."""

    code = "CLIENT_CLOSED"


class ForkedError(ClientError):
    """The process forked after the client was created; create a new client in the child."""

    code = "FORKED"
    fatal = True


class BufferFullError(ClientError, BufferError):
    """The producer's buffer.memory stayed full for too long, so the record was not sent."""

    code = "BUFFER_FULL"
    retriable = True


class PurgedError(ClientError):
    """The record was dropped by purge() or close() before it was acknowledged."""

    code = "PURGED"
