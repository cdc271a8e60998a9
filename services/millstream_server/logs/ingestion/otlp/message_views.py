"""Message types that read the bytes of OTLP's messages in other ways. Does no I/O.

Protobuf's parser is fast, but every field that Python then reads is slow. Each view has the field
numbers of an OTLP message with other types, so that fewer reads are needed. For example, a field
that is declared as ``bytes`` instead of a message stays encoded, and can be a dictionary's key.
"""

from typing import Any

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.message import Message
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.logs.v1 import logs_pb2
from opentelemetry.proto.metrics.v1 import metrics_pb2
from opentelemetry.proto.resource.v1 import resource_pb2
from opentelemetry.proto.trace.v1 import trace_pb2

_PACKAGE = "millstream.otlp_views"
_UNDECODED_TYPES = {
    Field.TYPE_MESSAGE: Field.TYPE_BYTES,
    Field.TYPE_STRING: Field.TYPE_BYTES,
    Field.TYPE_ENUM: Field.TYPE_INT32,
}


def _fields_of(message_type: type[Message]) -> dict[str, Field]:
    message = DescriptorProto()
    message_type.DESCRIPTOR.CopyToProto(message)
    return {field.name: field for field in message.field}


def _undecoded(field: Field) -> Field:
    """Return a field that keeps every occurrence, and neither decodes nor validates it."""
    return Field(
        name=field.name,
        number=field.number,
        type=_UNDECODED_TYPES.get(field.type, field.type),
        label=Field.LABEL_REPEATED,
    )


def _with_view(field: Field, view: str, *, is_repeated: bool) -> Field:
    """Return a field whose type is a view. Unless the field is repeated, the parser merges all its
    occurrences into one message."""
    return Field(
        name=field.name,
        number=field.number,
        type=Field.TYPE_MESSAGE,
        type_name=f".{_PACKAGE}.{view}",
        label=Field.LABEL_REPEATED if is_repeated else Field.LABEL_OPTIONAL,
    )


def _shallow(message_type: type[Message]) -> dict[str, Field]:
    """Return the fields of a message whose attributes stay encoded."""
    fields = _fields_of(message_type)
    return fields | {"attributes": _undecoded(fields["attributes"])}


def _span_views() -> dict[str, list[Field]]:
    span = _shallow(trace_pb2.Span)
    span["events"] = _with_view(span["events"], "ShallowEvent", is_repeated=True)
    span["links"] = _with_view(span["links"], "ShallowLink", is_repeated=True)
    spans = _fields_of(trace_pb2.ScopeSpans)["spans"]
    return {
        "ShallowEvent": list(_shallow(trace_pb2.Span.Event).values()),
        "ShallowLink": list(_shallow(trace_pb2.Span.Link).values()),
        "ShallowSpan": list(span.values()),
        "ShallowSpans": [_with_view(spans, "ShallowSpan", is_repeated=True)],
    }


def _metric_views() -> dict[str, list[Field]]:
    kinds = [
        _with_view(field, "DataPoints", is_repeated=False)
        for field in _fields_of(metrics_pb2.Metric).values()
        if field.HasField("oneof_index")
    ]
    metrics = _fields_of(metrics_pb2.ScopeMetrics)["metrics"]
    return {
        "DataPoints": [_undecoded(_fields_of(metrics_pb2.Gauge)["data_points"])],
        "MergedMetric": kinds,
        "MergedMetrics": [_with_view(metrics, "MergedMetric", is_repeated=False)],
    }


def _pool_of_views() -> descriptor_pool.DescriptorPool:
    export = _fields_of(ExportLogsServiceRequest)
    resource_logs = _fields_of(logs_pb2.ResourceLogs)
    scope_logs = _fields_of(logs_pb2.ScopeLogs)
    record = _fields_of(logs_pb2.LogRecord)
    value = _fields_of(common_pb2.AnyValue)
    merged_record = {name: _undecoded(field) for name, field in record.items()}
    merged_record["body"] = _with_view(record["body"], "MergedBody", is_repeated=False)
    resource_outline = {name: _undecoded(field) for name, field in resource_logs.items()}
    resource_outline["scope_logs"] = _with_view(
        resource_logs["scope_logs"], "ScopeOutline", is_repeated=True
    )
    log_records = scope_logs["log_records"]
    views = {
        "ExportOutline": [_with_view(export["resource_logs"], "ResourceOutline", is_repeated=True)],
        "ResourceOutline": list(resource_outline.values()),
        "ScopeOutline": [_undecoded(field) for field in scope_logs.values()],
        "ShallowRecord": list(_shallow(logs_pb2.LogRecord).values()),
        "ShallowRecords": [_with_view(log_records, "ShallowRecord", is_repeated=True)],
        "MergedBody": [_undecoded(value["string_value"])],
        "MergedRecord": list(merged_record.values()),
        "MergedRecords": [_with_view(log_records, "MergedRecord", is_repeated=False)],
        **_span_views(),
        **_metric_views(),
    }
    pool = descriptor_pool.DescriptorPool()
    for module in (common_pb2, resource_pb2, logs_pb2, trace_pb2):
        pool.AddSerializedFile(module.DESCRIPTOR.serialized_pb)
    pool.Add(
        FileDescriptorProto(
            name="otlp_views.proto",
            package=_PACKAGE,
            syntax="proto3",
            dependency=[module.DESCRIPTOR.name for module in (common_pb2, logs_pb2, trace_pb2)],
            message_type=[DescriptorProto(name=name, field=own) for name, own in views.items()],
        )
    )
    return pool


_POOL = _pool_of_views()


def _view(name: str) -> Any:
    return message_factory.GetMessageClass(_POOL.FindMessageTypeByName(f"{_PACKAGE}.{name}"))


#: A request in which each ``resource`` is a list of encoded values, and each `ScopeLogs` is a
#: ``ScopeOutline``.
ExportOutline = _view("ExportOutline")
#: A `ScopeLogs` in which each field is a list of encoded values.
ScopeOutline = _view("ScopeOutline")
#: A `LogRecord` whose attributes stay encoded.
ShallowRecord = _view("ShallowRecord")
#: A `ScopeLogs` with only the field ``log_records``, a list of ``ShallowRecord``.
ShallowRecords = _view("ShallowRecords")
#: A `ScopeLogs` whose ``log_records`` is one message, with the fields of all records. Its ``body``
#: has only ``string_value``, the list of all bodies that are strings.
MergedRecords = _view("MergedRecords")
#: A `ScopeSpans` with only the field ``spans``. The attributes of its spans, events and links stay
#: encoded.
ShallowSpans = _view("ShallowSpans")
#: A `ScopeMetrics` whose ``metrics`` is one message. It has a field for each kind of metric, with
#: the encoded ``data_points`` of all metrics of that kind.
MergedMetrics = _view("MergedMetrics")
