"""Decodes the log records of a scope from Protobuf. Does no I/O.

Reading attributes is the most expensive part, and most of them, such as a logger's name or a status
code, occur in many records. Each distinct attribute is therefore decoded only once.
"""

from collections.abc import Iterator
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.logs.v1 import logs_pb2
from opentelemetry.proto.resource.v1 import resource_pb2

from millstream_server.logs.ingestion.otlp.log_records import PlainRecord, bodies_of, items_of


def _raw_types(*names: str) -> list[Any]:
    """Return variants of OTLP's messages in which a record's attributes stay encoded."""
    pool = descriptor_pool.DescriptorPool()
    for module in (common_pb2, resource_pb2):
        pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
    file = descriptor_pb2.FileDescriptorProto.FromString(logs_pb2.DESCRIPTOR.serialized_pb)
    [record] = (message for message in file.message_type if message.name == "LogRecord")
    [attributes] = (field for field in record.field if field.name == "attributes")
    attributes.ClearField("type_name")
    attributes.type = attributes.TYPE_BYTES
    pool.Add(file)
    return [
        message_factory.GetMessageClass(pool.FindMessageTypeByName(f"{file.package}.{name}"))
        for name in names
    ]


_RawScopeLogs, _RawRecord = _raw_types("ScopeLogs", "LogRecord")


def plain_records(scope_logs: bytes) -> Iterator[PlainRecord]:
    """Decode an encoded `ScopeLogs`. Raises DecodeError at once if any record is invalid."""
    records = _RawScopeLogs.FromString(scope_logs).log_records[:]
    encoded = [record.attributes[:] for record in records]
    distinct = list(set().union(*encoded))
    decoded = logs_pb2.LogRecord.FromString(_RawRecord(attributes=distinct).SerializeToString())
    item_of = dict(zip(distinct, items_of(decoded.attributes), strict=True)).__getitem__
    attributes = [dict(map(item_of, pairs)) for pairs in encoded]
    return zip(records, bodies_of(records), attributes, strict=True)
