"""Raw messages: variants of the generated messages that leave batches and columns as bytes.

Protobuf encodes an embedded message, a packed column of fixed-width numbers and a byte string in
the same way: tag, length, bytes. So a message type that declares those fields as ``bytes`` has the
same encoding, but needs no object per batch and no Python number per record. These types are
derived from the generated ones on import, so the ``.proto`` files remain the only definition.
"""

from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from millstream.v1 import broker_service_pb2, errors_pb2, record_pb2

_FIELD = descriptor_pb2.FieldDescriptorProto
_COLUMN_TYPES = (_FIELD.TYPE_FIXED32, _FIELD.TYPE_SFIXED32)
_BATCH = ".millstream.v1.RecordBatch"


def _make_raw(message: descriptor_pb2.DescriptorProto) -> None:
    for field in message.field:
        if field.type_name == _BATCH:
            field.ClearField("type_name")
            field.type = _FIELD.TYPE_BYTES
        elif field.label == _FIELD.LABEL_REPEATED and field.type in _COLUMN_TYPES:
            field.label = _FIELD.LABEL_OPTIONAL
            field.type = _FIELD.TYPE_BYTES
            field.ClearField("options")


def _raw_pool() -> descriptor_pool.DescriptorPool:
    pool = descriptor_pool.DescriptorPool()
    for module in (errors_pb2, record_pb2, broker_service_pb2):
        file = descriptor_pb2.FileDescriptorProto()
        module.DESCRIPTOR.CopyToProto(file)
        for message in file.message_type:
            _make_raw(message)
        pool.Add(file)
    return pool


_POOL = _raw_pool()


def _raw(name: str) -> Any:
    return message_factory.GetMessageClass(_POOL.FindMessageTypeByName(f"millstream.v1.{name}"))


# `Records` and `HeaderColumns` with every column as little-endian bytes.
RawRecords = _raw("Records")
RawHeaderColumns = _raw("HeaderColumns")
# Requests and responses with every batch as bytes.
RawProduceRequest = _raw("ProduceRequest")
RawProducePartition = _raw("ProducePartition")
RawFetchResponse = _raw("FetchResponse")
RawFetchedPartition = _raw("FetchedPartition")
