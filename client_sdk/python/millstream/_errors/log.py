"""Errors for offsets, producer state and groups; the complete tree is in ``_errors``."""

from millstream._errors.base import MillstreamError


class OffsetError(MillstreamError):
    """An offset that cannot be read or committed."""


class OffsetOutOfRangeError(OffsetError):
    """The offset is outside the log."""

    code = "OFFSET_OUT_OF_RANGE"


class OffsetNotAvailableError(OffsetError):
    """The offset cannot be read yet."""

    code = "OFFSET_NOT_AVAILABLE"
    retriable = True


class LogTruncatedError(OffsetError):
    """The log was truncated below the consumer's position."""

    code = "LOG_TRUNCATED"


class NoCommittedOffsetError(OffsetError):
    """There is no committed offset, and auto.offset.reset is none."""

    code = "NO_COMMITTED_OFFSET"


class InvalidCommitOffsetError(OffsetError):
    """The commit was rejected: its offset is beyond the log end offset or below the committed
    offset, or the group's offsets were reset after the consumer began to read."""

    code = "INVALID_COMMIT_OFFSET"


class ProducerStateError(MillstreamError):
    """The batch does not match the partition's state of this producer."""


class OutOfOrderSequenceError(ProducerStateError):
    """The batch's sequence number is not the next one, and the batch is not a retry."""

    code = "OUT_OF_ORDER_SEQUENCE"


class DuplicateSequenceError(ProducerStateError):
    """The batch is a retry of one that is already stored, so it was not appended again. Its offset
    is no longer known. The producer treats this as a success."""

    code = "DUPLICATE_SEQUENCE"


class UnknownProducerError(ProducerStateError):
    """The partition has no state for this producer id."""

    code = "UNKNOWN_PRODUCER"


class InvalidProducerEpochError(ProducerStateError):
    """A newer epoch of this producer id exists."""

    code = "INVALID_PRODUCER_EPOCH"
    fatal = True


class GroupError(MillstreamError):
    """The group has changed, or this consumer's membership in it has."""


class NotCoordinatorError(GroupError):
    """This coordinator does not own the group, or no longer does."""

    code = "NOT_COORDINATOR"
    retriable = True
    refresh_metadata = True


class CoordinatorLoadingError(GroupError):
    """No coordinator owns the group yet, or the coordinator is still loading it."""

    code = "COORDINATOR_LOADING"
    retriable = True


class UnknownMemberError(GroupError):
    """The member id is unknown or its session has expired. The member must rejoin."""

    code = "UNKNOWN_MEMBER"


class FencedMemberEpochError(GroupError):
    """The member's epoch differs from the coordinator's. The member must rejoin."""

    code = "FENCED_MEMBER_EPOCH"


class StaleMemberEpochError(GroupError):
    """A commit or heartbeat has an old member epoch."""

    code = "STALE_MEMBER_EPOCH"
    retriable = True


class FencedInstanceError(GroupError):
    """Another member has taken over this group.instance.id."""

    code = "FENCED_INSTANCE"
    fatal = True


class UnreleasedInstanceError(GroupError):
    """A member with this group.instance.id is still in the group."""

    code = "UNRELEASED_INSTANCE"
    retriable = True


class InvalidGroupIdError(GroupError):
    """The group id is empty or too long."""

    code = "INVALID_GROUP_ID"


class UnknownGroupError(GroupError):
    """No group has this id."""

    code = "UNKNOWN_GROUP"


class GroupNotEmptyError(GroupError):
    """The operation requires an empty group, but the group has members."""

    code = "GROUP_NOT_EMPTY"


class GroupFullError(GroupError):
    """The group has the maximum number of members."""

    code = "GROUP_FULL"


class UnsupportedAssignorError(GroupError):
    """The coordinator has no assignor with this name."""

    code = "UNSUPPORTED_ASSIGNOR"
