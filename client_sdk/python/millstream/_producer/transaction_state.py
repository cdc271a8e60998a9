"""The phase of a producer's transaction, and what each error means for it.

The first error in a transaction dooms it: nothing more is sent, and only an abort can end it. The
error that the application receives says what to do next:

- TransactionAbortedError: abort, and process the input again.
- Any other ``abortable`` error: abort. The same transaction would fail again.
- A ``fatal`` error: close the producer.

This module does no I/O. Only ``check_send`` is thread-safe.
"""

import enum

from millstream._errors import (
    FencedMemberEpochError,
    InternalServerError,
    InvalidProducerEpochError,
    InvalidProducerIdMappingError,
    InvalidTransactionStateError,
    MillstreamError,
    ProducerFencedError,
    ProducerStateError,
    TransactionAbortedError,
    UnknownMemberError,
    UnknownPartitionError,
    UnknownTopicError,
)

# These errors end one transaction, and do not affect the next one.
_TRANSIENT = (
    FencedMemberEpochError,
    InternalServerError,
    InvalidProducerIdMappingError,
    InvalidTransactionStateError,
    ProducerStateError,
    UnknownMemberError,
)


class TransactionPhase(enum.Enum):
    """The phase of the transaction. Each value explains why a call is not allowed in that phase."""

    IDLE = "no transaction is open; use producer.transaction() or call begin_transaction()"
    OPEN = "a transaction is already open; commit or abort it first"
    # The commit waits for the transaction's records and offsets. An abort can still prevent it.
    FLUSHING = "the transaction is being committed"
    # The request may have reached the coordinator, so only its response reveals the outcome.
    COMMITTING = "the transaction's commit is waiting for the coordinator"
    ABORTING = "the transaction is being aborted"


class TransactionState:
    """The current transaction of one producer."""

    def __init__(self) -> None:
        self.phase = TransactionPhase.IDLE
        # Counts the transactions that have begun.
        self.number = 0
        # Why the transaction cannot commit, or None.
        self.failure: MillstreamError | None = None
        # True once a request may have opened the transaction at its coordinator.
        self.is_used = False

    @property
    def may_send(self) -> bool:
        """True if queued batches and offsets may be sent."""
        return self.failure is None and self.phase in (
            TransactionPhase.OPEN,
            TransactionPhase.FLUSHING,
        )

    @property
    def may_be_fenced(self) -> bool:
        """True if a broker has rejected the epoch, which follows a timeout as well as a fencing."""
        failure = self.failure
        return failure is not None and isinstance(failure.__cause__, InvalidProducerEpochError)

    def check_send(self) -> None:
        """Raise an error unless the application may add records or offsets."""
        if self.failure is not None or self.phase is not TransactionPhase.OPEN:
            raise self.refusal()

    def refusal(self) -> MillstreamError:
        """Return the reason why the transaction accepts no records."""
        failure = self.failure
        if failure is None:
            return InvalidTransactionStateError(self.phase.value)
        return copy_of(failure, indeterminate=False)

    def fail(self, error: MillstreamError) -> MillstreamError:
        """Doom the transaction, and return the error as the application must receive it."""
        if self.phase in (TransactionPhase.IDLE, TransactionPhase.COMMITTING):
            return error  # A send has overlapped the commit, and is not part of the transaction.
        reported = _as_reported(error)
        if self.may_send:
            self.failure = copy_of(reported, indeterminate=False)
        return reported

    def reset(self) -> None:
        """Forget the transaction that has ended."""
        self.phase, self.failure, self.is_used = TransactionPhase.IDLE, None, False


def _as_reported(error: MillstreamError) -> MillstreamError:
    if error.abortable or isinstance(error, ProducerFencedError):
        return error
    is_missing = isinstance(error, UnknownTopicError | UnknownPartitionError)
    if isinstance(error, _TRANSIENT) or (error.retriable and not is_missing):
        reported: MillstreamError = TransactionAbortedError(
            f"the transaction cannot commit after {error}",
            indeterminate=error.indeterminate,
            details=error.details,
        )
        reported.__cause__ = error
    else:
        reported = copy_of(error, indeterminate=error.indeterminate)
        reported.retriable, reported.abortable = False, not error.fatal
    return reported


def copy_of(
    error: MillstreamError, *, indeterminate: bool, message: str | None = None
) -> MillstreamError:
    """Return a new error with the same meaning, so that tracebacks do not pile up on one object."""
    message = error.message if message is None else message
    made = type(error)(message, indeterminate=indeterminate, details=error.details)
    made.retriable, made.abortable, made.fatal = error.retriable, error.abortable, error.fatal
    made.__cause__ = error.__cause__
    return made
