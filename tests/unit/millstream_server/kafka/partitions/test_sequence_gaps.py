"""No kind of rejected batch blocks the later batches of its producer for good."""

from kio.schema.errors import ErrorCode

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.kafka.partitions.sequence_gaps import SequenceGaps

PARTITION = ("logs", 0)
FIRST, SECOND = (7, 0, 0, 1), (7, 0, 1, 1)


def inherited(reason):
    gaps = SequenceGaps()
    gaps.note(PARTITION, FIRST, ServiceError(reason, "rejected"))
    return gaps.take(PARTITION, SECOND)


def test_a_batch_inherits_only_errors_that_its_producer_retries():
    # Produce never fails for these reasons.
    others = {
        Reason.STALE_MEMBER_EPOCH,
        Reason.STALE_NODE_EPOCH,
        Reason.UNRELEASED_INSTANCE,
        Reason.VERSION_CONFLICT,
    }
    passed_on = set(filter(inherited, Reason)) - others
    assert {Reason.NOT_LEADER, Reason.NOT_ENOUGH_REPLICAS, Reason.LOG_DAMAGED} <= passed_on
    assert not {reason for reason in passed_on if not ErrorCode(reason.kafka_code).retriable}


def test_the_retry_of_a_batch_passes_although_its_predecessor_was_never_retried():
    gaps = SequenceGaps()
    for batch in (FIRST, SECOND):
        gaps.note(PARTITION, batch, ServiceError(Reason.NOT_LEADER, "rejected"))
    assert gaps.take(PARTITION, SECOND) is None


def test_a_later_batch_leaves_the_error_for_the_batch_that_is_still_being_validated():
    gaps = SequenceGaps()
    gaps.note(PARTITION, FIRST, ServiceError(Reason.NOT_LEADER, "rejected"))
    assert gaps.take(PARTITION, (7, 0, 2, 1)) is None
    assert gaps.take(PARTITION, SECOND).reason == Reason.NOT_LEADER


def test_the_retry_of_a_rejected_batch_closes_its_gap():
    gaps = SequenceGaps()
    gaps.note(PARTITION, FIRST, ServiceError(Reason.NOT_LEADER, "rejected"))
    assert gaps.take(PARTITION, FIRST) is None
    assert gaps.take(PARTITION, SECOND) is None
