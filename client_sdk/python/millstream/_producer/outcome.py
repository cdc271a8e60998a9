"""The producer's retry rules for a batch after a failed attempt. This module does no I/O."""

import enum

from millstream._errors import (
    InvalidProducerEpochError,
    InvalidRequestError,
    MillstreamError,
    OutOfOrderSequenceError,
    ProducerFencedError,
    RecordTooLargeError,
    UnknownProducerError,
)
from millstream._producer.batch import Batch

SEQUENCE_ERRORS = (OutOfOrderSequenceError, UnknownProducerError)


class AttemptOutcome(enum.Enum):
    """What to do with a batch after a failed attempt."""

    # Send it again with the same sequence.
    RETRY = enum.auto()
    # It was definitely not appended, and can only be sent under a new producer epoch.
    AWAIT_NEW_EPOCH = enum.auto()
    # Split it and send the halves.
    SPLIT = enum.auto()
    # Report the error to the application.
    FAIL = enum.auto()
    # This producer id can no longer be used.
    FATAL = enum.auto()


def outcome_of(
    batch: Batch,
    error: MillstreamError,
    *,
    earlier: list[Batch],
    idempotent: bool,
    retries_max: int,
    restore_possible: bool,
    transactional: bool = False,
) -> AttemptOutcome:
    """Decide what to do with the batch. ``batch.indeterminate`` must already include this attempt.

    ``earlier`` holds the partition's unacknowledged batches before this one. ``restore_possible``
    is true if the metadata watch is down, so that a restore would not have been noticed yet.
    """
    if batch.abandoned:
        return AttemptOutcome.FAIL
    if isinstance(error, ProducerFencedError):
        return AttemptOutcome.FATAL
    if isinstance(error, InvalidProducerEpochError):
        # A transaction's timeout also raises the epoch. The abort shows whether it was a fencing.
        return AttemptOutcome.FAIL if transactional else AttemptOutcome.FATAL
    if idempotent and isinstance(error, SEQUENCE_ERRORS):
        if any(not before.needs_new_epoch for before in earlier):
            # An earlier batch must be appended first. This batch is then in sequence.
            return AttemptOutcome.RETRY
        if transactional:
            return AttemptOutcome.FAIL  # Only the coordinator may start a new epoch.
        if not batch.indeterminate:
            return AttemptOutcome.AWAIT_NEW_EPOCH
        # An attempt may have been appended, so sending it under a new epoch could write it twice,
        # unless a restore has removed that attempt.
        return AttemptOutcome.RETRY if restore_possible else AttemptOutcome.FAIL
    if batch.attempts > retries_max:
        return AttemptOutcome.FAIL
    if isinstance(error, RecordTooLargeError | InvalidRequestError):  # One record may cause these.
        return AttemptOutcome.SPLIT if batch.count > 1 else AttemptOutcome.FAIL
    # With the same sequence a retry is safe even if the attempt may have been appended.
    if error.retriable or (idempotent and error.indeterminate):
        return AttemptOutcome.RETRY
    return AttemptOutcome.FAIL
