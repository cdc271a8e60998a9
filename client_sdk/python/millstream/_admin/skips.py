"""Admin operations that move the committed offset of one partition while its group is running."""

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Literal

from millstream._admin.offsets import check_reset_position, position_of
from millstream._admin.operation import Operation
from millstream._admin.skip_types import (
    FencedMember,
    PartitionReset,
    SkippedRecord,
    SkipPreview,
    SkipResult,
)
from millstream._admin.types import OffsetSpec
from millstream._client import methods
from millstream._client.moments import Time
from millstream._client.offsets import TopicPartition
from millstream._errors import InvalidRequestError
from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream.v1.broker_service_pb2 import Position

if TYPE_CHECKING:
    from millstream._search.results import DecodedData

_OFFSET_MAX = (1 << 63) - 1
_PARTITION_MAX = (1 << 31) - 1


async def reset_partition(
    operation: Operation,
    group_id: str,
    partition: TopicPartition,
    position: OffsetSpec | Time,
    if_committed: int | Literal["any"] | None,
    validate_only: bool,
) -> PartitionReset:
    """Make or preview a reset."""
    check_reset_position(position)
    topic, number = partition
    if isinstance(position, OffsetSpec | datetime | timedelta | str):
        to = position_of(position)
    else:
        to = Position(offset=_checked("position", position))
    request = pb.ResetPartitionRequest(
        group_id=group_id,
        topic=topic,
        partition=_checked("partition", number, _PARTITION_MAX),
        to=to,
        expected=None if if_committed == "any" else _expected(if_committed),
        validate_only=validate_only,
    )
    response = await operation.call_group(group_id, methods.RESET_PARTITION, request)
    return _reset(request, response)


async def preview_skip(
    new_operation: Callable[[], Operation],
    group_id: str,
    partition: TopicPartition,
    offset: int | None,
    dead_letter_topic: str | None,
    limit: int | None,
) -> SkipPreview:
    """List the records, with as many calls as necessary. Each call has its own time limit."""
    if limit is not None:
        _checked("limit", limit)
    request = _skip_request(group_id, partition, dead_letter_topic)
    request.validate_only = True
    if offset is not None:
        request.offset = _checked("offset", offset)
    first = page = await new_operation().call(methods.SKIP_RECORD, request)
    records = list(first.earlier_records)
    while page.HasField("resume_offset") and (limit is None or len(records) < limit):
        request.offset, request.resume_offset = first.record.offset, page.resume_offset
        request.topic_id = first.reset.topic_id
        request.expected.CopyFrom(first.reset.committed)
        page = await new_operation().call(methods.SKIP_RECORD, request)
        if page.reset.was_done_before:
            raise InvalidRequestError("the record was skipped during the preview")
        records += page.earlier_records
    unlisted = page.resume_offset if page.HasField("resume_offset") else None
    if limit is not None and len(records) > limit:
        unlisted = records[limit].offset
    return SkipPreview(
        _reset(request, first.reset),
        _record(first.record),
        tuple(map(_record, records[:limit])),
        unlisted,
        first.is_content_hidden,
        tuple(first.problems),
    )


async def skip_record(
    new_operation: Callable[[], Operation],
    group_id: str,
    partition: TopicPartition,
    offset: int,
    *,
    if_committed: int | None,
    dead_letter_topic: str | None,
    on_progress: Callable[[int], object] | None,
) -> SkipResult:
    """Make a skip, with as many calls as its copies need. Each call has its own time limit."""
    request = _skip_request(group_id, partition, dead_letter_topic)
    request.offset = _checked("offset", offset)
    request.expected.CopyFrom(_expected(if_committed))
    copied_records = 0
    while True:
        response = await new_operation().call(methods.SKIP_RECORD, request)
        copied_records += response.copied_records
        if on_progress is not None:
            on_progress(response.copied_records)
        if not response.HasField("resume_offset"):
            return SkipResult(_reset(request, response.reset), copied_records)
        request.topic_id, request.resume_offset = response.reset.topic_id, response.resume_offset


def _skip_request(
    group_id: str, partition: TopicPartition, dead_letter_topic: str | None
) -> pb.SkipRecordRequest:
    topic, number = partition
    if dead_letter_topic == "":
        raise InvalidRequestError("dead_letter_topic must be a name, or None for no copies")
    return pb.SkipRecordRequest(
        group_id=group_id,
        topic=topic,
        partition=_checked("partition", number, _PARTITION_MAX),
        dead_letter_topic=dead_letter_topic or "",
    )


def _expected(offset: int | None) -> pb.ExpectedOffset:
    return pb.ExpectedOffset(offset=None if offset is None else _checked("if_committed", offset))


def _checked(name: str, number: int, highest: int = _OFFSET_MAX) -> int:
    if type(number) is not int or not 0 <= number <= highest:
        raise InvalidRequestError(f"{name} must be a number from 0 to {highest}, not {number!r}")
    return number


def _reset(
    request: pb.ResetPartitionRequest | pb.SkipRecordRequest, response: pb.ResetPartitionResponse
) -> PartitionReset:
    return PartitionReset(
        request.topic,
        request.partition,
        response.committed.offset if response.committed.HasField("offset") else None,
        response.offset,
        tuple(
            FencedMember(member.member_id, member.client_id, member.client_host)
            for member in response.fenced_members
        ),
        response.was_done_before,
        response.is_new_group,
    )


def _record(record: pb.SkippedRecord) -> SkippedRecord:
    return SkippedRecord(
        record.offset,
        record.timestamp_ms if record.HasField("timestamp_ms") else None,
        record.key if record.HasField("key") else None,
        record.value if record.HasField("value") else None,
        record.key_size,
        record.value_size,
        _decoded(record.decoded_key) if record.HasField("decoded_key") else None,
        _decoded(record.decoded_value) if record.HasField("decoded_value") else None,
    )


def _decoded(excerpt: pb.DecodedExcerpt) -> "DecodedData":
    from millstream._search.results import decoded_from_proto  # Loads the messages for searches.

    return decoded_from_proto(excerpt)
