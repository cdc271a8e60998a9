"""Decodes log records from Protobuf to columns, with loops that run in C. Does no I/O.

Reading a field from Python costs more than parsing it, so a field that no record has is not read.
Attributes are the most expensive field, and most of them, such as a file's name or a status code,
occur in many records. Each distinct attribute, and each distinct list of them, is decoded once.
"""

from itertools import chain, count, repeat
from operator import attrgetter
from typing import Any

from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord

from millstream_server.logs.ingestion.otlp.log_records import RecordColumns, scalar_columns
from millstream_server.logs.ingestion.otlp.message_views import (
    MergedRecords,
    ShallowRecord,
    ShallowRecords,
)
from millstream_server.logs.ingestion.otlp.values import as_list, plain_items, plain_values

_body_of = attrgetter("body")
_attributes_of = attrgetter("attributes")


def record_columns(scope_logs: bytes) -> RecordColumns:
    """Decode the records of an encoded `ScopeLogs`. Raises DecodeError if any is invalid."""
    records = as_list(ShallowRecords.FromString(scope_logs).log_records)
    merged = MergedRecords.FromString(scope_logs).log_records
    present = {field.name for field, _ in merged.ListFields()}
    return RecordColumns(
        bodies=plain_values(list(map(_body_of, records))),
        attributes=decoded_attributes(records) if "attributes" in present else [],
        **scalar_columns(records, present),
    )


def structure_bytes(scope_logs: bytes) -> int:
    """Return the size of an encoded `ScopeLogs` without the bodies that are strings, which cost
    little per byte. Raises DecodeError."""
    strings = as_list(MergedRecords.FromString(scope_logs).log_records.body.string_value)
    return len(scope_logs) - sum(map(len, strings))


def decoded_attributes(records: list[Any]) -> list[dict[str, object]]:
    """Decode the attributes that a view has left encoded. Raises DecodeError."""
    encoded_lists = map(tuple, map(as_list, map(_attributes_of, records)))
    # Each distinct list is known by the index of the first record that has it.
    first_indexes: dict[tuple[bytes, ...], int] = {}
    indexes = list(map(first_indexes.setdefault, encoded_lists, count()))
    distinct = list(dict.fromkeys(chain.from_iterable(first_indexes)))
    decoded = LogRecord.FromString(ShallowRecord(attributes=distinct).SerializeToString())
    items = dict(zip(distinct, plain_items(as_list(decoded.attributes)), strict=True))
    item_lists = map(map, repeat(items.__getitem__), first_indexes)
    objects = dict(zip(first_indexes.values(), map(dict, item_lists), strict=True))
    return list(map(objects.__getitem__, indexes))
