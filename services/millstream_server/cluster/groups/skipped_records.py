"""Builds the dead letters of the records that a skip passes over. No I/O."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter

from millstream.record.dead_letters import FailedRecord
from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import group_coordinator_service_pb2 as pb

# Far below request.max.bytes. Only a single larger record exceeds it.
_PUBLISH_BYTES = 512 * 1024
# The number of attempts in a dead letter, which only the consumer could know.
_UNKNOWN_ATTEMPTS = 0
_SKIPPED_BY = "skipped by "
_PASSED_OVER = "passed over when offset "


def first_unprocessed(offset: int, done: Sequence[pb.OffsetRange]) -> int:
    """Return the first offset from this one on that is in none of the committed ranges, which are
    ascending and do not touch."""
    index = bisect_right(done, offset, key=attrgetter("begin"))
    return max(offset, done[index - 1].end) if index else offset


def dead_letter(
    record: broker_pb.SubscribedRecord, skip: pb.SkipRecordRequest, principal: str
) -> broker_pb.PublishRecord:
    """Return the copy of a record. Its error tells the skipped record from those before it."""
    error = f"{_SKIPPED_BY}{principal or 'an operator'}"
    if record.offset != skip.offset:
        error = f"{_PASSED_OVER}{skip.offset} was {error}"
    failed = FailedRecord(
        skip.group_id, skip.topic, skip.partition, record.offset, error, _UNKNOWN_ATTEMPTS
    )
    headers = failed.dead_letter_headers(
        (header.name, header.value if header.HasField("value") else None)
        for header in record.headers
    )
    letter = broker_pb.PublishRecord()
    if record.HasField("key"):
        letter.key = record.key
    if record.HasField("value"):
        letter.value = record.value
    for name, value in headers:
        letter.headers.add(name=name, value=value)
    return letter


def is_from_skip(error: str) -> bool:
    """Return True if the error of a dead letter says that a skip has made it."""
    return error.startswith((_SKIPPED_BY, _PASSED_OVER))


def publish_requests(
    topic: str, letters: Iterable[broker_pb.PublishRecord]
) -> Iterator[broker_pb.PublishRequest]:
    """Divide dead letters into requests, keeping their order."""
    records: list[broker_pb.PublishRecord] = []
    size = 0
    for letter in letters:
        if records and size + letter.ByteSize() > _PUBLISH_BYTES:
            yield broker_pb.PublishRequest(topic=topic, records=records, acks=broker_pb.ACKS_ALL)
            records, size = [], 0
        records.append(letter)
        size += letter.ByteSize()
    if records:
        yield broker_pb.PublishRequest(topic=topic, records=records, acks=broker_pb.ACKS_ALL)
