"""Admin operations on single records and their readers. Only their callers load the messages."""

from collections.abc import Iterable, Mapping
from types import EllipsisType
from typing import Any

from millstream._admin.alerts.messages import build
from millstream._admin.catalog_calls import call_for
from millstream._admin.operation import Operation
from millstream._admin.record_types import (
    RecordCopy,
    RecordDescription,
    RecordPlace,
    TopicReader,
    TopicReaders,
)
from millstream._fetch.records import ConsumerRecord, Headers
from millstream.shared.rpc_method import method_of
from millstream.v1 import record_service_pb2 as pb
from millstream.v1.record_pb2 import Header

_DESCRIBE = method_of(pb.DescribeRecordRequest, pb.DescribeRecordResponse)
_LIST_READERS = method_of(pb.ListReadersRequest, pb.ListReadersResponse)
_PREVIEW = method_of(pb.ResendRecordRequest, pb.ResendRecordResponse)
# A retry could append a second copy.
_RESEND = method_of(pb.ResendRecordRequest, pb.ResendRecordResponse, idempotent=False)


async def list_readers(operation: Operation, topics: Iterable[str]) -> TopicReaders:
    """Return the readers of these topics, or of all topics."""
    names = [topics] if isinstance(topics, str) else list(topics)
    return _readers((await call_for(operation, _LIST_READERS, topics=names)).readers)


async def describe_record(operation: Operation, place: RecordPlace) -> RecordDescription:
    """Return the content of an offset."""
    response = await call_for(operation, _DESCRIBE, **place._asdict())
    record = None
    if response.HasField("record"):
        found = response.record
        content = _optional(found, "key"), _optional(found, "value"), _headers(found.headers)
        record = ConsumerRecord((*place, found.timestamp_ms, *content, found.leader_epoch))
    return RecordDescription(
        status=_name(pb.RecordStatus, response.status, "RECORD_STATUS_"),
        explanation=response.explanation,
        record=record,
        previous_offset=_optional(response, "previous_offset"),
        next_offset=_optional(response, "next_offset"),
        trace_id=response.trace_id,
        original=_place(_optional(response.origin, "place")),
        readers=_readers(response.readers),
        warnings=tuple(response.warnings),
    )


async def resend_record(
    operation: Operation,
    place: RecordPlace,
    *,
    to_topic: str | None,
    to_partition: int | None,
    key: bytes | str | EllipsisType | None,
    value: bytes | str | EllipsisType | None,
    set_headers: Mapping[str, bytes | str | None] | Iterable[tuple[str, bytes | str | None]],
    remove_headers: Iterable[str],
    validate_only: bool,
) -> RecordCopy:
    """Describe the copy of a record, and append it unless ``validate_only`` is set."""
    pairs = set_headers.items() if isinstance(set_headers, Mapping) else set_headers
    response = await call_for(
        operation,
        _PREVIEW if validate_only else _RESEND,
        **place._asdict(),
        to_topic=to_topic,
        to_partition=to_partition,
        key=_edit(key),
        value=_edit(value),
        set_headers=[build(Header, name=name, value=_encoded(data)) for name, data in pairs],
        removed_headers=[remove_headers] if isinstance(remove_headers, str) else [*remove_headers],
        validate_only=validate_only,
    )
    return RecordCopy(
        topic=response.topic,
        partition=response.partition,
        offset=_optional(response, "offset"),
        key=_optional(response.copy, "key"),
        value=_optional(response.copy, "value"),
        headers=_headers(response.copy.headers),
        readers=_readers(response.readers),
        warnings=tuple(response.warnings),
    )


def _encoded(data: bytes | str | None) -> bytes | None:
    return data.encode() if isinstance(data, str) else data


def _edit(data: bytes | str | EllipsisType | None) -> pb.NullableBytes | None:
    return None if data is ... else build(pb.NullableBytes, data=_encoded(data))


def _readers(readers: pb.TopicReaders) -> TopicReaders:
    visible = (
        TopicReader(
            group_id=one.group_id,
            is_queue=one.is_queue,
            member_count=one.member_count,
            topics=tuple(one.topics),
            progress=_name(pb.ReaderProgress, one.progress, "READER_PROGRESS_"),
            explanation=one.explanation,
            committed_offset=_optional(one, "committed_offset"),
            dead_letter=_place(_optional(one, "dead_letter")),
        )
        for one in readers.visible
    )
    return TopicReaders(tuple(visible), tuple(readers.omissions))


def _place(place: pb.RecordPlace | None) -> RecordPlace | None:
    return None if place is None else RecordPlace(place.topic, place.partition, place.offset)


def _headers(headers: Iterable[Header]) -> Headers:
    return tuple((header.name, _optional(header, "value")) for header in headers)


def _optional(message: Any, name: str) -> Any:
    return getattr(message, name) if message.HasField(name) else None


def _name(kind: Any, number: int, prefix: str) -> str:
    """Return "unknown" for zero, and for a value of a newer version."""
    name: str = kind.Name(number) if number and number in kind.values() else "unknown"
    return name.removeprefix(prefix).lower()
